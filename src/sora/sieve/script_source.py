"""Reads the commands of a script, and replaces some of its tokens without changing the rest of its text."""

import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from sora.sieve.parse import (
    ScriptInvalid,
    ScriptText,
    StringList,
    SyntaxNode,
    TagToken,
    decode_script,
    find_encoding,
    find_token_end,
    parse_script,
)

TextSpan = tuple[int, int]
"""The offsets of a start and an end in the parsed text, which has neither a byte-order mark nor CR."""


class StoredScriptSyntax:
    """A stored script. One that cannot be parsed has no commands, and so stays as it is."""

    def __init__(self, script: bytes) -> None:
        self._script = script
        try:
            self.text = ScriptText(decode_script(script)[0])
            self.commands = parse_script(self.text)
        except ScriptInvalid:
            self.text, self.commands = ScriptText(""), []
        self.nodes = list_nodes(self.commands)

    def find_span(self, first: int, last: int | None = None) -> TextSpan:
        """Return the span of the token at the offset `first`, or of the tokens up to that at `last`."""
        return first, find_token_end(self.text, first if last is None else last)

    def extend_span(self, span: TextSpan, mark: str) -> TextSpan:
        """Return a span that reaches up to the next token `mark`, such as the end of a list."""
        end = find_token_end(self.text, span[1])
        while self.text.text[end - 1] != mark and end < len(self.text.text):
            end = find_token_end(self.text, end)
        return span[0], end

    def replace_strings(self, values: Mapping[int, str]) -> bytes:
        """Return the script with other values for the strings at some offsets."""
        return self.replace_spans({self.find_span(at): quote_strings(value) for at, value in values.items()})

    def replace_spans(self, texts: Mapping[TextSpan, str]) -> bytes:
        """Return the script with other texts for some spans, which must not overlap."""
        if not texts:
            return self._script
        mark, encoding = find_encoding(self._script)
        original = self._script[len(mark) :].decode(encoding, "surrogateescape")
        dropped = [match.start() - number for number, match in enumerate(re.finditer("\r\n", original))]
        pieces, done = [], 0
        for span, text in sorted(texts.items()):
            start, end = (offset + bisect_left(dropped, offset) for offset in span)
            pieces += [original[done:start], text]
            done = end
        changed = "".join(pieces) + original[done:]
        try:
            return mark + changed.encode(encoding, "surrogateescape")
        except UnicodeEncodeError:
            return changed.encode("utf-8", "replace")


def quote_strings(*values: str) -> str:
    """Return one value as a string of Sieve, and several as a list."""
    quoted = ", ".join('"' + re.sub(r'["\\]', r"\\\g<0>", value) + '"' for value in values)
    return quoted if len(values) == 1 else f"[{quoted}]"


def list_nodes(commands: Sequence[SyntaxNode]) -> list[SyntaxNode]:
    """Return commands with all their tests and inner commands, in the order of the text."""
    nodes, waiting = [], list(commands)
    while waiting:
        nodes.append(node := waiting.pop())
        waiting += [*node.tests, *(node.block or ())]
    return sorted(nodes, key=lambda node: node.at)


def list_tags(node: SyntaxNode) -> set[str]:
    """Return the options of a command or test, with their colons."""
    return {argument.name for argument in node.arguments if isinstance(argument, TagToken)}


def iterate_options(node: SyntaxNode, name: str) -> Iterator[tuple[TagToken, StringList]]:
    """Yield an option that takes strings, such as `:fcc`, with these."""
    for tag, strings in pairwise(node.arguments):
        if isinstance(tag, TagToken) and tag.name == name and isinstance(strings, StringList):
            yield tag, strings


def find_last_strings(node: SyntaxNode) -> StringList | None:
    """Return the last argument of a command or test, if that has strings."""
    return node.arguments[-1] if node.arguments and isinstance(node.arguments[-1], StringList) else None
