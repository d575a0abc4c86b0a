"""Reads complete messages and marks them as seen, for all routes of FETCH."""

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence

from sora.core.errors import CommitUnknown, StorageFull
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.mailbox.targets import MessageTargets
from sora.core.mailbox.version import find_positions
from sora.core.mailbox.view import OwnStoreChange
from sora.mail.reading.message_reader import MessageSpanChooser, ReadMessage, WholeMessages
from sora.protocols.imap.fetch_parse import (
    FetchAttribute,
)
from sora.servers.imap.fetch_items import FORMATS, make_view_column
from sora.servers.imap.fetch_plan import FetchPlan
from sora.servers.imap.selected_mailbox import SelectedMailbox
from sora.servers.imap.session import ImapSession
from sora.storage.interfaces.model import FlagChange


def are_all_present(selected: SelectedMailbox, targets: MessageTargets) -> bool:
    """Tell whether all messages still exist; the view may contain expunged ones that were not announced yet."""
    present_uids = selected.mailbox.version.uids
    return not selected.mailbox.is_deleted and (
        selected.view.uids is present_uids or -1 not in find_positions(present_uids, targets.uids)
    )


def predict_next_uids(selected: SelectedMailbox, targets: MessageTargets) -> Sequence[int]:
    """Record that a command reads the bodies of messages; return those that the next commands will probably read."""
    if not targets:
        return ()
    selected.sequential_reading.record_command(targets.runs[0][0], targets.runs[-1][1] - 1)
    return selected.sequential_reading.predict_next(selected.view.uids)


def read_bodies_in_pages(
    session: ImapSession, targets: MessageTargets, choose_spans: MessageSpanChooser | None = None
) -> AsyncIterator[WholeMessages]:
    """Yield pages of complete messages; for a client that fetches one after the other, the next ones are read ahead."""
    selected = session.selected_mailbox
    next_uids = predict_next_uids(selected, targets)
    return session.services.reader.read_whole(
        selected.mailbox.row,
        targets.uids,
        are_present=are_all_present(selected, targets),
        next_uids=next_uids,
        choose_spans=choose_spans,
    )


async def mark_seen(session: ImapSession, page: Iterable[ReadMessage]) -> dict[int, int]:
    """Set \\Seen on the readable messages of a page that is about to be sent (RFC 3501 6.4.5).

    Returns the new MODSEQs of the marked messages, by UID. The present flags decide, not those that the client knows,
    because another session may have removed \\Seen.
    """
    selected = session.selected_mailbox
    version = selected.mailbox.version
    uids = [message.row.uid for message in page if not isinstance(message.data, Exception)]
    unseen_uids = tuple(uid for uid in uids if (at := version.index(uid)) >= 0 and not version.flags[at] & SEEN)
    if not unseen_uids:
        return {}
    try:
        change = FlagChange(unseen_uids, FlagChangeMode.ADD, SEEN, ())
        stored = (await session.services.changer.store(selected.mailbox, [change], session.signed_in_user.address))[0]
    except (StorageFull, CommitUnknown) as error:
        # Mail stays readable when the storage is full, or no standby confirms the change.
        session.log.info("\\Seen could not be set: {error}", event="seen-unset", error=error)
        return {}
    selected.view.take_flags(selected.mailbox.version)
    return dict(zip(stored.columns.uids, stored.columns.modseqs, strict=True))


def format_new_flags(session: ImapSession, plan: FetchPlan, marked: Mapping[int, int]) -> dict[int, bytes]:
    """Return the items that the answers of marked messages get beyond the requested ones, by UID.

    Programs would take a second answer with only the flags for another message.
    """
    if not marked or FetchAttribute.FLAGS in plan.view_items:
        return {}
    items = [FetchAttribute.FLAGS]
    if session.condstore:
        # RFC 7162 3.2.4
        items = [*(() if session.uid_only else (FetchAttribute.UID,)), *items, FetchAttribute.MODSEQ]
        items = [item for item in items if item not in plan.view_items]
    uids = sorted(marked)
    numbers = session.selected_mailbox.view.find_numbers(uids)
    text = b" ".join([FORMATS[item].text for item in items])
    columns = [make_view_column(session, item, numbers, uids) for item in items]
    return dict(zip(uids, map(text.__mod__, zip(*columns, strict=True)), strict=True))


def record_answered_flags(session: ImapSession, marked: Mapping[int, int]) -> None:
    """Record that answers show the new \\Seen of marked messages. That of any others is announced after the answers."""
    if marked:
        selected = session.selected_mailbox
        change = OwnStoreChange(list(marked), list(marked.values()), FlagChangeMode.ADD, SEEN)
        selected.view.record_store(change, version=selected.mailbox.version, silent=False)
