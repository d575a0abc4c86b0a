"""Turns the notices that `schema/functions/notices.sql` sends into the events of `core.events`.

A notice is `FEED_ID:NUMBER` or `FEED_ID:NUMBER:CODE`, and a notification joins notices with commas. Nodes of the
previous release read the same notices, so a form never changes its meaning. A new kind of event takes a new code.
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from sora.core.ids import AccountId, MailboxId, ModSeq
from sora.core.processes.events import (
    EVERYONE_FEED_ID,
    OBJECTS_FEED_OFFSET,
    OUTGOING_QUEUE,
    AccountChanged,
    AccountFeedEvent,
    AccountLeftCell,
    BackendChanged,
    DescriptionsChanged,
    EventScriptChanged,
    FeedEvent,
    JobWorkQueued,
    MailboxChanged,
    MailboxFeedEvent,
    MailboxInvalidated,
    ManyAccountsChanged,
    ObjectsChanged,
    OutgoingMailQueued,
    PasswordRevoked,
    PushSubscribed,
    ScriptEventQueued,
    SearchTextChanged,
    SignInsEnded,
    SwitchesChanged,
)

_LEFT_CELL: Final = 1
"""Stands for the generation if sign-ins end because of a move. Real generations are greater."""


class _NoticeCode(IntEnum):
    """The third number of a notice. A positive one is the only account that sees a change."""

    DESCRIPTIONS_CHANGED = -1
    EVENT_SCRIPT_CHANGED = -2
    SCRIPT_EVENT_QUEUED = -3
    SIGN_INS_ENDED = -4
    BACKEND_CHANGED = -5
    PUSH_SUBSCRIBED = -6
    PASSWORD_REVOKED = -7
    JOB_WORK_QUEUED = -8
    SWITCHES_CHANGED = -9


def parse_notices(payload: str) -> list[list[int]]:
    """Return the numbers of each notice in a notification. One from another program on the same channel has none."""
    try:
        notices = [[int(number) for number in notice.split(":")] for notice in payload.split(",")]
    except ValueError:
        return []
    return [notice for notice in notices if len(notice) in (2, 3)]


def format_notice(notice: Sequence[int]) -> bytes:
    """Return the payload for the numbers of one notice."""
    return ":".join(map(str, notice)).encode()


def decode_notice(feed_id: int, number: int, code: int | None = None) -> FeedEvent:
    """Return the event of a notice. An unknown code from a newer node only outdates cached data of its subject."""
    if feed_id > OBJECTS_FEED_OFFSET:
        account = AccountId(feed_id - OBJECTS_FEED_OFFSET)
        return PushSubscribed(account) if code == _NoticeCode.PUSH_SUBSCRIBED else ObjectsChanged(account)
    if feed_id > 0:
        return _decode_mailbox_notice(MailboxId(feed_id), number, code)
    if feed_id == OUTGOING_QUEUE:
        return JobWorkQueued() if code == _NoticeCode.JOB_WORK_QUEUED else OutgoingMailQueued()
    if feed_id == EVERYONE_FEED_ID:
        return ManyAccountsChanged()
    return _decode_account_notice(AccountId(-feed_id), number, code)


def _decode_mailbox_notice(mailbox: MailboxId, number: int, code: int | None) -> MailboxFeedEvent:
    match code:
        case None:
            return MailboxChanged(mailbox, ModSeq(number)) if number else MailboxInvalidated(mailbox)
        case reader if reader >= 0:
            return MailboxChanged(mailbox, ModSeq(number), AccountId(reader))
        case _NoticeCode.EVENT_SCRIPT_CHANGED:
            return EventScriptChanged(mailbox)
        case _NoticeCode.SCRIPT_EVENT_QUEUED:
            return ScriptEventQueued(mailbox)
        case _NoticeCode.DESCRIPTIONS_CHANGED if number < 0:
            return SearchTextChanged(mailbox, uid=-number)
        case _:
            return DescriptionsChanged(mailbox)


def _decode_account_notice(account: AccountId, number: int, code: int | None) -> AccountFeedEvent:
    match code:
        case _NoticeCode.SIGN_INS_ENDED if number == _LEFT_CELL:
            return AccountLeftCell(account)
        case _NoticeCode.SIGN_INS_ENDED:
            return SignInsEnded(account, generation=number)
        case _NoticeCode.PASSWORD_REVOKED:
            return PasswordRevoked(account, credential=number)
        case _NoticeCode.BACKEND_CHANGED:
            return BackendChanged(account)
        case _NoticeCode.SWITCHES_CHANGED:
            return SwitchesChanged(account)
        case _:
            return AccountChanged(account)
