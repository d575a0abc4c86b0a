"""Finds a mailbox by the name that its user knows. Mail programs rename a mailbox below Trash before they delete it."""

from collections.abc import Callable, Collection, Iterable, Mapping
from difflib import get_close_matches
from typing import Final, Protocol

from sora.core.errors import Impossible
from sora.core.language.text import fold_letters
from sora.core.mailbox.names import INBOX, SEPARATOR
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name

_TRASH_NAMES: Final = frozenset(
    {
        *("trash", "bin", "deleted", "deleted items", "deleted messages", "papierkorb", "gelöscht"),
        *("gelöschte elemente", "gelöschte objekte", "corbeille", "éléments supprimés", "papelera"),
        *("elementos eliminados", "cestino", "posta eliminata", "lixeira", "prullenbak", "kosz", "корзина"),
    }
)
"""The usual names of trash mailboxes, in lower case. Some mail programs create one without the special use."""
SUGGESTED_NAMES: Final = 5


class NamedMailbox(Protocol):
    """A present or a deleted mailbox."""

    @property
    def name(self) -> str: ...

    @property
    def special_use(self) -> str | None: ...


def is_within(name: str, top: str) -> bool:
    """Return whether a name is `top`, or lies below it."""
    return name == top or name.startswith(top + SEPARATOR)


def _ends_with(name: str, levels: str) -> bool:
    return (SEPARATOR + name).endswith(SEPARATOR + levels)


class MailboxMatcher:
    """Compares the names of one account's mailboxes."""

    def __init__(self, mailboxes: Iterable[NamedMailbox]) -> None:
        """`mailboxes` show which names have the special use \\Trash."""
        self._trashes = {mailbox.name for mailbox in mailboxes if mailbox.special_use == "\\Trash"}

    def is_trash(self, name: str) -> bool:
        """Return whether a mailbox is a trash, by its special use or its usual name."""
        return name in self._trashes or name.removeprefix(INBOX + SEPARATOR).lower() in _TRASH_NAMES

    def strip_trash(self, name: str) -> str:
        """Return the part of a name below Trash, or the whole name if it is not below Trash."""
        start = 0
        for at, character in enumerate(name):
            if character == SEPARATOR and self.is_trash(name[start:at]):
                start = at + 1
        return name[start:]

    def is_in_trash(self, name: str) -> bool:
        """Return whether a mailbox is a trash, or lies below one."""
        return self.is_trash(name) or self.strip_trash(name) != name

    def find_name(self, wanted: str, mailboxes: Mapping[str, object]) -> str | None:
        """Return the name in `mailboxes` that a person means. Several names may lead to the same mailbox.

        The first of these decides: the whole name, the name without Trash, the last levels of the name; and then the
        same without regard to case and accents. Raises `Impossible` if that fits several mailboxes.
        """
        wanted = normalize_mailbox_name(wanted.removesuffix(SEPARATOR))
        folds: tuple[Callable[[str], str], ...] = (str, fold_letters)
        for fold in folds:
            whole, known = fold(wanted), fold(self.strip_trash(wanted))
            ranks: dict[str, int] = {}
            for name in mailboxes:
                rest = self.strip_trash(name)
                # A program renames `Work/Plans` to `Trash/Plans`.
                has_same_end = _ends_with(fold(rest), known) or (rest != name and _ends_with(known, fold(rest)))
                if has_same_end or fold(name) == whole:
                    ranks[name] = 0 if fold(name) == whole else 1 if fold(rest) == known else 2
            if ranks:
                best = min(ranks.values())
                names = sorted(name for name, rank in ranks.items() if rank == best)
                if len({mailboxes[name] for name in names}) > 1:
                    raise Impossible(f"{wanted} can mean several mailboxes; name one of them: {', '.join(names)}")
                return names[0]
        return None

    def choose_name(self, wanted: str, name: str) -> str:
        """Return the name under which a mailbox returns that `find_name` has found: never one below Trash."""
        if (rest := self.strip_trash(name)) == name:
            return name
        levels = self.strip_trash(normalize_mailbox_name(wanted.removesuffix(SEPARATOR))).split(SEPARATOR)
        own = rest.split(SEPARATOR)[-len(levels) :]
        return normalize_mailbox_name(SEPARATOR.join(levels[: -len(own)] + own))


def suggest_names(wanted: str, names: Collection[str]) -> str:
    """Return the end of an error message: the names whose last levels are most like that of `wanted`, if any."""

    def fold_last_level(name: str) -> str:
        return fold_letters(name.rpartition(SEPARATOR)[2])

    last_levels = {name: fold_last_level(name) for name in sorted(names)}
    close = get_close_matches(fold_last_level(wanted), set(last_levels.values()), SUGGESTED_NAMES)
    similar = [name for level in close for name in last_levels if last_levels[name] == level]
    return f" (similar names: {', '.join(similar[:SUGGESTED_NAMES])})" if similar else ""
