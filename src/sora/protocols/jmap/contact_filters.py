"""The conditions and sort keys of ContactCard/query (RFC 9610 3.3). Cards have passed `check_card`."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final

import attrs

from sora.core.language.text import fold_letters
from sora.core.limits import CONTACT_SEARCH_WORDS_MAX, CONTACT_SIZE_MAX
from sora.protocols.jmap.arguments import read_id, read_moment, read_string
from sora.protocols.jmap.search_terms import split_terms

JsonCard = Mapping[str, Any]
_SORTED_MAX: Final = 100
"""Characters of a name that decide its place in a sort."""


def _list_parts(owner: JsonCard, kind: str | None = None) -> Iterator[str]:
    """Yield the components of a name or an address: those of one kind, or all and its full form."""
    if kind is None:
        yield owner.get("full", "")
    yield from (part["value"] for part in owner.get("components", ()) if kind in (None, part["kind"]))


def _list_name_parts(kind: str | None, card: JsonCard) -> Iterator[str]:
    return _list_parts(card.get("name", {}), kind)


def _list_members(name: str, members: str, card: JsonCard) -> Iterator[str]:
    wanted = members.split()
    return (entry[member] for entry in card.get(name, {}).values() for member in wanted if member in entry)


_NAME_PARTS: Final = {f"name/{kind}": partial(_list_name_parts, kind) for kind in ("given", "surname", "surname2")}
_FIELDS: Final[dict[str, Callable[[JsonCard], Iterator[str]]]] = {
    "name": partial(_list_name_parts, None),
    "nickname": partial(_list_members, "nicknames", "name"),
    "organization": lambda card: (entry.get("name", "") for entry in card.get("organizations", {}).values()),
    "email": partial(_list_members, "emails", "address label"),
    "phone": partial(_list_members, "phones", "number label"),
    "onlineService": partial(_list_members, "onlineServices", "service uri user label"),
    "address": lambda card: (part for entry in card.get("addresses", {}).values() for part in _list_parts(entry)),
    "note": partial(_list_members, "notes", "note"),
}
_ALL_FIELDS: Final[tuple[Callable[[JsonCard], Iterator[str]], ...]] = (
    *_FIELDS.values(),
    partial(_list_members, "titles", "name"),
    partial(_list_members, "links", "uri label"),
    partial(_list_members, "personalInfo", "value label"),
    lambda card: (unit["name"] for entry in card.get("organizations", {}).values() for unit in entry.get("units", ())),
    lambda card: iter(card.get("keywords", ())),
)
_TEXTS: Final[dict[str, Callable[[JsonCard], Iterator[str]]]] = {
    **_FIELDS,
    **_NAME_PARTS,
    "text": lambda card: (text for list_texts in _ALL_FIELDS for text in list_texts(card)),
}
_TIMES: Final = {f"{name}{side}": (name, side) for name in ("created", "updated") for side in ("Before", "After")}
_FOLDED_AT_ONCE: Final = 10_000
SORT_PROPERTIES: Final = ("created", "updated", *_NAME_PARTS)


@attrs.define
class SearchedCard:
    """A card, with those of its texts that conditions have asked for."""

    properties: JsonCard
    _folded: dict[str, str] = attrs.Factory(dict)

    def fold_field(self, name: str) -> str:
        """Return the text that a condition searches."""
        if name not in self._folded:
            text, folded = " ".join(_TEXTS[name](self.properties)), ""
            # Folding can turn one character into eighteen, but no real card grows beyond its limit.
            for start in range(0, len(text), _FOLDED_AT_ONCE):
                folded += fold_letters(text[start : start + _FOLDED_AT_ONCE]) if len(folded) < CONTACT_SIZE_MAX else ""
            self._folded[name] = folded
        return self._folded[name]


class CardConditionReader:
    """Reads the conditions of one filter, and counts their words."""

    def __init__(self) -> None:
        self.word_count = 0

    def read_condition(self, name: str, value: Any) -> Callable[[SearchedCard], bool]:
        """Return a function that tests cards. Raises `KeyError`, `ValueError`."""
        if name in _TEXTS:
            words = [fold_letters(term.text) for term in split_terms(read_string(value))]
            self.word_count += len(words)
            if self.word_count > CONTACT_SEARCH_WORDS_MAX:
                raise ValueError(f"the filter has more than {CONTACT_SEARCH_WORDS_MAX} words")
            return lambda card: all(word in card.fold_field(name) for word in words)
        if name in _TIMES:
            (time, side), moment = _TIMES[name], read_moment(value)
            return lambda card: (read_moment(card.properties[time]) < moment) is (side == "Before")
        if name == "inAddressBook":
            book = read_id(value)
            return lambda card: book in card.properties["addressBookIds"]
        if name not in ("uid", "kind", "hasMember"):
            raise KeyError(name)
        text = read_string(value)
        if name == "hasMember":
            return lambda card: text in card.properties.get("members", ())
        return lambda card: bool(card.properties.get(name, "individual") == text)


def make_sort_key(card: JsonCard, name: str, collate: Callable[[str], Any]) -> Any:
    """Return the key of a card for one of `SORT_PROPERTIES`."""
    if name in _NAME_PARTS:
        return collate(next(_NAME_PARTS[name](card), "")[:_SORTED_MAX])
    return read_moment(card[name]).timestamp()
