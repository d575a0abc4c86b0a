"""Rewrites a script for a server whose regular expressions or extensions differ."""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from sora.sieve.parse import SyntaxNode, split_references
from sora.sieve.script_source import (
    StoredScriptSyntax,
    TextSpan,
    find_last_strings,
    iterate_options,
    list_tags,
    quote_strings,
)

MAILBOX_ID: Final = "mailboxid"
SPECIAL_USE: Final = "special-use"
UNICODE_CASE: Final = "comparator-i;unicode-casemap"
REMOVABLE_EXTENSIONS: Final = frozenset({MAILBOX_ID, SPECIAL_USE, UNICODE_CASE})
"""The extensions of the webmail's rules that Dovecot may lack."""
_PLACE_OPTIONS: Final = {MAILBOX_ID: ":mailboxid", SPECIAL_USE: ":specialuse"}
_PLACE_TESTS: Final = {MAILBOX_ID: "mailboxidexists", SPECIAL_USE: "specialuse_exists"}
_BRACKETS_OR_ESCAPE: Final = re.compile(r"\[\^?+\]?+(?>\[:\w++:\]|[^]])*+\]?|\\([<>])|\\.", re.DOTALL)


def replace_word_edges(script: bytes) -> bytes:
    r"""Return a script whose regular expressions have RE2's `\b` for the C library's `\<` and `\>`."""
    source, changed = StoredScriptSyntax(script), {}
    for node in source.nodes:
        if ":regex" in list_tags(node) and (keys := find_last_strings(node)):
            for key, at in zip(keys.values, keys.places, strict=True):
                if (new_key := _BRACKETS_OR_ESCAPE.sub(lambda match: r"\b" if match[1] else match[0], key)) != key:
                    changed[at] = new_key
    return source.replace_strings(changed)


def remove_extensions(script: bytes, extensions: Collection[str], mailboxes: Mapping[str, str]) -> bytes:
    """Return a script that does without some of `REMOVABLE_EXTENSIONS`, except those whose tests it uses.

    `mailboxes` are the names to which the values of `:mailboxid` and `:specialuse` lead, by these in lower case.
    """
    source = StoredScriptSyntax(script)
    names = {node.name for node in source.nodes}
    removed = {extension for extension in extensions if _PLACE_TESTS.get(extension) not in names}
    changes: dict[TextSpan, str] = {}
    for node in source.nodes:
        if node.name == "require" and (required := find_last_strings(node)) and removed.intersection(required.values):
            kept = [name for name in required.values if name not in removed]
            span = source.extend_span(source.find_span(node.at, required.places[-1]), ";")
            changes[span] = f"require {quote_strings(*kept)};" if kept else ""
        for extension in removed.intersection(_PLACE_OPTIONS):
            changes.update(_remove_place(source, node, _PLACE_OPTIONS[extension], mailboxes))
        if UNICODE_CASE in removed:
            changes.update(_remove_unicode_case(source, node))
    return source.replace_spans(changes)


def _remove_place(
    source: StoredScriptSyntax, node: SyntaxNode, option: str, mailboxes: Mapping[str, str]
) -> Iterator[tuple[TextSpan, str]]:
    """Yield the changes that name a mailbox directly. It may have been renamed since the rule was written."""
    for tag, place in iterate_options(node, option) if node.name == "fileinto" else ():
        if (name := find_last_strings(node)) is not None and name is not place:
            yield (tag.at, node.arguments[node.arguments.index(place) + 1].at), ""
            if (present_name := mailboxes.get(place.values[0].lower(), name.values[0])) != name.values[0]:
                yield source.find_span(name.places[0]), quote_strings(present_name)


def _remove_unicode_case(source: StoredScriptSyntax, node: SyntaxNode) -> Iterator[tuple[TextSpan, str]]:
    """Yield the changes that compare with the usual spellings of each key, because the default knows only ASCII."""
    for tag, comparator in iterate_options(node, ":comparator"):
        keys = find_last_strings(node)
        if f"comparator-{comparator.values[0]}" == UNICODE_CASE and keys is not None and keys is not comparator:
            yield (tag.at, node.arguments[node.arguments.index(comparator) + 1].at), ""
            if list_tags(node).isdisjoint((":regex", ":value", ":count")):
                span = source.find_span(keys.at, keys.places[-1])
                spellings = dict.fromkeys(one for key in keys.values for one in _list_spellings(key))
                yield source.extend_span(span, "]") if keys.is_list else span, quote_strings(*spellings)


def _list_spellings(key: str) -> list[str]:
    if key.isascii() or not all(isinstance(piece, str) for piece in split_references(key)):
        return [key]
    return [key, key.lower(), key.capitalize(), key.title(), key.upper()]
