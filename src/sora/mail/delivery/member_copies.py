"""Receives the copy of a list's message that another cell has queued for one member.

Such a copy has a field that names the member (`forwarding.py`). It is refused if somebody else has the member's address
by now, and it is not stored if the member has the message already.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import attrs

from sora.core.errors import (
    AccountMoved,
    Rejected,
    SoraError,
)
from sora.core.ids import AccountId
from sora.mail.append import Appender
from sora.mail.delivery.forwarding import ForwardingServices, read_member_field
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.mail.delivery.trace_header import write_trace_header
from sora.mail.filing_decision import (
    DeliveryEnvelope,
    DeliveryTarget,
    FilingDecision,
)
from sora.mail.filtering.script_facts import make_remembered_key
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.outbox import RememberedKey

_HAS_ANOTHER_COPY: Final = "the account has another copy"


@attrs.frozen
class MemberCopy:
    """A queued copy for a list member, after its header field was checked."""

    original_hash: bytes | None = None
    """The hash of the message that the list received."""
    non_member: AccountId | None = None
    """The recipient, if it has only taken over the member's address."""


@attrs.frozen
class MemberCopyChecker:
    """Recognizes queued copies, and decides whether they are stored."""

    _accounts: AccountStore
    _appender: Appender
    _forwarding: ForwardingServices | None
    _duplicate_window: float

    async def recognize_copy(self, targets: Sequence[DeliveryTarget], raw: bytes) -> MemberCopy | None:
        """Return None unless a list has queued the message for one of the recipients. Raises temporary errors."""
        field = read_member_field(raw)
        if field is None:
            return None
        # The relay may have replaced an alias, and the field remains in a message that the member passes on.
        (holder,) = await resolve_recipients(self._accounts, [field.address])
        if isinstance(holder, SoraError) and holder.temporary and not isinstance(holder, AccountMoved):
            # Without the check, the copy could reach the next holder of the address.
            raise holder
        if isinstance(holder, SoraError) or all(one.recipient.account != holder.recipient.account for one in targets):
            return None
        if any(one.recipient.forward and one.recipient.account != holder.recipient.account for one in targets):
            # A queued copy is for one member. This sender could hide a list's message from that member.
            return None
        if field.account not in (0, holder.recipient.account):
            return MemberCopy(non_member=holder.recipient.account)
        if self._duplicate_window > 0 and field.original_start is not None:
            return MemberCopy(original_hash=(await self._appender.describe_message(raw[field.original_start :])).hash)
        return None

    async def decide_about_copy(
        self,
        copy: MemberCopy,
        envelope: DeliveryEnvelope,
        target: DeliveryTarget,
        run_filters: Callable[[], Awaitable[FilingDecision]],
    ) -> FilingDecision:
        """Return the decision of `run_filters`, unless the recipient is no member or has the message already."""
        if target.recipient.account == copy.non_member:
            return FilingDecision(refusal=Rejected("the member of the list no longer has this address"))
        if copy.original_hash is None:
            return await run_filters()
        if await self._has_original(envelope, target, copy.original_hash):
            return FilingDecision(reasons=(_HAS_ANOTHER_COPY,))
        return await self._drop_repeated_copy(target.recipient.account, copy.original_hash, await run_filters())

    async def _has_original(self, envelope: DeliveryEnvelope, target: DeliveryTarget, hash: bytes) -> bool:
        """Return whether an account has got the message with a hash directly."""
        services, recipient = self._forwarding, target.recipient
        if services is None:
            return False
        names = (target, attrs.evolve(target, full_address=recipient.address))
        return await services.outbox.has_delivery(
            recipient.account,
            self._appender.find_dedup_scope(recipient.account, recipient.address),
            hash,
            lines=[write_trace_header(envelope, name, b"")[1] for name in names],
            seconds=self._duplicate_window,
        )

    async def _drop_repeated_copy(self, account: AccountId, hash: bytes, decision: FilingDecision) -> FilingDecision:
        """Store nothing if another queued copy of the message with a hash was filed in the same way.

        Other recipients of the message can forge such a copy, with fields that make filters discard or hide it.
        """
        if self._forwarding is None or not decision.copies:
            return decision
        places = (f"{filed.mailbox} {filed.flags} {filed.keywords}" for filed in decision.copies)
        key = make_remembered_key("member copy", hash.hex(), *places)
        if await self._forwarding.redirects.scripts.find_remembered_keys(account, [key]):
            return attrs.evolve(decision, copies=(), reasons=(*decision.reasons, _HAS_ANOTHER_COPY))
        remembered = RememberedKey(account, key, self._duplicate_window)
        return attrs.evolve(decision, keys_to_remember=(*decision.keys_to_remember, remembered))
