"""The summary of a message in lists."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import attrs

from sora.core.mailbox import flags
from sora.mime import envelope
from sora.mime.envelope import EnvelopeAddress
from sora.storage.interfaces.model import FetchWant

if TYPE_CHECKING:
    from sora.self_service.caller import MailReader
    from sora.self_service.opened_mailboxes import NamedOpenMailbox

_SUMMARY_WANT: Final = (
    FetchWant.INTERNAL_DATE
    | FetchWant.SIZE
    | FetchWant.ENVELOPE
    | FetchWant.STRUCTURE
    | FetchWant.PREVIEW
    | FetchWant.THREAD
)
_ATTACHMENT_PATTERN: Final = re.compile(rb'\("attachment" ', re.I)
"""An attachment's disposition in a BODYSTRUCTURE. Inside quoted strings, quotation marks have a backslash."""


@attrs.frozen
class Summary:
    """A message in a list."""

    id: str
    uid: int
    mailbox_id: int
    mailbox_path: str
    thread: str
    subject: str
    from_: tuple[EnvelopeAddress, ...]
    to: tuple[EnvelopeAddress, ...]
    cc: tuple[EnvelopeAddress, ...]
    bcc: tuple[EnvelopeAddress, ...]
    reply_to: tuple[EnvelopeAddress, ...]
    date: datetime | None
    internal_date: datetime
    size: int
    flags: tuple[str, ...]
    attachments: bool
    preview: str
    message_id: str | None
    in_reply_to: str | None
    hash: str
    """The name of the body, as in the events of webhooks."""


def list_flags(opened: NamedOpenMailbox, uid: int) -> tuple[str, ...]:
    """Return the flags and keywords of a message under their IMAP names."""
    version = opened.mailbox.version
    bits = version.flags[version.index(uid)]
    return (*(name for bit, name in flags.NAMES.items() if bits & bit), *version.keywords.get(uid, ()))


async def read_summaries(user: MailReader, opened: NamedOpenMailbox, uids: Sequence[int]) -> tuple[Summary, ...]:
    """Return the summaries of messages in the order of `uids`, without deleted messages."""
    summaries: dict[int, Summary] = {}
    version, row = opened.mailbox.version, opened.mailbox.row
    located = await user.services.messages.fetch(row.id, sorted(uids), FetchWant.BODY_REF) if uids else []
    hashes: dict[int, bytes] = {message.uid: message.ref.hash for message in located if message.ref is not None}
    async for page in user.services.reader.read_columns(row.id, sorted(uids), _SUMMARY_WANT):
        for at, uid in enumerate(page.uids):
            if version.index(uid) < 0 or uid not in hashes:
                continue
            header = envelope.parse_envelope(page.envelopes[at])
            summaries[uid] = Summary(
                id=opened.make_message_id(uid),
                uid=uid,
                mailbox_id=row.id,
                mailbox_path=opened.name,
                thread=str(page.threads[at]),
                subject=header.subject,
                from_=header.from_,
                to=header.to,
                cc=header.cc,
                bcc=header.bcc,
                reply_to=header.reply_to,
                date=header.date,
                internal_date=datetime.fromtimestamp(page.internal_dates[at], UTC),
                size=page.sizes[at],
                flags=list_flags(opened, uid),
                attachments=_ATTACHMENT_PATTERN.search(page.structures[at]) is not None,
                preview=page.previews[at].decode("utf-8", "replace"),
                message_id=header.message_id,
                in_reply_to=header.in_reply_to,
                hash=hashes[uid].hex(),
            )
    return tuple(summaries[uid] for uid in uids if uid in summaries)
