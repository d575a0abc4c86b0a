"""The rights of RFC 4314 as the members of `myRights` and `shareWith` (RFC 8621 2, RFC 9670 4)."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from sora.core.mailbox.rights import NO_RIGHTS, Rights

MAY_SHARE: Final = "mayShare"
"""The right to change rights. Only clients that share mailboxes know it."""
_LETTERS: Final = {
    "mayReadItems": "r",
    "mayAddItems": "i",
    "mayRemoveItems": "te",
    "maySetSeen": "s",
    "maySetKeywords": "w",
    "mayCreateChild": "k",
    "mayRename": "x",
    "mayDelete": "x",
    "maySubmit": "p",
    MAY_SHARE: "a",
}


def show_rights(rights: Rights, *, with_sharing: bool) -> dict[str, bool]:
    """Return rights as an object. Without the right to see a mailbox none of them has a meaning."""
    names = [name for name in _LETTERS if with_sharing or name != MAY_SHARE]
    return {name: "l" in rights and all(letter in rights for letter in _LETTERS[name]) for name in names}


def read_rights(present: Rights, new_rights: Any) -> Rights:
    """Return the rights that an object describes. Raises `ValueError`.

    Rights that the object does not change stay, including those that JMAP cannot express. A right that two members
    express is granted if both are true.
    """
    if not isinstance(new_rights, Mapping) or not all(isinstance(value, bool | None) for value in new_rights.values()):
        raise ValueError("is not a map from rights to true and false")
    unknown = sorted(new_rights.keys() - _LETTERS.keys())
    if unknown:
        raise ValueError(f"has an unknown right {str(unknown[0])[:100]}")
    before = show_rights(present, with_sharing=True)
    changed = {name for name in _LETTERS if bool(new_rights.get(name)) != before[name]}
    if not changed:
        return present
    rights = set(present)
    for letter in _list_letters(changed):
        members = [name for name, letters in _LETTERS.items() if letter in letters]
        (rights.add if all(new_rights.get(name) for name in members) else rights.discard)(letter)
    # Without the right to see the mailbox, the others have no effect.
    return frozenset(rights | {"l"}) if rights - {"l"} else NO_RIGHTS


def _list_letters(names: Iterable[str]) -> set[str]:
    return {letter for name in names for letter in _LETTERS[name]}
