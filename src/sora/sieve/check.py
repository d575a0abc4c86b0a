"""Checks scripts that users store, without compiling again the rules that were checked before.

Filter editors send the whole script after each change of a rule.
"""

import re
from collections.abc import Collection
from sys import getsizeof
from typing import Final

import attrs

from sora.core.errors import TooCostly
from sora.core.limits import SIEVE_NODES_MAX
from sora.core.toolkit.bounded_cache import ENTRY_OCTETS, BoundedCache
from sora.sieve.builder import ProgramBuilder
from sora.sieve.compile import collect_warnings, make_builder
from sora.sieve.parse import ScriptInvalid, ScriptText, decode_script, parse_script

CHECKED_OCTETS_MAX: Final = 2_097_152
"""Memory for the rules that are remembered."""
CHECKED_BY_RULES_MAX: Final = 2 * SIEVE_NODES_MAX
"""Characters of a script that cannot have too many commands and tests, because each has at least two characters."""
COMPILED_TWICE_MAX: Final = 4_096
"""Octets up to which a script is compiled as a whole, too, if a rule has a mistake."""
_REQUIRE: Final = re.compile(r'(?>(?:[ \t\n]++|#[^\n]*+\n|require\b(?>(?:[^";]++|"[^"]*+")*);)*)')
"""What precedes the first rule: each `require`, and comments."""
_RULE_END: Final = re.compile(r"\n\}\n(?!els)")
"""The end of a rule: a closing brace on its own line, unless `elsif` or `else` follows."""
_LINKING_EXTENSIONS: Final = (frozenset(("ihave",)), frozenset(("regex",)), frozenset(("include", "variables")))
"""Extensions with which a rule can depend on earlier ones: by `ihave`, the total of expressions, and `global`."""


@attrs.frozen
class ScriptReport:
    """What a check found in a valid script."""

    warnings: tuple[str, ...]
    senders: tuple[tuple[int, str], ...]
    """Lines and constant sender addresses of messages that the script sends."""


class ScriptChecker:
    """Checks scripts that may use some extensions (None: all), and remembers their rules."""

    def __init__(self, extensions: Collection[str] | None = None) -> None:
        self._extensions = extensions
        self._checked_rules = BoundedCache[tuple[frozenset[str], str], int](CHECKED_OCTETS_MAX, lambda size: size)
        """The octets of rules that are valid with the given extensions and have no warnings and no senders."""

    def check(self, octets: bytes) -> ScriptReport:
        """Check a script. Raises the errors of `compile_script` for a script that is compiled `at_once`."""
        text, encoding_warning = decode_script(octets)
        source = ScriptText(text)
        builder = make_builder(source, self._extensions, at_once=True)
        try:
            self._build_unknown_rules(builder)
        except ScriptInvalid:
            # Only the whole script tells which mistakes it has, and whether what looked like rules belongs together.
            if len(octets) > COMPILED_TWICE_MAX:
                raise TooCostly("the script has mistakes, and must be compiled again") from None
            builder = make_builder(source, self._extensions, at_once=True)
            builder.build_block(parse_script(source))
        return ScriptReport(collect_warnings(builder, encoding_warning), tuple(builder.senders))

    def _build_unknown_rules(self, builder: ProgramBuilder) -> None:
        """Compile `require` and the rules that are not remembered.

        Raises `ScriptInvalid` if one of them has a mistake or is incomplete.
        """
        text = builder.source.text
        start = _REQUIRE.match(text).end()  # type: ignore[union-attr]
        _build_part(builder, 0, start)
        builder.is_past_require = True
        extensions = frozenset(builder.enabled_extensions)
        if len(text) > CHECKED_BY_RULES_MAX or any(linking <= extensions for linking in _LINKING_EXTENSIONS):
            _build_part(builder, start, len(text))
            return
        for end in [*(match.end() for match in _RULE_END.finditer(text, start)), len(text)]:
            rule = extensions, text[start:end]
            if self._checked_rules.get(rule) is None:
                senders = len(builder.senders)
                _build_part(builder, start, end)
                if not builder.warnings and len(builder.senders) == senders:
                    self._checked_rules.put(rule, ENTRY_OCTETS + getsizeof(extensions) + getsizeof(rule[1]))
            start = end


def _build_part(builder: ProgramBuilder, start: int, end: int) -> None:
    builder.build_block(parse_script(builder.source, start, end))
    if builder.mistakes:
        raise ScriptInvalid(builder.mistakes)
