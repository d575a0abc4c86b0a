"""Makes arguments for a function from its annotations. Texts get the requested size and unusual contents."""

import datetime
import enum
import inspect
import ipaddress
import types
import typing
from array import array
from collections.abc import Callable
from functools import cache
from typing import Any, Final

import attrs

from sora.core import errors
from tests.cost.annotations import Array, read_annotations
from tests.cost.choices import RecordedChoices
from tests.cost.grammar import COMMON_FRAGMENTS, Grammar
from tests.cost.hostile_text import draw_fragment, draw_text
from tests.cost.purity import find_outside_access

_LIMIT: Final = 10_000
"""The argument for parameters that are limits."""
_DEPTH_MAX: Final = 5
"""The number of objects inside each other."""
_MOMENT: Final = datetime.datetime(2026, 1, 2, 3, 4, 5, tzinfo=datetime.UTC)
_PLAIN_VALUES: Final[dict[Any, tuple[Any, ...]]] = {
    bool: (False, True),
    int: (0, 1, 2, 7, 1_000, 1_000_000),
    float: (0.0, 1.0, 1e9),
    complex: (0j,),
    type(None): (None,),
    datetime.datetime: (_MOMENT,),
    datetime.date: (_MOMENT.date(),),
    datetime.timedelta: (datetime.timedelta(hours=1),),
    slice: (slice(0, 1_000_000),),
    ipaddress.IPv4Network: (ipaddress.ip_network("192.0.2.0/24"),),
    ipaddress.IPv6Network: (ipaddress.ip_network("2001:db8::/32"),),
}


class ArgumentUnavailable(Exception):
    """Raised for a type whose values cannot be made from octets and numbers."""


@attrs.define
class ObjectFactories:
    """The functions and classes that create objects of sora's types."""

    functions: dict[Any, list[Callable[..., Any]]] = attrs.field(factory=dict)
    """The functions that take only octets and numbers, by the type that they return."""
    classes: list[type] = attrs.field(factory=list)
    _harmless: dict[type, list[Callable[..., Any]]] = attrs.field(factory=dict)

    def find(self, kind: type) -> list[Callable[..., Any]]:
        """Return the factories for a type that access nothing outside of the process."""
        if kind not in self._harmless:
            self._harmless[kind] = [factory for factory in self._find_all(kind) if not find_outside_access(factory)]
        return self._harmless[kind]

    def _find_all(self, kind: type) -> list[Callable[..., Any]]:
        if kind in self.functions:
            return self.functions[kind]
        if not (inspect.isabstract(kind) or getattr(kind, "_is_protocol", False)):
            return [kind] if kind.__module__.startswith("sora.") else []
        members = {name for name in vars(kind) if not name.startswith("_")}
        return [
            other for other in self.classes if other is not kind and members <= _list_names(other) and self.find(other)
        ]


@cache
def _list_names(kind: type) -> frozenset[str]:
    return frozenset(dir(kind))


@cache
def _list_parameters(function: Callable[..., Any]) -> tuple[inspect.Parameter, ...]:
    return tuple(inspect.signature(function).parameters.values())


@attrs.define
class ArgumentMaker:
    """Makes the arguments of one call."""

    choices: RecordedChoices
    grammar: Grammar
    size: int
    """The number of characters in each text."""
    factories: ObjectFactories
    descriptions: list[str] = attrs.field(factory=list)
    """The texts that were made, for people."""
    _depth: int = 0
    _makes_fragments: bool = False

    def make_arguments(
        self, function: Callable[..., Any], *, is_method: bool = False
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return positional and keyword arguments, for a method without `self`. Raises `ArgumentUnavailable`."""
        types_by_name = read_annotations(function)
        positional: list[Any] = []
        keywords: dict[str, Any] = {}
        for parameter in _list_parameters(function)[is_method:]:
            if parameter.kind is parameter.VAR_KEYWORD:
                continue
            has_default = parameter.default is not parameter.empty
            is_limit = parameter.name.endswith(("_max", "piece"))
            if has_default and (is_limit or self.choices.draw() > 0.5):
                if parameter.kind is parameter.POSITIONAL_ONLY:
                    break
                continue
            try:
                kind = types_by_name.get(parameter.name, str if has_default else Any)
                value = _LIMIT if is_limit else self.make_value(kind)
            except ArgumentUnavailable:
                if has_default:
                    continue
                raise
            if parameter.kind is parameter.KEYWORD_ONLY or (
                has_default and parameter.kind is not parameter.VAR_POSITIONAL
            ):
                keywords[parameter.name] = value
            else:
                positional.append(value)
        return positional, keywords

    def make_value(self, kind: Any) -> Any:
        """Return a value of a type. Raises `ArgumentUnavailable`."""
        if kind in (str, bytes, bytearray, memoryview):
            text = self._make_text()
            return text if kind is str else kind(_encode(text))
        if kind in _PLAIN_VALUES:
            return self.choices.choose(_PLAIN_VALUES[kind])
        if kind is Any or kind is object:
            return None
        if isinstance(kind, typing.NewType):
            return self.make_value(kind.__supertype__)
        if isinstance(kind, typing.TypeVar):
            return self.make_value(kind.__bound__ or str)
        if isinstance(kind, type) and issubclass(kind, enum.Enum):
            return self.choices.choose(list(kind))
        origin = typing.get_origin(kind)
        if origin is not None:
            return self._make_generic(origin, typing.get_args(kind))
        if kind in (Exception, BaseException):
            return errors.Temporary(self._make_text())
        if isinstance(kind, type):
            return self._make_object(kind)
        raise ArgumentUnavailable(str(kind))

    def _make_text(self) -> str:
        if self._makes_fragments:
            return draw_fragment(self.choices, self.grammar)
        if self.choices.choose(("hostile", "hostile", "hostile", "sample")) == "sample":
            sample = self.choices.choose(self.grammar.samples or COMMON_FRAGMENTS)
            self.descriptions.append(repr(sample))
            return sample
        text = draw_text(self.choices, self.grammar)
        self.descriptions.append(str(text))
        return text.of_size(self.size)

    def _make_generic(self, origin: Any, members: tuple[Any, ...]) -> Any:
        """Return a value of a type with type arguments, such as `list[str]`."""
        if origin in (typing.Union, types.UnionType):
            return self._make_union(members)
        if origin is typing.Literal:
            return self.choices.choose(members)
        if origin is typing.Annotated:
            return self.make_value(members[0])
        if origin is tuple and members[-1] is not ...:
            return tuple(self.make_value(member) for member in members)
        if origin is Array:
            return array("Q", range(1, 2 + self.size // 8))
        if isinstance(origin, type) and issubclass(origin, dict | typing.Mapping):
            return dict(self._make_items(members))
        if isinstance(origin, type) and hasattr(origin, "__iter__"):
            values = [value for (value,) in self._make_items(members[:1])]
            if issubclass(origin, set | frozenset | typing.AbstractSet):
                return frozenset(values)
            return tuple(values) if origin is tuple else values
        if origin is Callable or getattr(origin, "__name__", "") == "Callable":
            return lambda *_, **__: None
        raise ArgumentUnavailable(str(origin))

    def _make_union(self, members: tuple[Any, ...]) -> Any:
        # None comes last, because the first option counts as the simplest one.
        members = tuple(sorted(members, key=lambda member: member is type(None)))
        for kind in (self.choices.choose(members), *members):
            try:
                return self.make_value(kind)
            except ArgumentUnavailable:
                continue
        raise ArgumentUnavailable(str(members))

    def _make_items(self, members: tuple[Any, ...]) -> list[tuple[Any, ...]]:
        """Return the items of a container: one item with long texts, or very many with short texts."""
        if self._makes_fragments or self.choices.draw() < 0.3:
            return [tuple(self.make_value(member) for member in members)]
        self._makes_fragments = True
        try:
            items = [
                tuple(self.make_value(member) for member in members) for _ in range(self.choices.choose((1, 2, 3)))
            ]
        finally:
            self._makes_fragments = False
        self.descriptions.append(f"many({items!r:.200})")
        are_different = self.choices.draw() < 0.7
        return [
            _add_number(items[number % len(items)], number) if are_different else items[number % len(items)]
            for number in range(max(1, self.size // 8))
        ]

    def _make_object(self, kind: type) -> Any:
        if self._depth == _DEPTH_MAX:
            raise ArgumentUnavailable(f"{kind.__name__} inside itself")
        factories = self.factories.find(kind)
        if not factories:
            raise ArgumentUnavailable(f"{kind.__module__}.{kind.__name__}")
        factory = self.choices.choose(factories)
        self._depth += 1
        try:
            positional, keywords = self.make_arguments(factory)
            return factory(*positional, **keywords)
        finally:
            self._depth -= 1


def _add_number(values: tuple[Any, ...], number: int) -> tuple[Any, ...]:
    """Return the values with the number at the end of each text."""
    return tuple(
        f"{value}{number}" if isinstance(value, str) else value + b"%d" % number if isinstance(value, bytes) else value
        for value in values
    )


def _encode(text: str) -> bytes:
    try:
        return text.encode("latin-1")
    except UnicodeEncodeError:
        return text.encode("utf-8", "replace")
