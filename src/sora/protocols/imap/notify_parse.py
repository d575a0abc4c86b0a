"""NOTIFY with its groups of events (RFC 5465 8)."""

from enum import Enum
from typing import Final, Self

import attrs

from sora.core import limits
from sora.core.errors import LimitReached
from sora.protocols.imap.fetch_parse import FetchItem, parse_item_list
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError


class NotifyMailboxes(Enum):
    """The mailboxes of a group of events (RFC 5465 6)."""

    SELECTED = b"SELECTED"
    SELECTED_DELAYED = b"SELECTED-DELAYED"
    INBOXES = b"INBOXES"
    PERSONAL = b"PERSONAL"
    SUBSCRIBED = b"SUBSCRIBED"
    SUBTREE = b"SUBTREE"
    MAILBOXES = b"MAILBOXES"


class NotifyEvent(Enum):
    """The events of NOTIFY (RFC 5465 5)."""

    MESSAGE_NEW = "MessageNew"
    MESSAGE_EXPUNGE = "MessageExpunge"
    FLAG_CHANGE = "FlagChange"
    MAILBOX_NAME = "MailboxName"
    SUBSCRIPTION_CHANGE = "SubscriptionChange"
    MAILBOX_METADATA_CHANGE = "MailboxMetadataChange"
    SERVER_METADATA_CHANGE = "ServerMetadataChange"


@attrs.frozen
class NotifyEventGroup:
    """Events of some mailboxes; `names` belong to SUBTREE and MAILBOXES, `items` to MessageNew."""

    mailboxes: NotifyMailboxes
    events: frozenset[NotifyEvent]
    names: tuple[str, ...] = ()
    items: tuple[FetchItem, ...] = ()


@attrs.frozen
class NotifyCommand:
    """NOTIFY SET, or NOTIFY NONE without groups (RFC 5465 3.1)."""

    groups: tuple[NotifyEventGroup, ...]
    wants_status: bool = False
    """Whether the client requests an initial STATUS of the mailboxes."""
    has_unknown_event: bool = False
    """Whether the client named an unknown event, which is answered NO instead of BAD."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        word = cursor.read_keyword("SET or NONE")
        if word == b"NONE":
            return cls(())
        if word != b"SET":
            raise ImapSyntaxError("NOTIFY must be followed by SET or NONE")
        cursor.skip_space()
        status = cursor.accept(b"STATUS ")
        reading = _GroupReader(cursor)
        reading.read_group()
        while not cursor.at_end:
            if len(reading.groups) == limits.IMAP_NOTIFY_GROUPS_MAX:
                raise LimitReached(f"NOTIFY has more than {limits.IMAP_NOTIFY_GROUPS_MAX} groups of events")
            cursor.skip_space()
            reading.read_group()
        if sum(group.mailboxes in _SELECTED for group in reading.groups) > 1:
            raise ImapSyntaxError("only one group of events may be SELECTED or SELECTED-DELAYED")
        return cls(tuple(reading.groups), status, reading.has_unknown_event)


_SELECTED: Final = frozenset((NotifyMailboxes.SELECTED, NotifyMailboxes.SELECTED_DELAYED))
_NAMED: Final = frozenset((NotifyMailboxes.SUBTREE, NotifyMailboxes.MAILBOXES))
_EVENTS: Final = {event.value.upper().encode("ascii"): event for event in NotifyEvent}
_MESSAGE_EVENTS: Final = frozenset((NotifyEvent.MESSAGE_NEW, NotifyEvent.MESSAGE_EXPUNGE, NotifyEvent.FLAG_CHANGE))


class _GroupReader:
    """Parses the groups of NOTIFY SET."""

    def __init__(self, cursor: ArgumentCursor) -> None:
        self.groups: list[NotifyEventGroup] = []
        self.has_unknown_event = False
        self._names = 0
        self._cursor = cursor

    def read_group(self) -> None:
        """Parse one group: mailboxes, then events."""
        cursor = self._cursor
        cursor.expect(b"(")
        which = cursor.read_member(NotifyMailboxes, "a kind of mailboxes")
        cursor.skip_space()
        names: tuple[str, ...] = ()
        if which in _NAMED:
            names = tuple(self._read_mailboxes())
            cursor.skip_space()
        events, items = self._read_events(which)
        cursor.expect(b")")
        self.groups.append(NotifyEventGroup(which, events, names, items))

    def _read_mailboxes(self) -> list[str]:
        cursor = self._cursor
        several = cursor.peek() == b"("
        names = (
            [cursor.read_mailbox() for _ in cursor.iterate_list("mailboxes")] if several else [cursor.read_mailbox()]
        )
        self._names += len(names)
        if not names:
            raise ImapSyntaxError("the list of mailboxes is empty")
        if self._names > limits.IMAP_LIST_ITEMS_MAX:
            raise LimitReached(f"NOTIFY lists more than {limits.IMAP_LIST_ITEMS_MAX} mailboxes")
        return names

    def _read_events(self, which: NotifyMailboxes) -> tuple[frozenset[NotifyEvent], tuple[FetchItem, ...]]:
        cursor = self._cursor
        if cursor.peek() != b"(":
            if cursor.read_keyword("events") != b"NONE":
                raise ImapSyntaxError("expected a list of events in parentheses, or NONE")
            return frozenset(), ()
        events: set[NotifyEvent] = set()
        items: tuple[FetchItem, ...] = ()
        for _ in cursor.iterate_list("events", items_max=limits.IMAP_NOTIFY_EVENTS_MAX):
            name = cursor.read_keyword("an event")
            event = _EVENTS.get(name)
            if event is None:
                self.has_unknown_event = True
                continue
            events.add(event)
            if event is NotifyEvent.MESSAGE_NEW and cursor.accept(b" ("):
                items = parse_item_list(cursor)
        if not events and not self.has_unknown_event:
            raise ImapSyntaxError("the list of events is empty: use NONE for no events")
        _check_combination(which, events, items)
        return frozenset(events), items


def _check_combination(which: NotifyMailboxes, events: set[NotifyEvent], items: tuple[FetchItem, ...]) -> None:
    """Raise `ImapSyntaxError` for events that may not be combined (RFC 5465 5, 6.1)."""
    if which in _SELECTED and events - _MESSAGE_EVENTS:
        raise ImapSyntaxError("SELECTED and SELECTED-DELAYED allow only message events, such as MessageNew")
    if items and which not in _SELECTED:
        raise ImapSyntaxError("FETCH items after MessageNew are only allowed with SELECTED or SELECTED-DELAYED")
    if (NotifyEvent.MESSAGE_NEW in events) != (NotifyEvent.MESSAGE_EXPUNGE in events):
        raise ImapSyntaxError("MessageNew and MessageExpunge must be requested together")
    if NotifyEvent.FLAG_CHANGE in events and NotifyEvent.MESSAGE_NEW not in events:
        raise ImapSyntaxError("FlagChange needs MessageNew and MessageExpunge")
