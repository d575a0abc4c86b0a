"""Finds every regular expression of sora, and the methods with which it is used."""

import re
import types
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from tests.cost.choices import RecordedChoices
from tests.cost.entry_points import PACKAGES, import_modules
from tests.cost.grammar import Grammar, collect_grammar, draw_samples, find_patterns
from tests.cost.growth import PreparedCall
from tests.cost.hostile_text import draw_text

_METHOD_CALL: Final = re.compile(r"(?<![\w\])])([\w\])]++)\.(match|fullmatch|search|finditer|findall|sub|subn|split)\b")
_DEFAULT_METHOD: Final = "finditer"
"""The method for expressions that their module does not use."""


@attrs.frozen
class Expression:
    """A compiled regular expression with one of the methods that sora calls."""

    name: str
    pattern: re.Pattern[Any]
    method: str
    module: types.ModuleType

    def prepare(self, choices: RecordedChoices, size: int) -> PreparedCall:
        """Return a call with a text of about so many characters."""
        own_grammar = Grammar.from_texts(draw_samples(self.pattern))
        uses_own = choices.draw() < 0.7 or not own_grammar.fragments
        text = draw_text(choices, own_grammar if uses_own else collect_grammar(self.module))
        argument: Any = text.of_size(size)
        if isinstance(self.pattern.pattern, bytes):
            argument = argument.encode("latin-1", "replace")
        return PreparedCall(lambda: self._apply(argument), (str(text),))

    def _apply(self, text: Any) -> None:
        if self.method == "finditer":
            for _ in self.pattern.finditer(text):
                pass
        elif self.method in ("sub", "subn"):
            self.pattern.sub(text[:0], text)
        else:
            getattr(self.pattern, self.method)(text)


def find_expressions(packages: Sequence[str] = PACKAGES) -> Iterator[Expression]:
    """Yield all regular expressions that are compiled when the packages are imported."""
    seen = set()
    for module in import_modules(packages):
        methods_by_name = _find_method_calls(Path(str(module.__file__)))
        patterns = find_patterns(module)
        # An expression in a tuple, or one that is passed to a function, is called by another name.
        other_methods = {
            method
            for name, methods in methods_by_name.items()
            if name not in patterns
            for method in methods - {"split"}
        }
        for name, pattern in patterns.items():
            for method in sorted(methods_by_name.get(name) or other_methods or {_DEFAULT_METHOD}):
                if (id(pattern), method) not in seen:
                    seen.add((id(pattern), method))
                    yield Expression(f"{module.__name__}.{name}.{method}", pattern, method, module)


def _find_method_calls(path: Path) -> dict[str, set[str]]:
    """Return the methods of regular expressions that a file calls, by the name before the dot."""
    methods: dict[str, set[str]] = {}
    for name, method in _METHOD_CALL.findall(path.read_text()):
        methods.setdefault(name, set()).add(method)
    return methods
