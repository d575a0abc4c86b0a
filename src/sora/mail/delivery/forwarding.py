"""Forwards one message to the targets of its recipients' forwards.

Accounts of this database get their copies at once. All other copies go into the outgoing queue, as do those that an
account cannot take now, so that the sender gets one answer and no member waits for another. A message that cannot be
forwarded stays in the forwarding account.

A queued copy for a member returns through the relay as another message. The field X-Sora-Member says which account it
is for, and where the original message begins.
"""

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import attrs
from twisted.logger import Logger

from sora.core.address import DETAIL_SEPARATOR, parse_recipient
from sora.core.errors import AccountMoved, Rejected, SoraError
from sora.core.ids import AccountId
from sora.mail.append import DeliveryBodies
from sora.mail.delivery.forwards import TARGETS_AT_ONCE, ForwardRules, find_holders
from sora.mail.filing_decision import (
    ArrivalInfo,
    DeliveryOutcome,
    DeliveryTarget,
    FilingDecision,
    MessageToSend,
)
from sora.mail.filtering.redirects import RedirectRules
from sora.mail.filtering.script_facts import is_marked_as_spam, make_remembered_key
from sora.mail.filtering.script_outcome import HEADER_READ_MAX
from sora.sieve.actions import RedirectAction
from sora.sieve.message import ScriptMessage
from sora.storage.interfaces.accounts import AccountStatus, AccountStore, RecipientRow
from sora.storage.interfaces.forwards import ForwardTarget
from sora.storage.interfaces.outbox import DatabaseOutbox, RememberedKey

RETRY_PERIOD: Final = 7 * 86_400.0
"""Seconds for which a sender may retry a message. RFC 5321 4.5.4.1 suggests four to five days."""
MEMBER_FIELD: Final = b"X-Sora-Member: "
_MEMBER_LINE: Final = re.compile(rb"^%b([0-9]{1,19}) ([^\r\n]{1,900})\r\n" % MEMBER_FIELD, re.MULTILINE)
_FIELDS_BEFORE_MEMBER: Final = re.compile(rb"X-Sora-Loop: [0-9]+\r\n(?:Delivered-To: [^\r\n]*\r\n)?")
_TRACE_FIELDS: Final = re.compile(
    rb"(?:(?:received|received-spf|return-path|delivered-to|authentication-results|dkim-signature|(?:arc|x)-[a-z0-9-]+)"
    rb":[^\r\n]*\r\n(?:[ \t][^\r\n]*\r\n)*)+",
    re.IGNORECASE,
)
"""The fields that servers add. They do not change how a message is shown."""
_TRACE_SIZE_MAX: Final = 8_192
"""Octets of such fields. More could push the message's own fields beyond the part of the header that is read."""


@attrs.frozen
class MemberField:
    """The content of the header field that names the member of a queued copy. Any sender can forge it."""

    address: str
    account: int
    """The account that had the address when it became a member; 0 if any will do."""
    original_start: int | None
    """The offset of the message as the first forward received it; None if more than trace fields come before it."""


def read_member_field(raw: bytes) -> MemberField | None:
    """Return what the latest forward has written into a message, or None."""
    header = raw[:HEADER_READ_MAX].partition(b"\r\n\r\n")[0] + b"\r\n"
    lines = list(_MEMBER_LINE.finditer(header))
    if not lines:
        return None
    first, end = lines[0], lines[-1].end()
    # Only the start of a line counts, because trace fields quote addresses that the sender has chosen.
    latest_redirect = (b"\r\n" + header).find(b"\r\nX-Sora-Loop: ", 0, first.start())
    if latest_redirect >= 0 and not _FIELDS_BEFORE_MEMBER.fullmatch(header, latest_redirect, first.start()):
        # The field was in the message before that redirect.
        return None
    is_unchanged = end <= _TRACE_SIZE_MAX and _TRACE_FIELDS.fullmatch(header, 0, end)
    return MemberField(first[2].decode("utf-8", "replace"), int(first[1]), end if is_unchanged else None)


@attrs.frozen
class ForwardingServices:
    """The stores and rules that all forwarded messages share."""

    accounts: AccountStore
    outbox: DatabaseOutbox
    redirects: RedirectRules
    rules: ForwardRules = attrs.Factory(ForwardRules)


@attrs.define
class _ForwardResult:
    """The outcome of the copies for the targets of one forward."""

    to_queue: list[ForwardTarget] = attrs.Factory(list)
    """Outside addresses have no account, and those that a catch-all of another cell receives have 0."""
    is_taken: bool = False
    """Whether any target has the message."""
    obstacle: str | None = None
    """Why a target does not get the message."""
    failure: SoraError | None = None
    """The error of a member whose copy cannot be queued."""


class MessageForwarding:
    """The forwarding of one message. Each account and each outside address gets it once."""

    log = Logger()

    def __init__(
        self,
        services: ForwardingServices,
        recipients: Sequence[DeliveryTarget],
        bodies: DeliveryBodies,
        *,
        store: Callable[[Sequence[DeliveryTarget]], Awaitable[list[DeliveryOutcome]]],
        queue: Callable[[DeliveryTarget, FilingDecision], Awaitable[DeliveryOutcome]],
    ) -> None:
        """`recipients` are those of the envelope. `store` filters and stores copies, `queue` carries out a decision."""
        self._services = services
        self._recipients = recipients
        self._original = bodies.original
        self._store = store
        self._queue = queue
        self._message = ScriptMessage(self._original.raw[:HEADER_READ_MAX])
        self._direct = {target.recipient.account for target in recipients}
        self._outcomes: dict[AccountId, DeliveryOutcome] = {}
        self._path: list[AccountId] = []
        """The accounts whose forwards are being followed."""
        self._queued: set[ForwardTarget] = set()
        self._forwarded: set[AccountId] = set()
        """The accounts whose targets have got the message."""
        self.members: list[tuple[DeliveryTarget, DeliveryOutcome]] = []
        """The deliveries to accounts that the envelope does not name."""

    async def deliver_to_recipients(self) -> list[DeliveryOutcome]:
        """Deliver to the recipients of the envelope, and return their outcomes in order."""
        plain = [target for target in self._recipients if target.recipient.forward is None]
        outcomes = dict(zip((target.full_address for target in plain), await self._store(plain), strict=True))
        self._outcomes |= {target.recipient.account: outcomes[target.full_address] for target in plain}
        await self._deliver_once([target for target in self._recipients if target.recipient.forward is not None])
        return [outcomes.get(one.full_address) or self._outcomes[one.recipient.account] for one in self._recipients]

    async def _deliver_once(self, targets: Sequence[DeliveryTarget]) -> None:
        """Deliver to those accounts that have no outcome yet."""
        new = {one.recipient.account: one for one in targets if one.recipient.account not in self._outcomes}
        plain = [target for target in new.values() if target.recipient.forward is None]
        for target, outcome in zip(plain, await self._store(plain), strict=True):
            self._record_outcome(target, outcome)
        for account, target in new.items():
            if account not in self._outcomes:
                (outcome,) = await self._store([target])
                self._record_outcome(target, outcome)
                if isinstance(outcome, SoraError) and account in self._forwarded:
                    await self._services.outbox.insert_and_queue([], [], [self._make_retry_key(account)])

    def _record_outcome(self, target: DeliveryTarget, outcome: DeliveryOutcome) -> None:
        self._outcomes[target.recipient.account] = outcome
        if target.recipient.account not in self._direct:
            self.members.append((target, outcome))

    def _make_retry_key(self, account: AccountId) -> RememberedKey:
        """Return the key which says that only the account's own copy is still missing."""
        return RememberedKey(account, make_remembered_key("forwarded", self._original.hash.hex()), RETRY_PERIOD)

    async def forward_message(
        self, target: DeliveryTarget, arrival: ArrivalInfo, decision: FilingDecision
    ) -> FilingDecision:
        """Forward what an account's filters would store, and return the decision for the account itself.

        Raises the errors that the sender must retry.
        """
        owner, forward = target.recipient, target.recipient.forward
        if forward is None or not decision.copies:
            return decision
        retry_key = self._make_retry_key(owner.account).key
        if await self._services.redirects.scripts.find_remembered_keys(owner.account, [retry_key]):
            return decision
        result = _ForwardResult(obstacle=self._find_obstacle(owner, decision))
        if result.obstacle is None:
            self._path.append(owner.account)
            try:
                for start in range(0, len(forward.targets), TARGETS_AT_ONCE):
                    await self._serve_targets(owner, forward.targets[start : start + TARGETS_AT_ONCE], result)
            finally:
                self._path.pop()
            await self._queue_copies(target, arrival, result.to_queue)
            if result.failure is not None:
                raise result.failure
            self._forwarded.add(owner.account)
        if result.obstacle is None and result.is_taken:
            copies = decision.copies if forward.keep_copy else ()
            return attrs.evolve(decision, copies=copies, reasons=(*decision.reasons, "forwarded"))
        why = result.obstacle or "no target takes it"
        if not (decision.is_spam or is_marked_as_spam(self._message)):
            self.log.warn(
                "a message for {address} is kept, and not forwarded to all targets: {why}",
                event="not-forwarded",
                address=owner.address,
                why=why,
            )
        return attrs.evolve(decision, reasons=(*decision.reasons, f"not forwarded to all targets: {why}"))

    def _find_obstacle(self, owner: RecipientRow, decision: FilingDecision) -> str | None:
        """Return why no target may get the message, or None."""
        if len(self._path) >= self._services.rules.max_forward_depth:
            return "it has passed max_forward_depth forwards"
        if decision.is_spam and not is_marked_as_spam(self._message):
            # The filters of members would not recognise it.
            return "it is spam"
        return self._services.redirects.find_loop_reason(self._message, owner.address)

    def _find_queue_obstacle(self, owner: RecipientRow) -> str | None:
        """Return why no copy may go into the outgoing queue, or None."""
        if is_marked_as_spam(self._message):
            return "it is spam"
        if not self._services.rules.has_relay:
            return "no relay is configured"
        return None if owner.status is AccountStatus.ACTIVE else "the account is not active"

    async def _serve_targets(
        self, owner: RecipientRow, targets: Sequence[ForwardTarget], result: _ForwardResult
    ) -> None:
        members: list[DeliveryTarget] = []
        remote: list[ForwardTarget] = []
        holders = await find_holders(self._services.accounts, [target.address for target in targets])
        for target, holder in zip(targets, holders, strict=True):
            if isinstance(holder, AccountMoved):
                remote.append(ForwardTarget(target.address, target.account or AccountId(0)))
            elif holder is None and target.account is None:
                remote.append(target)
            elif holder is None or target.account not in (None, holder.account):
                # The member was deleted, and its address may belong to somebody else now.
                continue
            elif holder.account in self._path:
                result.obstacle = "its forward is a loop"
            else:
                members.append(_make_member_target(target.address, holder))
        await self._deliver_once(members)
        obstacle = self._find_queue_obstacle(owner)
        for member in members:
            outcome = self._outcomes[member.recipient.account]
            if not isinstance(outcome, SoraError) or member.recipient.account in self._direct:
                # The sender hears about the failure of its own recipient, and retries.
                result.is_taken = True
            elif isinstance(outcome, Rejected):
                continue
            elif obstacle is None or is_marked_as_spam(self._message):
                remote.append(ForwardTarget(member.full_address, member.recipient.account))
            else:
                result.failure = outcome
        if remote and obstacle is not None:
            result.obstacle = obstacle
        elif remote:
            result.to_queue += remote
            result.is_taken = True

    async def _queue_copies(
        self, target: DeliveryTarget, arrival: ArrivalInfo, remote: Sequence[ForwardTarget]
    ) -> None:
        """Queue copies. The gate lets them wait while the account is at its sending limit."""
        by_key = {ForwardTarget(one.address.lower(), one.account): one.address for one in remote}
        new = {key: address for key, address in by_key.items() if key not in self._queued}
        if not new:
            return
        served = {member.full_address: member.recipient for member, _ in self.members}
        sending = []
        for key, address in new.items():
            mail = self._services.redirects.make_redirect(
                RedirectAction(script="(forward)", address=address),
                self._message,
                account=target.recipient.account,
                sender=arrival.sender,
                recipient=target.recipient.address,
                received=arrival.received_fields,
            )
            if address in served and served[address].account in self._forwarded:
                # Only the member's own copy is missing. This field keeps it from forwarding the message again.
                mail.head += b"Delivered-To: %b\r\n" % served[address].address.encode()
            if key.account is not None:
                mail.head += b"%b%d %b\r\n" % (MEMBER_FIELD, key.account, address.encode())
            sending.append(MessageToSend(mail, includes_message=True))
        outcome = await self._queue(target, FilingDecision(messages_to_send=tuple(sending)))
        if isinstance(outcome, SoraError):
            raise outcome
        self._queued.update(new)


def _make_member_target(address: str, member: RecipientRow) -> DeliveryTarget:
    """Address a member by its primary address, so that a copy that is sent there directly counts as a duplicate."""
    detail = parse_recipient(address).detail
    local, _, domain = member.address.rpartition("@")
    primary = member.address if detail is None else f"{local}{DETAIL_SEPARATOR}{detail}@{domain}"
    return DeliveryTarget(address, parse_recipient(primary).full_address, detail, member)
