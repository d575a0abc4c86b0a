"""Messages in memory: insertion, flags, copies, moves and expunges."""

import math
from array import array
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC

import attrs

from sora.core.criteria import SearchCriteria
from sora.core.errors import NoSuchMessage, SoraError, UidsExhausted
from sora.core.flags import DELETED, SEEN
from sora.core.ids import UID_MAX, AccountId, BodyId, EmailId, MailboxId, ModSeq, Uid
from sora.core.ordering import Order
from sora.storage.interfaces.audit_trail import make_message_event
from sora.storage.interfaces.deleted_mail import DELETED_MAIL_OWNER
from sora.storage.interfaces.model import (
    Actor,
    FetchRow,
    FetchWant,
    FlagChange,
    InsertedMessage,
    ListedMessages,
    LocatedMessages,
    MailboxByName,
    NewBody,
    NewMessage,
    SearchResult,
    SeenTransfer,
    StoredFlags,
    TransferResult,
)
from sora.storage.interfaces.search_columns import ColumnName, FieldColumn, NumberValues
from sora.storage.interfaces.threads import ThreadRows
from tests.memory.flags import change_flags, copy_seen_flag
from tests.memory.ordering import make_thread_rows, read_column, sort_messages
from tests.memory.quota import check_room
from tests.memory.search import search
from tests.memory.state import (
    Departure,
    MemoryState,
    RememberedDelivery,
    StoredBody,
    StoredMailbox,
    StoredMessage,
    returns_fired_deferred,
)
from tests.memory.undo import undo_on_error


def transfer(
    state: MemoryState,
    source: StoredMailbox,
    uids: Iterable[int],
    target: StoredMailbox,
    *,
    actor: Actor | None,
    sight: SeenTransfer | None = None,
) -> TransferResult:
    """Copy messages or, with an `actor`, move them.

    Raises `UidsExhausted`, `OverQuota`, `LimitReached`, changing nothing.
    """
    messages = source.find_messages(uids)
    if not messages:
        return TransferResult(target.uid_validity, (), (), target.id)
    if not target.has_uids_for(len(messages)):
        raise UidsExhausted("no UIDs are left in the target mailbox")
    if actor is None or source.account != target.account:
        deleting = actor is None and source.account == target.account and target.special_use == "\\Trash"
        trash = target if deleting and source is not target else None
        check_room(state, target.account, sum(message.size for message in messages), len(messages), trash=trash)
    keywords = normalize_keywords(target, [message.keywords for message in messages])
    if (
        source.account == target.account
        and max(message.uid for message in messages) <= source.linked_uids.get(source.uid_validity, 0)
        and max(target.messages, default=0) <= target.linked_uids.get(target.uid_validity, 0)
    ):
        target.linked_uids[target.uid_validity] = target.uid_next + len(messages) - 1
    modseq = target.raise_modseq()
    now = state.now()
    assigned = []
    for message, words in zip(messages, keywords, strict=True):
        copy = attrs.evolve(message, uid=target.uid_next, modseq=modseq, keywords=words, save_date=now)
        if sight is not None:
            copy = copy_seen_flag(source, message, target, copy, sight)
        target.add_keywords(words)
        target.messages[target.uid_next] = copy
        state.queue_spam_training(source, target, copy)
        assigned.append(target.uid_next)
        target.uid_next += 1
    announced = [(target.id, modseq)]
    left: ModSeq | None = None
    if actor is not None:
        gone = modseq if source is target else source.raise_modseq()
        left = ModSeq(gone)
        departure = Departure.MOVE if source.account == target.account else Departure.EXPUNGE
        state.make_tombstones(source, messages, modseq=gone, actor=actor, departure=departure)
        if messages:
            uids = [message.uid for message in messages]
            state.record_audit_event(make_message_event("move", source.id, uids, actor, state.now(), into=target.id))
        if source is not target:
            announced.append((source.id, gone))
    elif source.account == DELETED_MAIL_OWNER:
        state.mark_restored(source, [message.uid for message in messages])
        left = ModSeq(source.highest_modseq)
    state.announce(*announced)
    return TransferResult(
        target.uid_validity, tuple(message.uid for message in messages), tuple(assigned), target.id, left
    )


def normalize_keywords(mailbox: StoredMailbox, many: Iterable[tuple[str, ...]]) -> list[tuple[str, ...]]:
    """Return the keywords of messages in the mailbox's spelling. Raises `LimitReached`, changing nothing."""
    trial = attrs.evolve(mailbox, keywords=dict(mailbox.keywords))
    spelled = []
    for keywords in many:
        spelled.append(trial.normalize_keywords(keywords))
        trial.add_keywords(spelled[-1])
    return spelled


class MemoryMessages:
    """`MessageStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state

    @returns_fired_deferred
    def insert(self, messages: Sequence[NewMessage]) -> list[InsertedMessage | Exception]:
        modseqs: dict[MailboxId, int] = {}
        results: list[InsertedMessage | Exception] = []
        for message in messages:
            try:
                results.append(self.insert_one(message, modseqs))
            except SoraError as error:
                results.append(error)
        self._state.announce(*modseqs.items())
        return results

    @returns_fired_deferred
    def insert_all_or_none(self, messages: Sequence[NewMessage]) -> list[InsertedMessage]:
        modseqs: dict[MailboxId, int] = {}
        targets = [self.find_target(message.mailbox) for message in messages]
        with undo_on_error(self._state, *targets):
            results = [self.insert_one(message, modseqs) for message in messages]
        self._state.announce(*modseqs.items())
        return results

    @returns_fired_deferred
    def replace(self, source: MailboxId, uid: int, message: NewMessage, actor: Actor) -> InsertedMessage:
        state = self._state
        modseqs: dict[MailboxId, int] = {}
        left, target = state.get_mailbox(source), self.find_target(message.mailbox)
        with undo_on_error(state, left, target):
            if uid not in left.messages:
                raise NoSuchMessage("the message is gone")
            gone = left.raise_modseq()
            state.make_tombstones(left, [left.messages[uid]], modseq=gone, actor=actor)
            result = self.insert_one(message, modseqs)
        state.record_audit_event(make_message_event("replace", left.id, [uid], actor, state.now()))
        state.announce((left.id, gone), *modseqs.items())
        return result

    @returns_fired_deferred
    def confirm_durability(self, mailbox: MailboxId) -> None:
        self._state.get_mailbox(mailbox)

    def insert_one(self, new: NewMessage, modseqs: dict[MailboxId, int]) -> InsertedMessage:
        """Insert a message. `modseqs` has the MODSEQ of this change for each mailbox."""
        state = self._state
        mailbox = self.find_target(new.mailbox)
        duplicate = self._find_duplicate(mailbox, new)
        if duplicate is not None:
            return duplicate
        uid = max(mailbox.uid_next, new.uid or 0)
        if uid > UID_MAX:
            raise UidsExhausted("no UIDs are left in the mailbox")
        keywords = mailbox.normalize_keywords(new.keywords)
        filled = check_room(state, mailbox.account, len(new.trace) + new.body.size, 1)
        body = self.store_body(new.body)
        modseq = modseqs.get(mailbox.id) or modseqs.setdefault(mailbox.id, mailbox.raise_modseq())
        mailbox.add_keywords(keywords)
        message = StoredMessage(
            uid=uid,
            modseq=modseq,
            flags=new.flags,
            keywords=keywords,
            internal_date=(new.internal_date or state.now()).astimezone(UTC),
            save_date=state.now(),
            body=body,
            trace=new.trace,
            email=EmailId(state.take_number("email")),
        )
        mailbox.messages[uid] = message
        mailbox.uid_next = uid + 1
        if new.tells_client:
            mailbox.recent_from = mailbox.uid_next
        if new.seen_by is not None:
            mailbox.private_seen.setdefault(new.seen_by, {})[message.uid] = SEEN, modseq
        if new.retry_check is not None:
            arrival = RememberedDelivery(state.seconds(), mailbox.id, message.uid)
            state.remembered_deliveries[mailbox.account, body.id, new.retry_check.recipient_line] = arrival
        return InsertedMessage(
            mailbox.uid_validity, Uid(uid), ModSeq(modseq), mailbox.id, body=body.ref, quota_fill=filled
        )

    def _find_duplicate(self, mailbox: StoredMailbox, new: NewMessage) -> InsertedMessage | None:
        body = self._state.bodies_by_hash.get((new.body.scope, new.body.hash))
        if new.retry_check is None or body is None:
            return None
        line, window = new.retry_check
        earlier = self._state.remembered_deliveries.get((mailbox.account, body.id, line))
        if earlier is None or self._state.seconds() - earlier.at > window:
            return None
        place = self._state.mailboxes.get(earlier.mailbox)
        message = place.messages.get(earlier.uid) if place is not None else None
        if place is None or message is None:
            return InsertedMessage(
                mailbox.uid_validity, Uid(0), ModSeq(0), mailbox.id, is_duplicate=True, body=body.ref
            )
        return InsertedMessage(
            place.uid_validity, Uid(message.uid), ModSeq(message.modseq), place.id, is_duplicate=True, body=body.ref
        )

    def store_body(self, new: NewBody) -> StoredBody:
        """Store a body, or return the equal one that the dedup scope has."""
        state = self._state
        body = state.bodies_by_hash.get((new.scope, new.hash))
        if body is not None:
            body.condemned_at = None
            if new.data is None and new.object_key != body.object_key:
                state.discarded_objects[new.object_key] = None
            return body
        now = state.seconds()
        body = StoredBody(
            id=BodyId(state.take_number("body")),
            scope=new.scope,
            hash=new.hash,
            size=new.size,
            object_key=new.object_key,
            described=new.description,
            staged=new.data,
            staged_at=now,
            due_at=now,
        )
        state.bodies[body.id] = body
        state.bodies_by_hash[body.scope, body.hash] = body
        return body

    @returns_fired_deferred
    def set_foreign_unique_ids(self, mailbox: MailboxId, names: Mapping[int, str]) -> None:
        self._state.get_mailbox(mailbox).foreign_unique_ids.update(names)

    @returns_fired_deferred
    def read_foreign_unique_ids(self, mailbox: MailboxId) -> dict[int, str]:
        return dict(self._state.get_mailbox(mailbox).foreign_unique_ids) if mailbox in self._state.mailboxes else {}

    @returns_fired_deferred
    def fetch(self, mailbox: MailboxId, uids: Sequence[int], want: FetchWant) -> list[FetchRow]:
        stored = self._state.mailboxes.get(mailbox)
        return [_make_fetch_row(message, want) for message in stored.find_messages(uids)] if stored is not None else []

    @returns_fired_deferred
    def fetch_columns(self, mailbox: MailboxId, uids: Sequence[int], want: FetchWant) -> ListedMessages:
        stored = self._state.mailboxes.get(mailbox)
        return _make_columns(stored.find_messages(uids) if stored is not None else [], want)

    @returns_fired_deferred
    def locate_bodies(self, mailbox: MailboxId, uids: Sequence[int]) -> LocatedMessages:
        stored = self._state.mailboxes.get(mailbox)
        present = stored.find_messages(uids) if stored is not None else []
        rows = [_make_fetch_row(message, FetchWant.BODY_REF) for message in present]
        refs = [row.ref for row in rows if row.ref is not None]
        return LocatedMessages(
            array("I", [row.uid for row in rows]),
            internal_dates=[math.floor(message.internal_date.timestamp()) for message in present],
            traces=[row.trace or b"" for row in rows],
            hashes=[ref.hash for ref in refs],
            body_ids=[ref.id for ref in refs],
            sizes=[ref.size for ref in refs],
            object_keys=[ref.object_key for ref in refs],
            staged=[ref.staged for ref in refs],
        )

    @returns_fired_deferred
    def store_flags(
        self, mailbox: MailboxId, changes: Sequence[FlagChange], *, reader: AccountId | None = None
    ) -> list[StoredFlags]:
        return change_flags(self._state, self._state.get_mailbox(mailbox), changes, reader)

    @returns_fired_deferred
    def copy(
        self,
        source: MailboxId,
        uids: Sequence[int],
        target: MailboxId | MailboxByName,
        *,
        seen_transfer: SeenTransfer | None = None,
    ) -> TransferResult:
        mailbox = self._state.get_mailbox(source)
        return transfer(self._state, mailbox, uids, self.find_target(target), actor=None, sight=seen_transfer)

    @returns_fired_deferred
    def move(
        self,
        source: MailboxId,
        uids: Sequence[int],
        target: MailboxId | MailboxByName,
        actor: Actor,
        *,
        seen_transfer: SeenTransfer | None = None,
    ) -> TransferResult:
        mailbox = self._state.get_mailbox(source)
        return transfer(self._state, mailbox, uids, self.find_target(target), actor=actor, sight=seen_transfer)

    def find_target(self, target: MailboxId | MailboxByName) -> StoredMailbox:
        """Return a mailbox by id or name. Raises `NoSuchMailbox`."""
        if isinstance(target, MailboxByName):
            return self._state.find_mailbox(target.account, target.name)
        return self._state.get_mailbox(target)

    @returns_fired_deferred
    def expunge(
        self, mailbox: MailboxId, uids: Sequence[int] | None, actor: Actor, *, known_deleted: Sequence[int] = ()
    ) -> "tuple[ModSeq, array[int]]":
        stored = self._state.get_mailbox(mailbox)
        named = stored.messages if uids is None else uids
        return self._expunge_messages(
            stored, [message for message in stored.find_messages(named) if message.flags & DELETED], actor
        )

    @returns_fired_deferred
    def remove(self, mailbox: MailboxId, uids: Sequence[int], actor: Actor) -> "tuple[ModSeq, array[int]]":
        stored = self._state.get_mailbox(mailbox)
        return self._expunge_messages(stored, stored.find_messages(uids), actor)

    def _expunge_messages(
        self, stored: StoredMailbox, gone: Sequence[StoredMessage], actor: Actor
    ) -> "tuple[ModSeq, array[int]]":
        if gone:
            self._state.make_tombstones(stored, gone, modseq=stored.raise_modseq(), actor=actor)
            uids = [message.uid for message in gone]
            self._state.record_audit_event(make_message_event("expunge", stored.id, uids, actor, self._state.now()))
            self._state.announce((stored.id, stored.highest_modseq))
        return ModSeq(stored.highest_modseq), array("I", [message.uid for message in gone])

    @returns_fired_deferred
    def search(
        self,
        mailbox: MailboxId,
        criteria: SearchCriteria,
        *,
        recent_from: Uid,
        uid_max: int,
        reader: AccountId | None = None,
        among: Sequence[int] | None = None,
    ) -> SearchResult:
        stored = self._state.get_mailbox(mailbox)
        candidates = stored.messages.values() if among is None else stored.find_messages(among)
        messages = [stored.show_to_reader(message, reader) for message in candidates if message.uid <= uid_max]
        return search(criteria, messages, recent_from=recent_from, uid_max=uid_max)

    @returns_fired_deferred
    def read_search_column(
        self, mailbox: MailboxId, name: ColumnName, *, after: int, uid_max: int, limit: int
    ) -> FieldColumn | NumberValues:
        messages = [message for message in self._find_messages(mailbox, None, uid_max) if message.uid > after]
        return read_column(messages[:limit], name)

    @returns_fired_deferred
    def sort_uids(self, mailbox: MailboxId, order: Order, uids: Sequence[int] | None, *, uid_max: int) -> "array[int]":
        return array(
            "I", [message.uid for message in sort_messages(self._find_messages(mailbox, uids, uid_max), order)]
        )

    @returns_fired_deferred
    def read_thread_rows(
        self, mailbox: MailboxId, uids: Sequence[int] | None, *, after: int, uid_max: int, limit: int
    ) -> ThreadRows:
        messages = [message for message in self._find_messages(mailbox, uids, uid_max) if message.uid > after]
        return make_thread_rows(messages[:limit])

    @returns_fired_deferred
    def find_unpacked_page(self, *, messages_min: int) -> tuple[MailboxId, int] | None:
        return None

    @returns_fired_deferred
    def pack_sort_keys(self, mailbox: MailboxId, page: int) -> None:
        return None

    def _find_messages(self, mailbox: MailboxId, uids: Sequence[int] | None, uid_max: int) -> list[StoredMessage]:
        stored = self._state.mailboxes.get(mailbox)
        named = None if uids is None else set(uids)
        return [
            message
            for message in (stored.messages.values() if stored is not None else ())
            if message.uid <= uid_max and (named is None or message.uid in named)
        ]


def _make_columns(messages: Sequence[StoredMessage], want: FetchWant) -> ListedMessages:
    listed = ListedMessages(array("I", [message.uid for message in messages]))
    if want & FetchWant.INTERNAL_DATE:
        listed.internal_dates = [math.floor(message.internal_date.timestamp()) for message in messages]
    if want & FetchWant.SIZE:
        listed.sizes = [message.size for message in messages]
    if want & FetchWant.ENVELOPE:
        listed.envelopes = [message.body.described.envelope for message in messages]
    if want & FetchWant.STRUCTURE:
        listed.structures = [message.body.described.structure for message in messages]
    if want & FetchWant.PLAIN_STRUCTURE:
        listed.plain_structures = [message.body.described.plain_structure for message in messages]
    if want & FetchWant.SAVE_DATE:
        listed.save_dates = [math.floor(message.save_date.timestamp()) for message in messages]
    if want & FetchWant.EMAIL:
        listed.emails = [message.email for message in messages]
    if want & FetchWant.THREAD:
        listed.threads = [message.thread for message in messages]
    if want & FetchWant.PREVIEW:
        listed.previews = [message.body.described.preview.encode("utf-8", "replace") for message in messages]
    if want & FetchWant.HEADER:
        blocks = [(message.trace, message.body.described.header) for message in messages]
        listed.headers = [None if header is None else trace + header for trace, header in blocks]
    return listed


def _make_fetch_row(message: StoredMessage, want: FetchWant) -> FetchRow:
    row = FetchRow(Uid(message.uid))
    described = message.body.described
    if want & FetchWant.INTERNAL_DATE:
        row.internal_date = message.internal_date
    if want & FetchWant.SAVE_DATE:
        row.save_date = message.save_date
    if want & FetchWant.EMAIL:
        row.email = message.email
    if want & FetchWant.THREAD:
        row.thread = message.thread
    if want & FetchWant.SIZE:
        row.size = message.size
    if want & FetchWant.ENVELOPE:
        row.envelope = described.envelope
    if want & FetchWant.STRUCTURE:
        row.structure = described.structure
    if want & FetchWant.PLAIN_STRUCTURE:
        row.plain_structure = described.plain_structure
    if want & FetchWant.HEADER:
        row.trace, row.header = message.trace, described.header
    if want & FetchWant.BODY_REF:
        row.trace, row.ref = message.trace, message.body.ref
    if want & FetchWant.PREVIEW:
        row.preview = described.preview
    return row
