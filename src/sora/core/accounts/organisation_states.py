"""The states of an organisation, and the one table that says what each allows. Only the provider sets the state.

The state stands beside those of the accounts and changes none of them. An account may do what both allow.
"""

from collections.abc import Callable
from typing import Final

import attrs

from sora.core.toolkit.fast_enum import FastEnum


class OrganisationState(FastEnum):
    """The state of an organisation."""

    PREPARED = "prepared"
    ACTIVE = "active"
    LOCKED = "locked"
    ENDED = "ended"

    @property
    def rules(self) -> OrganisationRules:
        """The state's row of `ORGANISATION_RULES`."""
        return ORGANISATION_RULES[self]


@attrs.frozen(kw_only=True)
class OrganisationRules:
    """One row of `ORGANISATION_RULES`."""

    signs_in: bool = False
    """Whether its people sign in, and its API keys and administrators work."""
    takes_mail: bool = False
    """Whether mail that is delivered to its addresses is accepted."""
    is_served: bool = False
    """Whether Postfix and the forwards of others deliver its mail here. Otherwise they follow its MX record."""
    sends_mail: bool = False
    """Whether any mail leaves the organisation, including forwards and automatic replies."""


ORGANISATION_RULES: Final = {
    OrganisationState.PREPARED: OrganisationRules(signs_in=True, takes_mail=True),
    OrganisationState.ACTIVE: OrganisationRules(signs_in=True, takes_mail=True, is_served=True, sends_mail=True),
    OrganisationState.LOCKED: OrganisationRules(takes_mail=True, is_served=True),
    OrganisationState.ENDED: OrganisationRules(),
}


def format_states(allows: Callable[[OrganisationRules], bool]) -> str:
    """Return the states whose rules allow something, as a list for SQL's IN."""
    names = [f"'{state.value}'" for state, rules in ORGANISATION_RULES.items() if allows(rules)]
    return f"({', '.join(names)})"


def describe_lock(subject: str, contact: str) -> str:
    """Return the sentence that tells people whom to ask about a lock. `contact` may be empty."""
    return f"{subject} is locked: ask {contact or 'the operator of this mail service'}"


def describe_owner_choice(domain: str) -> str:
    """Return the sentence that tells the provider how to decide who owns a domain without accounts."""
    return (
        f"For a new owner, run `sora-admin accounts purge-domain --domain {domain}`; "
        f"otherwise `sora-admin organisations set {domain} --same-owner`"
    )
