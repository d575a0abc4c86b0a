"""What NOTIFY reports: the events of each mailbox, and changes of names, access and annotations (RFC 5465 5, 6)."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import attrs

from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.ids import MailboxId
from sora.core.mailbox.names import SEPARATOR
from sora.protocols.imap import listing, metadata_parse, responses
from sora.protocols.imap.listing import ListReturnOption
from sora.protocols.imap.notify_parse import NotifyEvent, NotifyEventGroup, NotifyMailboxes
from sora.servers.imap.command_row import CommandRefused
from sora.servers.imap.session import ImapSession
from sora.storage.interfaces.annotations import PRIVATE_PREFIX, SHARED_PREFIX, AnnotationDepth
from sora.storage.interfaces.model import MailboxListing, MailboxRow

Events = frozenset[NotifyEvent]
_SELECTED: Final = frozenset((NotifyMailboxes.SELECTED, NotifyMailboxes.SELECTED_DELAYED))
_NONE: Final[Events] = frozenset()


class NotifyGroups:
    """The groups of one NOTIFY SET."""

    def __init__(self, groups: Iterable[NotifyEventGroup], is_foreign: Callable[[str], bool]) -> None:
        """`is_foreign` tells whether a name is outside the user's own namespace."""
        all_groups = list(groups)
        self._is_foreign = is_foreign
        self.selected = next((group for group in all_groups if group.mailboxes in _SELECTED and group.events), None)
        """The events of the selected mailbox; None without any."""
        self.other_events = _NONE.union(*(group.events for group in all_groups if group.mailboxes not in _SELECTED))
        """The events of all other mailboxes and of the server."""
        self._personal = _merge_events(all_groups, NotifyMailboxes.PERSONAL) | _merge_events(
            all_groups, NotifyMailboxes.INBOXES
        )
        self._subscribed = _merge_events(all_groups, NotifyMailboxes.SUBSCRIBED)
        self._named = _merge_events_by_name(all_groups, NotifyMailboxes.MAILBOXES)
        self._trees = _merge_events_by_name(all_groups, NotifyMailboxes.SUBTREE)

    def find_events(self, name: str, *, subscribed: bool) -> Events:
        """Return the events of a mailbox that is not selected."""
        events = self._named.get(name, _NONE)
        if self._personal and not self._is_foreign(name):
            events |= self._personal
        if subscribed:
            events |= self._subscribed
        if self._trees:
            end = len(name)
            while end > 0:
                events |= self._trees.get(name[:end], _NONE)
                end = name.rfind(SEPARATOR, 0, end)
        return events

    def names_any(self, belongs: Callable[[str], bool]) -> bool:
        """Tell whether `belongs` is true for a mailbox or a subtree that a group names."""
        return any(map(belongs, self._named)) or any(map(belongs, self._trees))


def _merge_events(groups: Iterable[NotifyEventGroup], which: NotifyMailboxes) -> Events:
    return _NONE.union(*(group.events for group in groups if group.mailboxes is which))


def _merge_events_by_name(groups: Iterable[NotifyEventGroup], which: NotifyMailboxes) -> Mapping[str, Events]:
    events_by_name: dict[str, Events] = {}
    for group in groups:
        if group.mailboxes is which:
            for name in group.names:
                events_by_name[name] = events_by_name.get(name, _NONE) | group.events
    return events_by_name


MailboxRows = Mapping[MailboxId, MailboxRow]


def is_readable(row: MailboxRow) -> bool:
    """Tell whether the user may receive events of a mailbox, which needs the rights `l` and `r` (RFC 5465 5)."""
    return "l" in row.rights and "r" in row.rights


class NotifiedNames:
    """Formats LIST lines of single names; the attributes of all names are computed once, when first needed."""

    def __init__(self, session: ImapSession, everything: MailboxListing) -> None:
        self._session = session
        self._everything = everything
        self._attributes: dict[str, tuple[str, ...]] | None = None

    def format_line(self, name: str, *, old: str | None = None) -> bytes:
        """Return the LIST line of a name, even without a mailbox; `old` is its former name."""
        attributes = self._find_attributes().get(name)
        if attributes is None:
            subscribed = name in self._everything.subscriptions
            attributes = ("\\NonExistent", "\\Subscribed") if subscribed else ("\\NonExistent",)
        return responses.list_line(b"LIST", attributes, name, old_name=old, utf8=self._session.utf8)

    def _find_attributes(self) -> dict[str, tuple[str, ...]]:
        if self._attributes is None:
            rows = self._everything.mailboxes
            names = [
                listing.ListableName(row.name, row.special_use, row.subscribed, selectable=is_readable(row))
                for row in rows
            ]
            returns = frozenset((ListReturnOption.SUBSCRIBED, ListReturnOption.CHILDREN))
            # The second pattern includes parents that are no mailboxes.
            patterns = ("*", "*%")
            list_command = listing.ListMailboxesCommand(
                listing.ListKind.LIST, "", patterns=patterns, returns=returns, extended=True
            )
            answers = listing.answer_list(list_command, names, self._everything.subscriptions)
            self._attributes = {answer.name: answer.attributes for answer in answers}
            for row in rows:
                if not is_readable(row):
                    self._attributes[row.name] = ("\\NoAccess", *self._attributes[row.name])
        return self._attributes


def find_access_changes(before: MailboxRows, now: MailboxRows) -> Sequence[str]:
    """Return the names of mailboxes that have become readable or unreadable (RFC 5465 5.9)."""
    return [
        row.name
        for mailbox, row in now.items()
        if mailbox in before and is_readable(before[mailbox]) != is_readable(row)
    ]


def find_name_changes(before: MailboxRows, now: MailboxRows) -> list[tuple[str, str | None]]:
    """Return created and deleted names with their parents, and renamed ones with their old names (RFC 5465 5.4)."""
    renamed = {
        before[mailbox].name: row.name
        for mailbox, row in now.items()
        if mailbox in before and before[mailbox].name != row.name
    }
    deleted_names = {row.name for mailbox, row in before.items() if mailbox not in now}
    created_names = {row.name for mailbox, row in now.items() if mailbox not in before}
    names: dict[str, str | None] = {}
    for name in sorted(deleted_names | created_names):
        parent = name.rpartition(SEPARATOR)[0]
        if parent:
            names.setdefault(parent)
        names.setdefault(name)
    for old, new in sorted(renamed.items()):
        if not _has_moved_with_parent(old, new, renamed):
            names[new] = old
    return list(names.items())


def _has_moved_with_parent(old: str, new: str, renamed: Mapping[str, str]) -> bool:
    """Tell whether a name changed only because a parent was renamed."""
    end = old.rfind(SEPARATOR)
    while end > 0:
        if renamed.get(old[:end]) is not None and renamed[old[:end]] + old[end:] == new:
            return True
        end = old.rfind(SEPARATOR, 0, end)
    return False


_ALL_ENTRIES: Final = (PRIVATE_PREFIX.rstrip("/"), SHARED_PREFIX.rstrip("/"))
_SERVER_ID: Final = MailboxId(0)
"""The server in place of a mailbox."""

EntryHashes = dict[MailboxId, dict[str, int]]
"""The entries of each mailbox with hashes of their values."""


@attrs.define
class NotifiedAnnotations:
    """The annotations that a client knows."""

    _session: ImapSession
    _entry_hashes: EntryHashes = attrs.field(factory=dict, init=False)
    _own_changes: set[tuple[str, str]] = attrs.field(factory=set, init=False)
    """(mailbox, entry) that the client itself has set."""

    def record_own_change(self, mailbox: str, entries: Sequence[str]) -> None:
        """Remember annotations that the client itself has set, which are not reported (RFC 5465 5)."""
        self._own_changes.update((mailbox, entry.lower()) for entry in entries)

    async def load_entries(self, rows: Sequence[MailboxRow], *, server: bool) -> None:
        """Read the present annotations of mailboxes and of the server."""
        self._entry_hashes = await self._read_hashes(rows, server=server)

    async def find_news(self, rows: Sequence[MailboxRow], *, server: bool) -> list[bytes]:
        """Return a METADATA line for each mailbox whose annotations have changed since the last call."""
        before, self._entry_hashes = self._entry_hashes, await self._read_hashes(rows, server=server)
        own, self._own_changes = self._own_changes, set()
        lines = []
        for mailbox, name in [(_SERVER_ID, ""), *((row.id, row.name) for row in rows)]:
            changed = _find_changed_entries(before.get(mailbox, {}), self._entry_hashes.get(mailbox, {}))
            entries = [entry for entry in changed if (name, entry) not in own]
            # The annotations of a newly watched mailbox count as known.
            if entries and (mailbox in before or mailbox == _SERVER_ID):
                encoded_name = responses.encode_mailbox(name, utf8=self._session.utf8)
                lines.append(metadata_parse.format_changed_entries(encoded_name, entries))
        return lines

    async def _read_hashes(self, rows: Sequence[MailboxRow], *, server: bool) -> EntryHashes:
        metadata, account = self._session.services.metadata, self._session.signed_in_user.account
        try:
            values_by_mailbox = (
                await metadata.read_many(account, rows, _ALL_ENTRIES, AnnotationDepth.ALL) if rows else {}
            )
        except LimitReached as error:
            raise CommandRefused(str(error), b"NOTIFICATIONOVERFLOW") from None
        hashes: EntryHashes = {row.id: _hash_values(values_by_mailbox.get(row.id, {})) for row in rows}
        if server:
            hashes[_SERVER_ID] = _hash_values(await metadata.read(account, "", _ALL_ENTRIES, AnnotationDepth.ALL))
        if sum(map(len, hashes.values())) > limits.IMAP_NOTIFY_ENTRIES_MAX:
            raise CommandRefused(
                f"there are more than {limits.IMAP_NOTIFY_ENTRIES_MAX} annotations, too many for NOTIFY",
                b"NOTIFICATIONOVERFLOW",
            )
        return hashes


def _hash_values(values: Mapping[str, bytes]) -> dict[str, int]:
    return {entry: hash(value) for entry, value in values.items()}


def _find_changed_entries(before: Mapping[str, int], now: Mapping[str, int]) -> list[str]:
    return sorted(entry for entry in before.keys() | now.keys() if before.get(entry) != now.get(entry))
