"""Stores how far mailboxes of another server were copied, as annotations of the mailboxes here."""

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

import attrs

from sora.core.errors import TooManyAnnotations
from sora.core.ids import AccountId, MailboxId
from sora.migration.pull import pulled_messages
from sora.migration.pull.pulled_messages import PulledMessages
from sora.migration.pull.remote import RemoteMailboxStatus
from sora.storage.interfaces.annotations import AnnotationDepth, AnnotationStore

PROGRESS_ENTRY: Final = "/private/vendor/sora/pulled"
MESSAGES_ENTRY: Final = "/private/vendor/sora/pulled/messages"


@attrs.define
class PullProgress:
    """How far a mailbox was copied."""

    uid_next: int = 1
    """All copied messages have smaller UIDs on the other server."""
    local_uid_next: int = 1
    """All copied and recorded messages have smaller UIDs here."""
    status: RemoteMailboxStatus | None = None
    """The status of the mailbox on the other server after the last complete run."""
    messages: PulledMessages = attrs.Factory(dict)
    missed_uids: dict[int, None] = attrs.Factory(dict)
    """UIDs on the other server of messages that could not be copied, in the order of the next attempts."""


def format_uids(uids: Iterable[int]) -> str:
    """Return UIDs as text such as `7,1:5`, in their order."""
    runs: list[list[int]] = []
    for uid in uids:
        if runs and runs[-1][1] + 1 == uid:
            runs[-1][1] = uid
        else:
            runs.append([uid, uid])
    return ",".join(str(first) if first == last else f"{first}:{last}" for first, last in runs)


def parse_uids(text: str) -> list[int]:
    """Parse the text that `format_uids` returns. Raises `ValueError`."""
    pairs = [part.partition(":") for part in text.split(",") if part]
    return [uid for first, _, last in pairs for uid in range(int(first), int(last or first) + 1)]


class PullProgressStore:
    """Reads and writes the progress of one account's mailboxes."""

    def __init__(self, annotations: AnnotationStore, account: AccountId, source: str) -> None:
        """`source` identifies the account on the other server. Progress for any other source is ignored."""
        self._annotations = annotations
        self._account = account
        self._source = source

    async def _read_values(self, mailbox: MailboxId) -> tuple[dict[str, Any], bytes]:
        values = await self._annotations.read(mailbox, self._account, [PROGRESS_ENTRY], AnnotationDepth.ALL)
        try:
            record = json.loads(values.get(PROGRESS_ENTRY, b"{}"))
        except ValueError:
            record = {}
        ours = isinstance(record, dict) and record.get("from") == self._source
        return record if ours else {}, values.get(MESSAGES_ENTRY, b"")

    async def is_from_source(self, mailbox: MailboxId) -> bool:
        """Tell whether a mailbox was copied from the source."""
        return bool((await self._read_values(mailbox))[0])

    async def read_progress(self, mailbox: MailboxId, uid_validity: int | None, remote_name: str = "") -> PullProgress:
        """Return the progress of a mailbox. It starts anew if UIDVALIDITY or the name on the other server has changed.

        `uid_validity`: None accepts any UIDVALIDITY and name.
        """
        record, messages = await self._read_values(mailbox)
        if not record or uid_validity not in (None, record.get("uid_validity")):
            return PullProgress()
        if uid_validity is not None and record.get("mailbox", remote_name) != remote_name:
            # Two mailboxes of the other server may be copied into one, and may have the same UIDVALIDITY.
            return PullProgress()
        status = record.get("status")
        progress = PullProgress(
            int(record["uid_next"]),
            int(record.get("here", 1)),
            None if status is None else RemoteMailboxStatus(*status),
        )
        with suppress(ValueError):
            # Without this data only later flag changes of these messages are missed.
            progress.messages = pulled_messages.decode_messages(messages) if messages else {}
        progress.missed_uids = dict.fromkeys(parse_uids(record.get("missed", "")))
        return progress

    async def write_progress(
        self, mailbox: MailboxId, progress: PullProgress, uid_validity: int, remote_name: str = ""
    ) -> None:
        """Store the progress of a mailbox; `remote_name` is its name on the other server. Raises `NoSuchMailbox`."""
        value = {
            "from": self._source,
            "mailbox": remote_name,
            "uid_validity": uid_validity,
            "uid_next": progress.uid_next,
            "here": progress.local_uid_next,
            "status": None if progress.status is None else attrs.astuple(progress.status),
            "missed": format_uids(progress.missed_uids),
        }
        far = json.dumps(value).encode()
        messages = pulled_messages.encode_messages(progress.messages)
        try:
            await self._annotations.write(mailbox, self._account, {PROGRESS_ENTRY: far, MESSAGES_ENTRY: messages})
        except TooManyAnnotations:
            # The list of some million messages is too long for an annotation. Their later flag changes are missed.
            await self._annotations.write(mailbox, self._account, {PROGRESS_ENTRY: far, MESSAGES_ENTRY: None})
