"""Stores what was copied from each mailbox of another server.

A record belongs to the source's mailbox. It names mailboxes here by their ids, so it stays valid when they are renamed
or deleted, or get mail from other sources too. Version 1.1 kept one record in the annotations of each mailbox here;
such a record is read until the source's mailbox has one of its own.

A source keeps the name that it had at first. If it is reached under another one, that is recorded as its present name.
"""

import hashlib
import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import attrs

from sora.core.ids import AccountId, MailboxId
from sora.migration.pull.pulled_messages import (
    NO_MAILBOX,
    PulledMessage,
    PulledMessages,
    decode_messages,
    encode_messages,
)
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.import_progress import HEAD_PAGE
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import MailboxRow

PROGRESS_ENTRY: Final = "/private/vendor/sora/pulled"
MESSAGES_ENTRY: Final = "/private/vendor/sora/pulled/messages"
_KEY_PREFIX: Final = "pull "
_NAME_KEY_PREFIX: Final = "present name of "
_PAGE_UIDS: Final = 1_024
"""The range of UIDs in one stored page. Only changed pages are written."""


@attrs.define
class PulledMailbox:
    """A mailbox of another server, and the mailbox here that gets its mail."""

    source: str
    wire_name: str
    uid_validity: int = 0
    status: list[int] = attrs.Factory(list)
    """The fields of the `RemoteMailboxStatus` at which the copy was complete; empty if it is not."""
    chosen_name: str = ""
    """The name that the options gave to the mailbox here. Its user may have changed that since."""
    mailbox: MailboxId = NO_MAILBOX
    local_uid_validity: int = 0
    local_uid_next: int = 1
    """From this UID on, the mailbox here may have copies that are not recorded."""


@attrs.define
class PullProgress:
    """The record of one mailbox of another server. Change `messages` only through the methods."""

    head: PulledMailbox
    messages: PulledMessages = attrs.Factory(dict)
    changed_pages: set[int] = attrs.Factory(set)

    def record_message(self, uid: int, message: PulledMessage) -> None:
        """Add or replace the record of a message."""
        self.messages[uid] = message
        self.changed_pages.add(uid // _PAGE_UIDS)

    def record_flags(self, uid: int, flags: str | None) -> None:
        """Change the flags in the record of a message."""
        self.messages[uid].flags = flags
        self.changed_pages.add(uid // _PAGE_UIDS)

    def forget_messages(self, uids: Iterable[int]) -> None:
        """Remove the records of messages, so that they count as new."""
        for uid in list(uids):
            del self.messages[uid]
            self.changed_pages.add(uid // _PAGE_UIDS)

    def start_anew(self) -> None:
        """Forget all messages. They will be compared with those here by their content."""
        self.forget_messages(self.messages)
        self.head.status, self.head.local_uid_next = [], 1


class PullProgressStore:
    """The records of one account during one run."""

    def __init__(self, store: MailStore, account: AccountId, source: str) -> None:
        self._store = store
        self._account = account
        self._name = source
        self.source = source
        self.heads: dict[str, PulledMailbox] = {}
        """The mailboxes of all sources, by their keys."""
        self.stored_heads: dict[str, bytes] = {}
        self._annotated: list[PulledMailbox] = []
        """The records of version 1.1, for all sources."""
        self._loaded: dict[str, PullProgress] = {}

    async def read_heads(self, rows: Sequence[MailboxRow], former_source: str, wire_names: dict[str, str]) -> None:
        """Read which mailboxes have records. Call `choose_source` next.

        `former_source` is the name of the source in annotations. `wire_names` are those of the source's mailboxes by
        their names here, for annotations that lack them.
        """
        self.stored_heads = await self._store.import_progress.read_heads(self._account)
        for key, data in self.stored_heads.items():
            if key.startswith(_KEY_PREFIX):
                self.heads[key] = PulledMailbox(**json.loads(data))
        annotations = await self._store.annotations.read_many([row.id for row in rows], self._account, [PROGRESS_ENTRY])
        found = []
        for row in rows:
            with suppress(ValueError, KeyError, TypeError):
                record = json.loads(annotations[row.id][PROGRESS_ENTRY])
                head = PulledMailbox(
                    self._name if record["from"] == former_source else str(record["from"]),
                    str(record.get("mailbox") or wire_names[row.name]),
                    int(record["uid_validity"]),
                )
                head.mailbox, head.local_uid_validity = row.id, row.uid_validity
                found.append((-int(record["uid_next"]), row.id, head))
        # After a renaming, two mailboxes may have a record. The one that has come further is valid.
        self._annotated = [head for _, _, head in sorted(found)]

    def _group_heads(self) -> dict[str, list[PulledMailbox]]:
        """Return the valid records by their sources."""
        groups: dict[str, dict[str, PulledMailbox]] = {}
        for head in (*self.heads.values(), *self._annotated):
            groups.setdefault(head.source, {}).setdefault(head.wire_name, head)
        return {source: list(heads.values()) for source, heads in groups.items()}

    def _find_present_name(self, source: str) -> str:
        return self.stored_heads.get(_NAME_KEY_PREFIX + source, b"").decode() or source

    def find_named_source(self) -> str | None:
        """Return the source that was last reached under this run's name."""
        return next((source for source in self._group_heads() if self._find_present_name(source) == self._name), None)

    def list_similar_sources(self) -> dict[str, list[PulledMailbox]]:
        """Return the records of the sources whose user has this run's name, apart from a domain."""
        user = _parse_user(self._name)
        return {source: heads for source, heads in self._group_heads().items() if _parse_user(source) == user}

    async def choose_source(self, source: str | None, *, is_written: bool) -> None:
        """Continue the records of a source; with None, begin those of a new one."""
        groups = self._group_heads()
        self.source = source or self._name
        while source is None and self.source in groups:
            self.source += "+"
        for head in groups.get(self.source, ()):
            self.heads.setdefault(_make_key(head), head)
        if is_written and self._find_present_name(self.source) != self._name:
            pages = {HEAD_PAGE: self._name.encode()}
            await self._store.import_progress.write_pages(self._account, _NAME_KEY_PREFIX + self.source, pages)

    async def find_progress(self, wire_name: str) -> PullProgress:
        """Return the record of a mailbox of this run's source, which may be empty."""
        head = PulledMailbox(self.source, wire_name)
        return await self.read_progress(self.heads.setdefault(_make_key(head), head))

    async def read_progress(self, head: PulledMailbox) -> PullProgress:
        """Return the record for one of the `heads`."""
        key = _make_key(head)
        if key not in self._loaded:
            progress = PullProgress(head)
            if key in self.stored_heads:
                for page in await self._store.import_progress.read_pages(self._account, key):
                    progress.messages |= decode_messages(page)
            elif head.mailbox:
                values = await self._store.annotations.read(
                    head.mailbox, self._account, [MESSAGES_ENTRY], AnnotationDepth.NOTHING
                )
                with suppress(ValueError):
                    for uid, message in decode_messages(values.get(MESSAGES_ENTRY, b""), head.mailbox).items():
                        progress.record_message(uid, message)
            self._loaded[key] = progress
        return self._loaded[key]

    async def write_progress(self, progress: PullProgress) -> None:
        """Store what has changed in a record."""
        key, head = _make_key(progress.head), json.dumps(attrs.asdict(progress.head)).encode()
        pages: dict[int, bytes | None] = {} if head == self.stored_heads.get(key) else {HEAD_PAGE: head}
        for page in progress.changed_pages:
            uids = range(page * _PAGE_UIDS, (page + 1) * _PAGE_UIDS)
            messages = {uid: progress.messages[uid] for uid in uids if uid in progress.messages}
            pages[page + 1] = encode_messages(messages) if messages else None
        if pages:
            await self._store.import_progress.write_pages(self._account, key, pages)
        self.stored_heads[key] = head
        progress.changed_pages.clear()


def _make_key(head: PulledMailbox) -> str:
    return _KEY_PREFIX + hashlib.sha256(json.dumps([head.source, head.wire_name]).encode()).hexdigest()


def _parse_user(source: str) -> str:
    return source.rpartition(" at ")[0].partition("@")[0].lower()
