"""Checks the properties of contact cards (JSContact, RFC 9553 2). Unknown properties are kept as they are."""

import calendar
import json
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from sora.core.limits import CONTACT_DEPTH_MAX, CONTACT_UID_MAX, JMAP_OBJECT_VALUES_MAX
from sora.protocols.jmap.arguments import read_moment
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import is_id

ValueTest = Callable[[Any], bool]
_NOT_IN_TEXT: Final = frozenset(("id", "addressBookIds", "media"))
_encode: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
_PROPERTY_NAME: Final = re.compile(r'[A-Za-z0-9@]+\Z|[^\x00-\x20"/~:]+:[^\x00-\x1f"/~]+\Z')
"""A registered name, or a vendor's domain and name (RFC 9553 1.7.2 and 1.8.1)."""
_MOMENT: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z\Z")
_WORDS: Final = (
    "individual group org location device application title given given2 surname surname2 credential generation "
    "separator room apartment floor building number name block subdistrict district locality region postcode country "
    "direction landmark postOfficeBox role calendar freeBusy directory entry contact photo sound logo birth death "
    "wedding expertise hobby interest private work billing delivery mobile voice text video main-number textphone fax "
    "pager"
)
_ENUMERATED: Final = {word.lower(): word for word in _WORDS.split()}
"""The registered kinds, contexts and features, which must not be written in another case (RFC 9553 1.7.1)."""
_RESERVED: Final = "extra"
_IMAGE: Final = re.compile(
    rb"(?P<jpeg>\xff\xd8\xff)|(?P<png>\x89PNG)|(?P<gif>GIF8)|(?P<webp>RIFF....WEBP)|(?P<avif>....ftypavif)", re.DOTALL
)


def _is_text(value: Any) -> bool:
    return isinstance(value, str)


def _is_boolean(value: Any) -> bool:
    return isinstance(value, bool)


def _is_set(value: Any) -> bool:
    return isinstance(value, dict) and all(member is True for member in value.values())


def _is_moment(value: Any) -> bool:
    try:
        read_moment(value)
    except ValueError:
        return False
    return _MOMENT.match(value) is not None


def _is_enumerated(value: Any) -> bool:
    return isinstance(value, str) and _ENUMERATED.get(value.lower(), value) == value


def _is_enumerated_set(value: Any) -> bool:
    return _is_set(value) and all(map(_is_enumerated, value))


def _is_uid(value: Any) -> bool:
    return isinstance(value, str) and 0 < len(value) <= CONTACT_UID_MAX and value.isprintable()


def _expect_number(least: int, greatest: int) -> ValueTest:
    return lambda value: type(value) is int and least <= value <= greatest


def _expect_list(test: ValueTest) -> ValueTest:
    return lambda value: isinstance(value, list) and bool(value) and all(map(test, value))


def _expect_spelling(names: Iterable[str]) -> Callable[[str], bool]:
    """Return the test that a name is not reserved, and is not one of `names` in another case."""
    spellings = {name.lower(): name for name in names}
    return lambda name: name != _RESERVED and spellings.get(name.lower(), name) == name


def _expect_object(type_name: str, *required: str, **tests: ValueTest) -> ValueTest:
    """Return the test for an object. `required` are texts that it must have; `a|b` means any of these members."""
    alternatives = [names.split("|") for names in required]
    tests = {**{name: _is_text for names in alternatives for name in names}, **_SHARED_MEMBERS, **tests}
    tests["@type"] = lambda value: value == type_name
    is_spelled_right = _expect_spelling(tests)
    return lambda value: (
        isinstance(value, dict)
        and all(not value.keys().isdisjoint(names) for names in alternatives)
        and all(tests[name](member) if name in tests else is_spelled_right(name) for name, member in value.items())
    )


def _expect_entries(type_name: str, *required: str, **tests: ValueTest) -> ValueTest:
    """Return the test for a map from ids to objects."""
    return _expect_map(_expect_object(type_name, *required, **tests))


def _expect_map(test: ValueTest) -> ValueTest:
    return lambda value: isinstance(value, dict) and all(map(is_id, value)) and all(map(test, value.values()))


def _expect_composed(type_name: str, required: str, **tests: ValueTest) -> ValueTest:
    """Return the test for a name or an address, which have components."""
    components = _expect_list(_expect_object(f"{type_name}Component", "kind", "value", phonetic=_is_text))
    test = _expect_object(
        type_name, required, components=components, isOrdered=_is_boolean, defaultSeparator=_is_text, **tests
    )
    return lambda value: test(value) and _has_fitting_components(value)


def _has_fitting_components(owner: Mapping[str, Any]) -> bool:
    """Tell whether separators have an order, and sort keys have their components (RFC 9553 2.2.1)."""
    kinds = {component["kind"] for component in owner.get("components", ())}
    if ("separator" in kinds or "defaultSeparator" in owner) and not (owner.get("isOrdered") and kinds - {"separator"}):
        return False
    return not isinstance(owner.get("sortAs"), dict) or kinds.issuperset(owner["sortAs"])


def _is_date(value: Any) -> bool:
    if isinstance(value, dict) and "utc" in value:
        return "@type" in value and _TIMESTAMP(value)
    return _PARTIAL_DATE(value) and ("month" in value if "day" in value else "year" in value)


def _expect_values(test: ValueTest) -> ValueTest:
    return lambda value: isinstance(value, dict) and all(map(test, value.values()))


_SHARED_MEMBERS: Final[dict[str, ValueTest]] = {
    "contexts": _is_enumerated_set,
    "kind": _is_enumerated,
    "label": _is_text,
    "listAs": _expect_number(1, 2**53 - 1),
    "mediaType": _is_text,
    "pref": _expect_number(1, 100),
}
_TIMESTAMP: Final = _expect_object("Timestamp", utc=_is_moment)
_PARTIAL_DATE: Final = _expect_object(
    "PartialDate", year=_expect_number(0, 9999), month=_expect_number(1, 12), day=_expect_number(1, 31)
)
_ADDRESS: Final = _expect_composed("Address", "full|components|coordinates|countryCode|timeZone")
_PROPERTIES: Final[dict[str, ValueTest]] = {
    "@type": lambda value: value == "Card",
    "version": lambda value: value in ("1.0", "2.0"),
    "uid": _is_uid,
    "kind": _is_enumerated,
    **dict.fromkeys(("created", "updated"), _is_moment),
    **dict.fromkeys(("language", "prodId"), lambda value: _is_text(value) and bool(value)),
    **dict.fromkeys(("members", "keywords"), _is_set),
    "relatedTo": _expect_values(_expect_object("Relation", relation=_is_set)),
    "localizations": _expect_values(lambda value: isinstance(value, dict)),
    "name": _expect_composed("Name", "full|components", sortAs=_expect_values(_is_text)),
    "nicknames": _expect_entries("Nickname", "name"),
    "organizations": _expect_entries(
        "Organization", "name|units", units=_expect_list(_expect_object("OrgUnit", "name"))
    ),
    "speakToAs": _expect_object(
        "SpeakToAs", "grammaticalGender|pronouns", pronouns=_expect_entries("Pronouns", "pronouns")
    ),
    "titles": _expect_entries("Title", "name", organizationId=is_id),
    "emails": _expect_entries("EmailAddress", "address"),
    "onlineServices": _expect_entries("OnlineService", "uri|user", service=_is_text),
    "phones": _expect_entries("Phone", "number", features=_is_enumerated_set),
    "preferredLanguages": _expect_entries("LanguagePref", "language"),
    "addresses": _expect_map(_ADDRESS),
    "schedulingAddresses": _expect_entries("SchedulingAddress", "uri"),
    "cryptoKeys": _expect_entries("CryptoKey", "uri"),
    "links": _expect_entries("Link", "uri"),
    "calendars": _expect_entries("Calendar", "kind", "uri"),
    "directories": _expect_entries("Directory", "kind", "uri"),
    "media": _expect_entries("Media", "kind", "uri|blobId"),
    "anniversaries": _expect_entries("Anniversary", "kind", "date", date=_is_date, place=_ADDRESS),
    "notes": _expect_entries("Note", "note", created=_is_moment, author=_expect_object("Author", "name|uri")),
    "personalInfo": _expect_entries("PersonalInfo", "kind", "value"),
}
_IS_SPELLED_RIGHT: Final = _expect_spelling(("id", "addressBookIds", *_PROPERTIES))


def is_property_name(name: str) -> bool:
    """Tell whether a card can have a property with this name."""
    return _PROPERTY_NAME.match(name) is not None and _IS_SPELLED_RIGHT(name)


def check_card(card: Mapping[str, Any]) -> None:
    """Raise `SetError` if a card is too intricate, or has properties that RFC 9553 does not permit."""
    _check_extent(card)
    wrong = [
        name[:100]
        for name, value in card.items()
        if not (_PROPERTIES[name](value) if name in _PROPERTIES else is_property_name(name))
    ]
    if wrong:
        raise invalid_properties(f"{wrong[0]} does not have the form that RFC 9553 gives it", *wrong[:20])
    if "members" in card and card.get("kind") != "group":
        raise invalid_properties("members is only allowed in a card of the kind group", "members", "kind")


def check_days(card: Mapping[str, Any]) -> None:
    """Raise `SetError` if a card that has passed `check_card` names a day that does not exist (RFC 9553 2.8.1)."""
    for anniversary in card.get("anniversaries", {}).values():
        date = anniversary["date"]
        if "utc" not in date and "day" in date:
            # Without a year, February has 29 days.
            year, month, day = (int(date.get(part, 2000)) for part in ("year", "month", "day"))
            if day > calendar.monthrange(year or 2000, month)[1]:
                raise invalid_properties(f"month {month} of an anniversary has no day {day}", "anniversaries")


def _check_extent(card: Mapping[str, Any]) -> None:
    """Raise `SetError` if a card has too many values or levels; each patch can add some."""
    level: list[Any] = list(card.values())
    count = 0
    for _ in range(CONTACT_DEPTH_MAX):
        count += len(level)
        if count > JMAP_OBJECT_VALUES_MAX:
            raise SetError("tooLarge", f"the card has more than {JMAP_OBJECT_VALUES_MAX} values")
        containers = (value for value in level if isinstance(value, dict | list))
        level = [member for value in containers for member in (value.values() if isinstance(value, dict) else value)]
        if not level:
            return
    raise SetError("tooLarge", f"the card is nested more than {CONTACT_DEPTH_MAX} levels deep")


def encode_card(card: Mapping[str, Any]) -> tuple[str, str]:
    """Return the JSON texts in which a card is stored: one without ids and media, and one of its media."""
    text = _encode({name: value for name, value in card.items() if name not in _NOT_IN_TEXT})
    return text, _encode(card["media"]) if "media" in card else ""


def find_image_type(data: bytes) -> str | None:
    """Return the media type of a photo by its first octets; None if it is no usual image."""
    match = _IMAGE.match(data)
    return None if match is None else f"image/{match.lastgroup}"
