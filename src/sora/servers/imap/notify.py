"""NOTIFY (RFC 5465). The change feed wakes the session.

The state of all mailboxes is read at once and compared with the state that the client knows. So it does not matter how
many changes one query finds, nor whether the feed was interrupted.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import attrs

from sora.core import limits
from sora.core.errors import SoraError
from sora.core.ids import AccountId, MailboxId, ModSeq
from sora.core.mailbox.view import ExpungePolicy
from sora.core.processes.events import (
    EVERYONE_FEED_ID,
    AccountChanged,
    FeedEvent,
    FeedLost,
    MailboxChanged,
    MailboxInvalidated,
    ManyAccountsChanged,
    get_account_feed_id,
)
from sora.observe.server_metrics import NOTIFY_FETCH, NOTIFY_LIST, NOTIFY_METADATA, NOTIFY_OVERFLOWS, NOTIFY_STATUS
from sora.protocols.imap import append_parse, commands, responses
from sora.protocols.imap.fetch_parse import FetchItem
from sora.protocols.imap.listing import StatusItem
from sora.protocols.imap.metadata_parse import SetMetadataCommand
from sora.protocols.imap.notify_parse import NotifyCommand, NotifyEvent, NotifyEventGroup, NotifyMailboxes
from sora.servers.imap import search_contexts
from sora.servers.imap.announcements import announce_changes, announce_paced
from sora.servers.imap.command_row import CommandDone, CommandRefused
from sora.servers.imap.mailboxes import format_status
from sora.servers.imap.notify_changes import (
    NotifiedAnnotations,
    NotifiedNames,
    NotifyGroups,
    find_access_changes,
    find_name_changes,
    is_readable,
)
from sora.servers.imap.session import ImapSession
from sora.storage.interfaces.model import MailboxListing, MailboxRow

_MESSAGE_EVENTS: Final = frozenset((NotifyEvent.MESSAGE_NEW, NotifyEvent.MESSAGE_EXPUNGE, NotifyEvent.FLAG_CHANGE))
_BADEVENT_CODE: Final = b"BADEVENT (%b)" % b" ".join(event.value.encode("ascii") for event in NotifyEvent)
_INITIAL_STATUS_ITEMS: Final = {
    NotifyEvent.MESSAGE_NEW: (StatusItem.MESSAGES, StatusItem.UIDNEXT, StatusItem.UIDVALIDITY),
    NotifyEvent.MESSAGE_EXPUNGE: (StatusItem.MESSAGES,),
    NotifyEvent.FLAG_CHANGE: (StatusItem.UIDVALIDITY, StatusItem.HIGHESTMODSEQ),
}
"""The items of the initial STATUS responses after NOTIFY SET STATUS (RFC 5465 3.1)."""
_REPORTED_COMMANDS: Final = (commands.ExpungeCommand, commands.MoveCommand, append_parse.ReplaceCommand)
"""Commands whose effects on the selected mailbox are always reported."""


async def handle_notify(session: ImapSession, command: NotifyCommand) -> CommandDone:
    """Replace the events that are reported to the client; NOTIFY SET also acts as a NOOP."""
    if command.has_unknown_event:
        raise CommandRefused("this event is not supported", _BADEVENT_CODE)
    watch = NotifyWatch(session, NotifyGroups(command.groups, session.services.sharing.is_in_other_namespace))
    if command.groups:
        await watch.load_mailboxes(status=command.wants_status)
        if session.selected is not None:
            await session.selected.mailbox.refresh()
    before, session.notify = session.notify, watch
    if before is not None:
        before.stop()
    watch.mark_announced()
    if command.groups or before is None:
        # Pending changes, flags included, are announced as by NOOP, but not for NOTIFY NONE (RFC 5465 3.1).
        await announce_paced(session, ExpungePolicy.ALLOWED)
    watch.start()
    return CommandDone("NOTIFY completed")


@attrs.define(eq=False)
class NotifyWatch:
    """The events that one client receives, and the state that it knows."""

    session: ImapSession
    groups: NotifyGroups
    _known_rows: dict[MailboxId, MailboxRow] = attrs.field(factory=dict, init=False)
    _watched_events: dict[MailboxId, frozenset[NotifyEvent]] = attrs.field(factory=dict, init=False)
    """The reported events of each readable mailbox that has any."""
    _subscribed: frozenset[str] = attrs.field(factory=frozenset, init=False)
    _other_owners: tuple[AccountId, ...] = attrs.field(default=(), init=False)
    _subscriptions: dict[MailboxId, Callable[[], None]] = attrs.field(factory=dict, init=False)
    _has_news: bool = attrs.field(default=False, init=False)
    """Whether other mailboxes than the selected one may have changed."""
    _annotations: NotifiedAnnotations = attrs.field(init=False)
    _annotations_changed: bool = attrs.field(default=False, init=False)
    """Whether annotations may have changed."""
    _own_names: set[str] = attrs.field(factory=set, init=False)
    """Names that the client itself has created, deleted or subscribed to, which are not reported."""
    _own_uids: set[int] = attrs.field(factory=set, init=False)
    """UIDs of new messages in the selected mailbox that the client has stored itself or received already."""
    _is_started: bool = attrs.field(default=False, init=False)
    _last_announced: tuple[object, int] = attrs.field(default=(None, 0), init=False)
    """The selected mailbox, and the last UID whose requested items were sent."""

    def __attrs_post_init__(self) -> None:
        self._annotations = NotifiedAnnotations(self.session)

    @property
    def selected(self) -> NotifyEventGroup | None:
        """The events of the selected mailbox; None without any."""
        return self.groups.selected

    @property
    def _watches_others(self) -> bool:
        return bool(self.groups.other_events)

    # ------------------------------------------------------------ beginning and end

    async def load_mailboxes(self, *, status: bool) -> None:
        """Read the present state, and send STATUS of the watched mailboxes if the client requested it."""
        if not self._watches_others:
            return
        everything = await self._read_listing()
        self._remember_listing(everything)
        await self._annotations.load_entries(self._select_annotated(everything), server=self._watches_server_metadata)
        names = NotifiedNames(self.session, everything)
        for row in everything.mailboxes:
            if not is_readable(row) and self._find_events(row.name, None):
                self.session.send(names.format_line(row.name))
        if status:
            for row in everything.mailboxes:
                events = self._watched_events.get(row.id, frozenset()) & _MESSAGE_EVENTS
                if events and not self._is_selected(row):
                    items = tuple(
                        dict.fromkeys(
                            item
                            for event in _INITIAL_STATUS_ITEMS
                            for item in _INITIAL_STATUS_ITEMS[event]
                            if event in events
                        )
                    )
                    self.session.send(format_status(self.session, row.name, row, items))
                    await self.session.wait_until_drained()

    def start(self) -> None:
        """Subscribe to changes, and look for those since `load_mailboxes`."""
        self._is_started = True
        if self._watches_others:
            self._subscribe()
            self._has_news = self._annotations_changed = True
            self.session.wake()

    def stop(self) -> None:
        for forget in self._subscriptions.values():
            forget()
        self._subscriptions.clear()

    async def _read_listing(self) -> MailboxListing:
        everything = await self.session.services.mailboxes.list_with_deleted(self.session.signed_in_user.account)
        if len(everything.mailboxes) > limits.IMAP_NOTIFY_MAILBOXES_MAX:
            raise CommandRefused(
                f"the account has more than {limits.IMAP_NOTIFY_MAILBOXES_MAX} mailboxes, too many for NOTIFY",
                b"NOTIFICATIONOVERFLOW",
            )
        return everything

    def _remember_listing(self, everything: MailboxListing) -> None:
        self._known_rows = {row.id: row for row in everything.mailboxes}
        self._subscribed = frozenset(everything.subscriptions)
        self._other_owners = everything.other_owners
        events_of = self.groups.find_events
        events = ((row, events_of(row.name, subscribed=row.subscribed)) for row in everything.mailboxes)
        self._watched_events = {row.id: watched for row, watched in events if watched and is_readable(row)}

    def _subscribe(self) -> None:
        """Subscribe to the watched mailboxes and to the list of mailboxes."""
        feed = self.session.services.mailbox_states.feed
        feed_ids = set(self._watched_events)
        feed_ids.add(get_account_feed_id(self.session.signed_in_user.account))
        if self.session.services.sharing.settings is not None:
            # Other owners create and rename shared mailboxes, and rights can be given to everyone.
            feed_ids.update([EVERYONE_FEED_ID, *map(get_account_feed_id, self._other_owners)])
        if self.groups.names_any(self.session.services.sharing.is_deleted):
            # The first deletion in a mailbox creates its deleted view.
            feed_ids.update(self._known_rows)
        for stale_id in self._subscriptions.keys() - feed_ids:
            self._subscriptions.pop(stale_id)()
        for mailbox in feed_ids - self._subscriptions.keys():
            self._subscriptions[mailbox] = feed.subscribe(mailbox, self._on_feed_event)

    def _on_feed_event(self, event: FeedEvent) -> None:
        match event:
            case MailboxChanged(mailbox, modseq) if event.concerns(self.session.signed_in_user.account):
                row = self._known_rows.get(mailbox)
                if row is not None and row.highest_modseq > modseq:
                    return
                # Annotations change without a new modseq.
                self._annotations_changed |= row is not None and row.highest_modseq == modseq
            case MailboxInvalidated() | AccountChanged() | ManyAccountsChanged() | FeedLost():
                self._annotations_changed = True
            case _:
                return
        self._has_news = True
        self.session.wake()

    # ------------------------------------------------------------ which mailboxes

    def _is_selected(self, row: MailboxRow) -> bool:
        selected = self.session.selected
        return selected is not None and selected.mailbox.row.id == row.id

    def record_command(self, command: object) -> None:
        match command:
            case _ if not self._watches_others:
                return
            case (
                commands.CreateCommand()
                | commands.DeleteCommand()
                | commands.SubscribeCommand()
                | commands.UnsubscribeCommand()
            ):
                self._own_names.add(command.mailbox)
            case commands.RenameCommand():
                self._own_names.update((command.old, command.new))
            case SetMetadataCommand():
                self._annotations.record_own_change(command.mailbox, [entry for entry, _ in command.values])

    def record_stored(self, mailbox: MailboxId, uids: Iterable[int]) -> None:
        selected = self.session.selected
        if selected is not None and selected.mailbox.row.id == mailbox and self.selected is not None:
            self._own_uids.update(uids)

    # ------------------------------------------------------------ the selected mailbox

    def announces_after(self, command: object) -> bool:
        if isinstance(command, NotifyCommand):
            return bool(command.groups)
        return self.selected is not None or isinstance(command, _REPORTED_COMMANDS)

    @property
    def announces_arrivals(self) -> bool:
        return self.selected is not None

    @property
    def announces_flags(self) -> bool:
        return not self._is_started or self.selected is None or NotifyEvent.FLAG_CHANGE in self.selected.events

    @property
    def includes_uid(self) -> bool:
        return self.selected is not None

    def combine_items(self, uids: Sequence[int], items: tuple[FetchItem, ...]) -> tuple[FetchItem, ...]:
        group = self.selected
        if group is None or not items or self._own_uids.issuperset(uids):
            return items
        self._own_uids.update(uids)
        return tuple(dict.fromkeys((*items, *group.items)))

    async def send_new_messages(self) -> None:
        selected, group = self.session.selected, self.selected
        if selected is None or group is None:
            return
        mailbox, last = self._last_announced
        if mailbox is not selected:
            opened = selected.mailbox.opened_version.uids
            last = opened[-1] if opened else 0
        record_stored, self._own_uids = self._own_uids, set()
        new = selected.view.uids[bisect_right(selected.view.uids, last) :]
        self.mark_announced()
        uids_to_fetch = [uid for uid in new if uid not in record_stored] if group.items else []
        await search_contexts.send_new_messages(self.session, uids_to_fetch, group.items)
        NOTIFY_FETCH.inc(len(uids_to_fetch))

    def mark_announced(self) -> None:
        """Remember the last message that is announced now."""
        selected = self.session.selected
        self._last_announced = (selected, 0 if selected is None else selected.view.last_uid)

    # ------------------------------------------------------------ announcements

    async def announce_news(self, *, idle: bool) -> None:
        session, group = self.session, self.selected
        if group is not None:
            at_once = idle or group.mailboxes is NotifyMailboxes.SELECTED
            await announce_paced(
                session, ExpungePolicy.ALLOWED if at_once else ExpungePolicy.FORBIDDEN, answering=False
            )
        elif session.selected is not None and session.selected.mailbox.is_deleted:
            announce_changes(session, ExpungePolicy.ALLOWED)
        while self._has_news and self._watches_others and not session.leaving:
            self._has_news = False
            try:
                await self._announce_other_mailboxes()
            except SoraError as error:
                session.log.warn(
                    "changes of other mailboxes could not be read: {error}", event="notify-unread", error=error
                )
            except CommandRefused as overflow:
                NOTIFY_OVERFLOWS.inc()
                session.send(responses.untagged_ok(overflow.text, code=overflow.code))
                self.stop()
                self.groups = NotifyGroups((), self.session.services.sharing.is_in_other_namespace)

    async def _announce_other_mailboxes(self) -> None:
        """Read the state of all mailboxes, and report differences from the state that the client knows."""
        before, subscribed = self._known_rows, self._subscribed
        everything = await self._read_listing()
        await self.session.wait_until_drained()
        self._remember_listing(everything)
        self._subscribe()
        await self.session.wait_until_drained()
        own, self._own_names = self._own_names, set()
        now = self._known_rows
        names = NotifiedNames(self.session, everything)
        listed: set[str] = set()
        for name, old in find_name_changes(before, now):
            if name not in own and NotifyEvent.MAILBOX_NAME in self._find_events(name, old):
                self.session.send(names.format_line(name, old=old))
                NOTIFY_LIST.inc()
                listed.add(name)
        for name in find_access_changes(before, now):
            if name not in listed and self._find_events(name, None):
                self.session.send(names.format_line(name))
                NOTIFY_LIST.inc()
        for name in sorted(subscribed ^ self._subscribed):
            events = self.groups.find_events(name, subscribed=True)
            if name not in own and NotifyEvent.SUBSCRIPTION_CHANGE in events:
                self.session.send(names.format_line(name))
                NOTIFY_LIST.inc()
        for row in everything.mailboxes:
            if row.id in self._watched_events and not self._is_selected(row):
                items = self._find_status_items(row, before.get(row.id), own=row.name in own)
                if items:
                    self.session.send(format_status(self.session, row.name, row, items))
                    NOTIFY_STATUS.inc()
                    await self.session.wait_until_drained()
        await self.session.wait_until_drained()
        if self._annotations_changed:
            self._annotations_changed = False
            lines = await self._annotations.find_news(
                self._select_annotated(everything), server=self._watches_server_metadata
            )
            for line in lines:
                self.session.send(line)
                NOTIFY_METADATA.inc()

    def _find_status_items(self, row: MailboxRow, known: MailboxRow | None, *, own: bool) -> tuple[StatusItem, ...]:
        """Return the STATUS items to report for a mailbox; none if the client knows its state."""
        if known is None or not is_readable(known):
            if own and row.uid_next == 1:
                return ()
            # A newly visible mailbox is compared with an empty one that has another UIDVALIDITY.
            known = attrs.evolve(row, uid_validity=0, uid_next=1, messages=0, unseen=0, highest_modseq=ModSeq(0))
        if row.highest_modseq == known.highest_modseq:
            return ()
        return _choose_status_items(known, row, self._watched_events[row.id], condstore=self.session.condstore)

    def _select_annotated(self, everything: MailboxListing) -> list[MailboxRow]:
        watched = NotifyEvent.MAILBOX_METADATA_CHANGE
        return [row for row in everything.mailboxes if watched in self._watched_events.get(row.id, ())]

    @property
    def _watches_server_metadata(self) -> bool:
        return NotifyEvent.SERVER_METADATA_CHANGE in self.groups.other_events

    def _find_events(self, name: str, old: str | None) -> frozenset[NotifyEvent]:
        events = self.groups.find_events(name, subscribed=name in self._subscribed)
        return events if old is None else events | self.groups.find_events(old, subscribed=old in self._subscribed)


def _choose_status_items(
    known: MailboxRow, row: MailboxRow, events: Iterable[NotifyEvent], *, condstore: bool
) -> tuple[StatusItem, ...]:
    """Return the STATUS items for the changes of a mailbox that the client has requested."""
    events = frozenset(events)
    if known.uid_validity != row.uid_validity and NotifyEvent.FLAG_CHANGE in events:
        return (StatusItem.MESSAGES, StatusItem.UIDNEXT, StatusItem.UIDVALIDITY)
    items: list[StatusItem] = []
    moved = (known.uid_next, known.messages) != (row.uid_next, row.messages)
    if moved and NotifyEvent.MESSAGE_NEW in events:
        items += [StatusItem.UIDNEXT, StatusItem.MESSAGES]
        if condstore:
            items += [StatusItem.HIGHESTMODSEQ]
    if NotifyEvent.FLAG_CHANGE in events:
        if known.unseen != row.unseen:
            items += [StatusItem.UNSEEN]
        if condstore and not moved:
            items += [StatusItem.HIGHESTMODSEQ]
        if items and not moved:
            items += [StatusItem.UIDVALIDITY]
    return tuple(items)
