"""Tells a client the changes of its selected mailbox: EXPUNGE or VANISHED, EXISTS, RECENT and changed flags.

EXPUNGE is never sent during FETCH, STORE and SEARCH (RFC 3501 7.4.1).
"""

from collections.abc import Sequence
from typing import Final

from sora.core.mailbox.uidset import find_runs
from sora.core.mailbox.view import ExpungePolicy, ViewAnnouncement
from sora.protocols.imap import responses
from sora.protocols.imap.fetch_parse import FetchAttribute
from sora.servers.imap import selected_rights
from sora.servers.imap.fetch_items import format_fetch_answers
from sora.servers.imap.session import ImapSession

_LINES_PAGE: Final = 5_000
"""Untagged lines that are written before other sessions can run."""


def is_client_up_to_date(session: ImapSession) -> bool:
    """Tell whether there is certainly nothing to announce, as after most commands."""
    selected = session.selected
    if selected is None:
        return True
    state = selected.mailbox.state
    return (
        session.notify is None
        and selected.contexts is None
        and not (session.rights_may_be_old or state.is_deleted)
        and selected.view.is_up_to_date(state.version)
    )


async def announce_after_wake(session: ImapSession) -> None:
    """Announce changes to a client that uses IDLE or NOTIFY."""
    session.is_wake_queued = False
    session.rights_may_be_old = True
    if session.notify is not None:
        session.suppresses_announcements = False
        await session.notify.announce_news(idle=session.idling)
    elif session.idling:
        await announce_paced(session, ExpungePolicy.ALLOWED)


def announce_changes(session: ImapSession, expunges: ExpungePolicy) -> None:
    """Announce the changes of the selected mailbox since the last announcement."""
    selected = session.selected
    if selected is None:
        return
    if selected.mailbox.is_deleted:
        session.send_bye("the selected mailbox was deleted")
        return
    if session.suppresses_announcements:
        return
    _send_announcement(session, selected.view.update(selected.mailbox.version, expunges))
    if expunges is ExpungePolicy.FORBIDDEN:
        _send_settled_modseq(session)


async def announce_paced(session: ImapSession, expunges: ExpungePolicy, *, answering: bool = True) -> None:
    """Announce changes in pages, waiting for a slow client, so that other sessions can run.

    Without `answering` a command, nothing is sent if there are no changes.
    """
    selected = session.selected
    if selected is None or selected.mailbox.is_deleted or session.suppresses_announcements:
        announce_changes(session, expunges)
        return
    if session.rights_may_be_old and not await selected_rights.check_read_right(session):
        return
    former_uids = selected.view.uids
    announcement = selected.view.update(selected.mailbox.version, expunges)
    if announcement.expunged and selected.contexts is not None:
        selected.contexts.remove_expunged(former_uids)
    has_changes = bool(announcement)
    if has_changes:
        await _send_paced_announcement(session, announcement)
    if expunges is ExpungePolicy.FORBIDDEN and (answering or has_changes):
        _send_settled_modseq(session)
    if selected.contexts is not None:
        await selected.contexts.announce_changes()
    if session.notify is not None:
        await session.notify.send_new_messages()


async def _send_paced_announcement(session: ImapSession, announcement: ViewAnnouncement) -> None:
    removed_messages = announcement.vanished if session.qresync else announcement.expunged
    for start in range(0, len(removed_messages), _LINES_PAGE):
        _send_expunged(session, removed_messages[start : start + _LINES_PAGE])
        await session.wait_until_drained()
    announcement.expunged = announcement.vanished = []
    changed, announcement.changed = announcement.changed, []
    _send_announcement(session, announcement)
    for start in range(0, len(changed), _LINES_PAGE):
        _send_changed_flags(session, changed[start : start + _LINES_PAGE])
        await session.wait_until_drained()


def _send_announcement(session: ImapSession, announcement: ViewAnnouncement) -> None:
    """Send an announcement: EXPUNGEs, then EXISTS and RECENT, then flags."""
    if not announcement:
        return
    if announcement.must_end:
        session.send_bye("the selected mailbox was reset to an earlier state, please reconnect")
    if announcement.expunged:
        _send_expunged(session, announcement.vanished if session.qresync else announcement.expunged)
    if announcement.exists is not None:
        session.send(responses.exists(announcement.exists))
        session.selected_mailbox.mailbox.mark_arrivals_announced()
    if announcement.recent is not None:
        session.send(responses.recent(announcement.recent))
    _send_changed_flags(session, announcement.changed)


def _send_expunged(session: ImapSession, removed_messages: Sequence[int]) -> None:
    """Send VANISHED with UIDs, or EXPUNGE with sequence numbers."""
    session.send(
        responses.vanished(find_runs(removed_messages)) if session.qresync else responses.expunges(removed_messages)
    )


def _send_settled_modseq(session: ImapSession) -> None:
    """Send the MODSEQ up to which the client knows all changes while expunges are pending (RFC 7162 3.2)."""
    if session.qresync and session.selected_mailbox.view.has_unannounced_expunges:
        code = responses.highestmodseq_code(session.selected_mailbox.view.settled_modseq)
        session.send(responses.untagged_ok("expunges are pending", code=code))


def _send_changed_flags(session: ImapSession, changed: Sequence[tuple[int, int]]) -> None:
    if not changed or (session.notify is not None and not session.notify.announces_flags):
        return
    items = [FetchAttribute.FLAGS]
    # When flags come with the UID: RFC 3501 6.4.8, RFC 5465 5.1, RFC 7162 3.2.4, RFC 9051 E 21.
    if (
        session.condstore
        or session.rev2
        or session.is_uid_command
        or (session.notify is not None and session.notify.includes_uid)
    ):
        items.insert(0, FetchAttribute.UID)
    if session.condstore:
        items.append(FetchAttribute.MODSEQ)
    session.send(format_fetch_answers(session, changed, items))


def make_expungeissued_code(session: ImapSession) -> bytes:
    """Return the code for pending expunges that cannot be announced now (RFC 5530 3)."""
    is_pending = session.selected is not None and session.selected.view.has_unannounced_expunges
    return b"EXPUNGEISSUED" if is_pending else b""
