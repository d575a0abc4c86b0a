"""Makes the page on an account's access. `test_sign_in_endings.py` tries each cell of its second table."""

from enum import Enum
from typing import Final

import attrs
from docs.generator.markdown import make_table

from sora.core.accounts.access_kinds import AccessKind


class WayIn(Enum):
    """What a client has signed in with."""

    PASSWORD = "main password"  # noqa: S105  a heading
    SESSION = "its session"
    APP_PASSWORD = "app password"  # noqa: S105
    TOKEN = "bearer token"  # noqa: S105
    CERTIFICATE = "certificate"
    MASTER = "master"
    SHARE = "a colleague's share"


@attrs.frozen
class AccessEvent:
    """Something that happens to an account, and what becomes of each way in. The ways that it does not name go on."""

    title: str
    ends: tuple[WayIn, ...] = ()
    """Open connections lose the access, and new ones are refused."""
    closes: tuple[WayIn, ...] = ()
    """Open connections are closed, but new ones are accepted."""


_BY_MAIN_PASSWORD: Final = (WayIn.PASSWORD, WayIn.SESSION)
_OWN: Final = (*_BY_MAIN_PASSWORD, WayIn.APP_PASSWORD, WayIn.TOKEN, WayIn.CERTIFICATE, WayIn.MASTER)
_LASTING: Final = (WayIn.APP_PASSWORD, WayIn.CERTIFICATE, WayIn.MASTER)
_SIGNED_OUT: Final = (WayIn.SESSION, WayIn.TOKEN), (WayIn.PASSWORD, *_LASTING)

EVENTS: Final = {
    "new_password": AccessEvent("a new main password", (*_BY_MAIN_PASSWORD, WayIn.TOKEN), _LASTING),
    "revocation": AccessEvent("the app password is revoked", (WayIn.APP_PASSWORD,)),
    "expiry": AccessEvent(
        "the app password, token and certificate expire", (WayIn.APP_PASSWORD, WayIn.TOKEN, WayIn.CERTIFICATE)
    ),
    "suspension": AccessEvent("a suspension", _OWN),
    "securing": AccessEvent("`accounts secure`", _OWN),
    "leaving": AccessEvent("`accounts leave`", _OWN),
    "deletion": AccessEvent("a deletion", (*_OWN, WayIn.SHARE)),
    "kick": AccessEvent("`connections kick --user`", *_SIGNED_OUT),
    "sign_out_others": AccessEvent('"Sign out all others" in another session', *_SIGNED_OUT),
    "factor_reset": AccessEvent("`second-factor reset`", *_SIGNED_OUT),
    "provider_release": AccessEvent("`providers release`", *_SIGNED_OUT),
    "factor_required": AccessEvent("`second-factor require`, for an account without one", _BY_MAIN_PASSWORD),
    "passwords_off": AccessEvent("`providers main-passwords off`", _BY_MAIN_PASSWORD),
    "master_removal": AccessEvent("the master is removed", (WayIn.MASTER,)),
    "share_end": AccessEvent("the share ends", (WayIn.SHARE,)),
    "rename": AccessEvent("a rename within the domain"),
    "rename_from_master": AccessEvent("a rename into a domain that the master may not open", (WayIn.MASTER,)),
    "rename_to_factor": AccessEvent("a rename into a domain that requires a second factor", _BY_MAIN_PASSWORD),
    "throttling": AccessEvent("wrong passwords, until sign-ins are blocked"),
    "limit": AccessEvent("too many connections"),
}

_HEAD: Final = """# Access to an account

<!-- `make docs` writes this page from core/accounts/access_kinds.py and docs/generator/access.py. -->

## The list

`sora-admin accounts access`, the account's page and the webmail's settings show one list. Its entries have names and
addresses, but no personal text. [Secure a compromised account](../operate/stolen-password.md) uses it.
"""
_AFTER_KINDS: Final = """
* Only the provider sees masters, API keys, administrators, webhooks and client certificates. A domain's administrator
  sees no account of another domain that this one reaches. The owner sees neither a master's connections, nor their
  lists, nor automatic mail.
* A `credential` is an API key, a master, an administrator or a webhook that the account has made or last changed, also
  with a key of its own. For an administrator, the list also has those whose maker is unknown.
* The `share` of a team's member ends only with the membership, which is the entry `sender`.
* A script that is `OFF` does not run. Of the others, the list says whether they send, answer, reject, or can file into
  another account. An included script stops with the one that includes it.
* Ending a script deactivates it, and takes it off its folders. If the configuration runs it by its name, it is renamed.
* The list has the first 1,000 waiting messages. Stopped mail does not expire, and `relay retry --all` leaves it alone.
  Securing also stops the mail that a suspension has made fail.
* A list keeps its members and its forwarded mail.

## When sign-ins end

**ends**: open connections lose the access, and new ones are refused. **closes**: open connections are closed, but the
client can sign in again. An empty cell: nothing changes. A token that is issued after the event, or in
the same second, is a new way in.
"""
_END: Final = """
That takes a few seconds at most, on all nodes; a connection first finishes its running command. An outage of the
database ends nothing, and a node that has lost the database follows when that is back. Postfix keeps its own
open connections.

A new password in the [user directory](../operate/ldap.md#when-people-change) counts as soon as sora notices it.
The first second factor of an account acts as `second-factor reset`, except for the page that adds it, and the main
password then opens no mail client.

Push subscriptions end with their sign-in. Those of app passwords outlast a new main password and `providers release`.
"""


def make_access_page() -> str:
    """Return the page."""
    securing = {"ends": "ends it", "review": "names it", "stays": ""}
    kinds = [
        (
            f"`{kind.value}`",
            kind.rules.direction.value,
            securing[kind.rules.securing.value],
            kind.rules.ended_by or "`sora-admin accounts end-access`",
        )
        for kind in AccessKind
    ]
    events = [
        (event.title, *("ends" if way in event.ends else "closes" if way in event.closes else "" for way in WayIn))
        for event in EVENTS.values()
    ]
    first = make_table(("kind", "direction", "`accounts secure`", "one entry ends by"), kinds)
    second = make_table(("event", *(way.value for way in WayIn)), events)
    return "\n".join([_HEAD, *first, _AFTER_KINDS, *second, _END])


PAGES: Final = {"docs/reference/access.md": make_access_page}
"""The function that makes the text of each page."""
