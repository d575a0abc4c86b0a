"""The forward of a user's own account, for the user API and for JMAP."""

from collections.abc import Sequence
from datetime import UTC, datetime

import attrs

from sora.core.addressing.senders import is_inside
from sora.core.errors import NotPermitted
from sora.mail.delivery.forwards import ForwardEditor
from sora.self_service.caller import SignedInCaller
from sora.storage.interfaces.audit_trail import AuditEvent, RecordedOperation


@attrs.frozen
class OwnForward:
    """Where the account's mail is forwarded; nowhere if there are no targets."""

    targets: tuple[str, ...]
    keep_copy: bool
    permitted: str
    """Where the user may forward mail: `anywhere`, `domain` or `never`."""
    only_to_domains: tuple[str, ...] | None
    """The organisation's domains, if new targets, redirects and notifications must be in one of them."""


async def read_own_forward(user: SignedInCaller) -> OwnForward:
    """Return the user's forward."""
    rules = user.services.forward_rules
    stored, permitted = (
        await ForwardEditor(user.services.accounts, rules).read_forward(user.account),
        rules.user_forwards,
    )
    domains = await user.services.account_store.mail_rules.find_forward_limit(user.address)
    if stored is None:
        return OwnForward((), True, permitted, domains)
    return OwnForward(tuple(target.address for target in stored.targets), stored.keep_copy, permitted, domains)


def _refuse_new_outside_targets(present: OwnForward, targets: Sequence[str]) -> None:
    if present.only_to_domains is not None:
        for target in sorted({*targets} - {*present.targets}):
            if not is_inside(target, present.only_to_domains):
                raise NotPermitted(f"your organisation forbids forwards to outside addresses, such as {target}")


async def store_own_forward(user: SignedInCaller, targets: Sequence[str], *, keep_copy: bool) -> OwnForward:
    """Set the user's forward, or remove it. Raises `Impossible`, `LimitReached` and `NotPermitted`."""
    if user.holder.credential is not None and not user.holder.is_owner:
        # The forward would outlast the app password, and those of a list are given to its readers.
        raise NotPermitted("sign in with the account's main password to change the forward")
    _refuse_new_outside_targets(await read_own_forward(user), targets)
    rules = user.services.forward_rules
    organisation = await user.services.domains.find_organisation(user.address)

    def is_in_organisation(address: str) -> bool:
        return organisation is None or address.rpartition("@")[2] in organisation.all_domains

    def may_see(address: str) -> bool:
        # Without a relay, only the addresses of this server can be targets.
        if organisation is None or not rules.has_relay or address.lower() == user.address:
            return True
        return not organisation.strangers and is_in_organisation(address)

    editor = ForwardEditor(
        user.services.accounts, rules, may_see=may_see, may_follow=lambda one: may_see(one) and is_in_organisation(one)
    )
    await editor.set_own_forward(user.address, user.account, targets, keep_copy=keep_copy)
    forward = await read_own_forward(user)
    # A forward is what somebody sets who has stolen a password.
    user.services.audit_trail.record_event(
        AuditEvent(
            at=datetime.fromtimestamp(user.services.now(), UTC),
            action="set own forward",
            who=user.address,
            protocol="http",
            peer=user.peer,
            account=user.account,
            detail=", ".join(forward.targets),
            operations=[RecordedOperation("set_forward", {"targets": forward.targets})],
        )
    )
    return forward
