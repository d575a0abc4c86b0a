"""Finds out which account a host name leads to: the target itself, an earlier source, or a new one.

Names change during a move, and numbers prove little: a copy keeps UIDs and UIDVALIDITY, and some services give the same
UIDVALIDITY to all users. So the answer comes from what the server has.
"""

import secrets
from collections.abc import Sequence
from typing import Final

from sora.core.mailbox.names import INBOX
from sora.migration.mail_files.reading import examine_all
from sora.migration.pull.pull_context import PullContext
from sora.migration.pull.pull_progress import PulledMailbox
from sora.migration.pull.pulled_messages import PulledMessage, make_identity
from sora.migration.pull.remote_answers import RemoteMailbox
from sora.migration.pull.remote_session import RemoteRefused
from sora.protocols.imap.responses import format_mailboxid
from sora.storage.interfaces.model import FetchWant

_PROBE_ENTRY: Final = "/private/vendor/sora/probe"
_COMPARED_MESSAGES: Final = 3
"""The newest copied messages of a mailbox that are compared. Two copies of an account differ there first."""
_UNIQUE_VALIDITY_MIN: Final = 1_000_000
"""From here on, a UIDVALIDITY is a time or a random number, and no counter."""


async def is_own_account(context: PullContext) -> bool:
    """Tell whether the other server shows the very account that is to get the mail."""
    remote, run_in_thread = context.remote, context.run.threads.run
    inbox = next((row for row in context.rows.values() if row.name == INBOX), None)
    if inbox is None or format_mailboxid(inbox.id) not in await run_in_thread(remote.read_inbox_id):
        return False
    # Another sora, or a restored backup, may have the same id. Only this one shows what is written now.
    annotations, account = context.run.storage.store.annotations, context.importer.account
    token = secrets.token_hex(16).encode()
    entry = f"{_PROBE_ENTRY}/{secrets.token_hex(4)}"
    await annotations.write(inbox.id, account, {entry: token})
    try:
        return token in await run_in_thread(remote.read_inbox_annotation, entry)
    except RemoteRefused:
        status = await run_in_thread(remote.session.open_mailbox, RemoteMailbox(b"INBOX", "/", frozenset()))
        return (status.uid_validity, status.modseq) == (inbox.uid_validity, inbox.highest_modseq)
    finally:
        await annotations.write(inbox.id, account, {entry: None})


async def find_former_source(context: PullContext, mailboxes: Sequence[RemoteMailbox]) -> str | None:
    """Return the recorded source that is the same account under another name, if there is one."""
    by_name = {mailbox.wire_name.decode("latin-1"): mailbox for mailbox in mailboxes}
    for source, heads in context.records.list_similar_sources().items():
        matches: list[bool] = []
        for head in heads:
            if head.wire_name in by_name and all(matches):
                matches += await _compare_mailbox(context, by_name[head.wire_name], head)
        if matches and all(matches):
            return source
    return None


async def _compare_mailbox(context: PullContext, mailbox: RemoteMailbox, head: PulledMailbox) -> list[bool]:
    """Return, for each fact that can be compared, whether a mailbox agrees with a record."""
    remote, run_in_thread = context.remote, context.run.threads.run
    try:
        status = await run_in_thread(remote.session.open_mailbox, mailbox)
    except RemoteRefused:
        return []
    if status.uid_validity != head.uid_validity:
        return []
    recorded = (await context.records.read_progress(head)).messages
    if 0 < status.uid_next <= max(recorded, default=0):
        return [False]
    matches = [True] * (status.uid_validity >= _UNIQUE_VALIDITY_MIN)
    listing = await run_in_thread(remote.list_messages, mailbox, status)
    uids = sorted(listing.uids & recorded.keys())[-_COMPARED_MESSAGES:]
    summaries = await run_in_thread(remote.fetch_summaries, mailbox, uids)
    fetched = await run_in_thread(remote.fetch_messages, mailbox, uids)
    if refusal := summaries.refusal or fetched.refusal:
        raise refusal
    bodies = await run_in_thread(examine_all, list(fetched.answers.values()))
    for uid, body in zip(fetched.answers, bodies, strict=True):
        if uid in uids and uid in summaries.answers and (identity := await _find_identity(context, recorded[uid])):
            matches.append(identity in (summaries.answers[uid].gmail_id, make_identity(body.hash)))
    return matches


async def _find_identity(context: PullContext, message: PulledMessage) -> int:
    """Return the identity of a message, or 0. Version 1.1 recorded none, so that it comes from the copy."""
    if message.identity or message.mailbox not in context.rows:
        return message.identity
    rows = await context.run.storage.store.messages.fetch(message.mailbox, [message.local_uid], FetchWant.BODY_REF)
    return next((make_identity(row.ref.hash) for row in rows if row.ref is not None), 0)
