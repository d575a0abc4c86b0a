"""Redirects of filter scripts: their trace fields, envelope sender, loop detection and rate limit."""

import random
import re
from collections.abc import Collection
from functools import cache
from typing import Final

from sora.core.addressing.address import CATCH_ALL, parse_recipient
from sora.core.addressing.senders import is_inside
from sora.core.ids import AccountId
from sora.core.toolkit.value import value
from sora.mail.filtering.automatic_messages import normalize_address
from sora.mail.filtering.script_facts import make_remembered_key
from sora.mail.passed_on import SUPPLIED_MARK
from sora.sieve.actions import RedirectAction
from sora.sieve.message import ScriptMessage, read_field_name
from sora.storage.interfaces.mail_rules import MailRuleStore
from sora.storage.interfaces.outbox import DsnOptions, NewOutgoing, OutgoingReason, RememberedKey
from sora.storage.interfaces.scripts import ScriptStore

HOPS_FIELD: Final = "x-sora-loop"
"""Counts how often a message was redirected. Each redirect also adds a Delivered-To field."""
MAX_REDIRECT_HOPS: Final = 5
"""How often a message may be redirected (setting `sieve.max_redirect_hops`)."""
REDIRECT_RATE_LIMIT: Final = 1_000
"""Messages that an account may redirect in an hour (setting `sieve.redirect_rate_limit`)."""
HOUR: Final = 3600.0
# The trace stores this reason, and `admin_page/trace.js` recognises it, so its words must not change.
FORBIDDEN_REASON: Final = "the domain forbids forwards outside the organisation"
_SPARE_SLOTS: Final = 8
"""Random slots that `claim_rate_slots` checks beyond the needed ones, before it checks all."""
_NUMBER: Final = re.compile(r"\d{1,4}")


@value
class RedirectRules:
    """The limits for redirects of all accounts."""

    scripts: ScriptStore
    max_redirect_hops: int = MAX_REDIRECT_HOPS
    redirect_rate_limit: int = REDIRECT_RATE_LIMIT

    def find_loop_reason(self, message: ScriptMessage, recipient: str) -> str | None:
        """Return why a message must not be redirected again, or None if it may be."""
        if has_returned(message, recipient):
            return "the message has already been redirected from this address"
        hops = _count_hops(message)
        return f"the message has already been redirected {hops} times" if hops >= self.max_redirect_hops else None

    async def claim_rate_slots(self, account: AccountId, count: int) -> tuple[RememberedKey, ...] | None:
        """Return the keys that count `count` redirects of an account; None if it has reached the hourly limit.

        An account has `redirect_rate_limit` slots, and each redirect occupies one for an hour. Some random slots nearly
        always include free ones; only an account near its limit needs a check of all slots.
        """
        few = random.sample(range(self.redirect_rate_limit), min(count + _SPARE_SLOTS, self.redirect_rate_limit))
        for slots in (few, range(self.redirect_rate_limit)):
            keys = [_make_slot_key(slot) for slot in slots]
            used_keys = await self.scripts.find_remembered_keys(account, keys)
            free = [key for key in keys if key not in used_keys][:count]
            if len(free) == count:
                return tuple(RememberedKey(account, key, HOUR) for key in free)
            if len(few) == self.redirect_rate_limit:
                break
        return None

    def make_redirect(
        self,
        action: RedirectAction,
        message: ScriptMessage,
        *,
        account: AccountId,
        sender: str,
        recipient: str,
        trace: bytes,
        written: str,
        is_supplied: bool,
    ) -> NewOutgoing:
        """Return the message to send; it gets the Received fields of `trace`, the trace header of this delivery.

        `recipient` is the account's primary address, and `written` the address that the message came for.
        `is_supplied`: whether the gate must check its author (`passed_on.py`).
        """
        shown, hops = recipient, str(_count_hops(message) + 1)
        if recipient.startswith(f"{CATCH_ALL}@"):
            # Nobody writes to that address. The mark recognises a loop in its place.
            shown, hops = parse_recipient(written).full_address, f"{hops} {_make_catch_all_mark(recipient)}"
        fields = ScriptMessage(trace).split_header()
        received = b"".join(field for field in fields if read_field_name(field) == b"received")
        head = b"%bDelivered-To: %b\r\nX-Sora-Loop: %b\r\n" % (received, shown.encode(), hops.encode())
        by = None if action.by_time is None else f"{action.by_time};{action.by_mode}{'T' if action.by_trace else ''}"
        # If the script asks for reports, they go to its owner (RFC 6009 6.1 and 7.1).
        wants_reports = action.notify is not None or action.ret is not None or by is not None
        return NewOutgoing(
            account=account,
            reason=OutgoingReason.REDIRECT,
            sender=recipient if sender and wants_reports else sender,
            recipient=action.address,
            head=SUPPLIED_MARK + head if is_supplied else head,
            dsn_options=DsnOptions(notify=action.notify, ret=action.ret, by=by),
        )


async def select_forbidden(rules: MailRuleStore, owner: AccountId, addresses: Collection[str]) -> list[str]:
    """Return those of some addresses to which the scripts of an account must not send."""
    domains = await rules.find_account_limit(owner) if addresses else None
    return [] if domains is None else [address for address in addresses if not is_inside(address, domains)]


@cache
def _make_slot_key(slot: int) -> bytes:
    return make_remembered_key("redirect rate", str(slot))


def _make_catch_all_mark(address: str) -> str:
    return f"({make_remembered_key('catch-all', address)[:8].hex()})"


def has_returned(message: ScriptMessage, recipient: str) -> bool:
    """Tell whether a message has already been redirected from the address at which it arrives."""
    # `replace_author` renames all but the newest Delivered-To.
    earlier_recipients = (
        text for name in ("delivered-to", "x-original-delivered-to") for text in message.get_texts(name)
    )
    return _count_hops(message) > 0 and (
        any(normalize_address(value) == recipient for value in earlier_recipients)
        or any(_make_catch_all_mark(recipient) in value for value in message.get_texts(HOPS_FIELD))
    )


def _count_hops(message: ScriptMessage) -> int:
    matches = [_NUMBER.match(value) for value in message.get_texts(HOPS_FIELD)]
    return max((int(match[0]) for match in matches if match is not None), default=0)
