"""The states of an account, and the one table that says what each state allows.

The database stores a status and a kind for each account. The state follows from both:

    status      person      leaver      team
    active      active      active      team
    suspended   suspended   left        suspended
    deleted     deleted     deleted     deleted

An active leaver occurs only after an older program has activated the account. `docs/operate/accounts.md` shows
`STATE_RULES`.
"""

import shlex
from collections.abc import Callable
from typing import Final

import attrs

from sora.core.toolkit.fast_enum import FastEnum


class AccountKind(FastEnum):
    """The kind of an account's owner. It stays while the account is suspended or deleted."""

    PERSON = "person"
    LEAVER = "leaver"
    """A person who has left the organisation."""
    TEAM = "team"


class AccountState(FastEnum):
    """The state of an account, which decides about its sign-ins and its mail."""

    ACTIVE = "active"
    SUSPENDED = "suspended"
    LEFT = "left"
    TEAM = "team"
    DELETED = "deleted"

    @property
    def rules(self) -> StateRules:
        """The state's row of `STATE_RULES`."""
        return STATE_RULES[self]


@attrs.frozen(kw_only=True)
class StateRules:
    """One row of `STATE_RULES`."""

    description: str
    """Completes "the account …" in messages."""
    signs_in: bool = False
    """Whether any password, token, certificate or master opens the account. By JMAP, a master also opens a team."""
    takes_mail: bool = False
    """Whether mail to its addresses is accepted. An administrator can refuse that of a leaver."""
    runs_filters: bool = False
    """Whether its own filter script runs for that mail."""
    sends_mail: bool = False
    """Whether mail leaves in its name: by redirects, by forwards to other servers, or from those who may send as it."""
    sends_absence_reply: bool = False
    """Whether senders get the automatic reply that is set for the account."""
    gets_list_mail: bool = False
    """Whether it gets its copy as a member of a list."""
    is_list_reader: bool = False
    """Whether somebody reads that copy now. A list without such a member is reported."""
    follows_directory: bool = False
    """Whether the user directory changes the state. A suspended team does not follow it either."""


STATE_RULES: Final = {
    AccountState.ACTIVE: StateRules(
        description="is active",
        signs_in=True,
        takes_mail=True,
        runs_filters=True,
        sends_mail=True,
        sends_absence_reply=True,
        gets_list_mail=True,
        is_list_reader=True,
        follows_directory=True,
    ),
    AccountState.SUSPENDED: StateRules(
        description="is suspended", takes_mail=True, runs_filters=True, gets_list_mail=True, follows_directory=True
    ),
    AccountState.LEFT: StateRules(
        description="belongs to a person who has left",
        takes_mail=True,
        sends_absence_reply=True,
        follows_directory=True,
    ),
    AccountState.TEAM: StateRules(
        description="is a team mailbox",
        takes_mail=True,
        runs_filters=True,
        sends_mail=True,
        sends_absence_reply=True,
        gets_list_mail=True,
        is_list_reader=True,
    ),
    AccountState.DELETED: StateRules(description="is deleted"),
}
_STATES: Final = {
    (status, kind): AccountState(status) for status in ("active", "suspended", "deleted") for kind in AccountKind
} | {("active", AccountKind.TEAM): AccountState.TEAM, ("suspended", AccountKind.LEAVER): AccountState.LEFT}


def derive_state(status: str, kind: AccountKind) -> AccountState:
    """Return the state of an account with a stored status and a kind."""
    return _STATES[status, kind]


def describe_suspended_forward(email: str) -> str:
    """Return what to do about a suspended account whose mail should go outside."""
    command = f"sora-admin accounts update --email {shlex.quote(email)} --no-password --status active"
    return f"sora sends no mail of a suspended account outside; to forward it, and admit nobody, run `{command}`"


def list_stored_states(allows: Callable[[StateRules], bool]) -> list[str]:
    """Return status and kind, with a space between them, of the accounts whose rules allow something; for SQL."""
    return [f"{status} {kind.value}" for (status, kind), state in _STATES.items() if allows(state.rules)]
