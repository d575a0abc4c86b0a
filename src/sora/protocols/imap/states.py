"""The states of a session, and the capabilities in each (RFC 3501 3, 6.1.1)."""

from functools import cache
from typing import Final

from sora.core.toolkit.fast_enum import FastEnum


class ImapState(FastEnum):
    """The states of a session."""

    NOT_AUTHENTICATED = "not authenticated"
    AUTHENTICATED = "authenticated"
    SELECTED = "selected"
    LOGOUT = "logout"


ANY_STATE: Final = frozenset((ImapState.NOT_AUTHENTICATED, ImapState.AUTHENTICATED, ImapState.SELECTED))
NOT_SIGNED_IN: Final = frozenset((ImapState.NOT_AUTHENTICATED,))
SIGNED_IN: Final = frozenset((ImapState.AUTHENTICATED, ImapState.SELECTED))
MAILBOX_SELECTED: Final = frozenset((ImapState.SELECTED,))


_COMMON_CAPABILITIES: Final = (b"IMAP4rev1", b"IMAP4rev2", b"LITERAL+", b"ID", b"ENABLE", b"IDLE", b"LANGUAGE")
"""The capabilities in every state."""
_SIGN_IN_CAPABILITIES: Final = (*_COMMON_CAPABILITIES, b"SASL-IR")

MECHANISMS: Final = ("PLAIN", "LOGIN", "OAUTHBEARER", "XOAUTH2", "SCRAM-SHA-256")
"""All SASL mechanisms that may be advertised."""
CAPABILITIES_BEFORE_LOGIN: Final = (
    *_SIGN_IN_CAPABILITIES,
    b"STARTTLS",
    b"LOGINDISABLED",
    *(b"AUTH=%b" % one.encode() for one in MECHANISMS),
)
"""All capabilities that may be advertised before login."""
CAPABILITIES_AFTER_LOGIN: Final = (
    *_COMMON_CAPABILITIES,
    b"NAMESPACE",
    b"CHILDREN",
    b"UNSELECT",
    b"UIDPLUS",
    b"MOVE",
    b"CONDSTORE",
    b"QRESYNC",
    b"UIDONLY",
    b"SPECIAL-USE",
    b"CREATE-SPECIAL-USE",
    b"BINARY",
    b"APPENDLIMIT",
    b"CATENATE",
    b"LIST-EXTENDED",
    b"LIST-STATUS",
    b"MULTIAPPEND",
    b"OBJECTID",
    b"PARTIAL",
    b"PREVIEW",
    b"REPLACE",
    b"SAVEDATE",
    b"STATUS=SIZE",
    b"COMPRESS=DEFLATE",
    b"UNAUTHENTICATE",
    b"I18NLEVEL=1",
    b"INPROGRESS",
    b"UTF8=ACCEPT",
    b"NOTIFY",
    b"XLIST",
    b"CONTEXT=SEARCH",
    b"CONTEXT=SORT",
    b"ESEARCH",
    b"ESORT",
    b"FILTERS",
    b"MULTISEARCH",
    b"SEARCH=FUZZY",
    b"SEARCHRES",
    b"SORT",
    b"SORT=DISPLAY",
    b"THREAD=ORDEREDSUBJECT",
    b"THREAD=REFERENCES",
    b"THREAD=REFS",
    b"WITHIN",
    b"QUOTA",
    b"QUOTA=RES-STORAGE",
    b"QUOTA=RES-MESSAGE",
    b"QUOTA=RES-MAILBOX",
    b"QUOTASET",
    b"ACL",
    b"RIGHTS=kxte",
    b"LIST-MYRIGHTS",
    b"METADATA",
    b"METADATA-SERVER",
    b"LIST-METADATA",
    b"UIDBATCHES",
    b"IMAPSIEVE",
)
"""The capabilities after login, in an order that stays the same; those of further commands follow."""

ENABLEABLE: Final = frozenset(("CONDSTORE", "QRESYNC", "UIDONLY", "IMAP4REV2", "UTF8=ACCEPT"))
"""The extensions that ENABLE can enable (RFC 5161 3.1), in upper case; other names are ignored."""

ON_REQUEST: Final = frozenset((b"UIDONLY",))
"""Capabilities that are advertised only if the operator enables them, in upper case.

Outlook with Microsoft 365 enables UIDONLY if it is advertised, and then fails because it fetches by sequence number.
"""


@cache
def list_before_login(mechanisms: tuple[str, ...], *, starttls: bool = False) -> tuple[bytes, ...]:
    """Return the capabilities before login: SASL mechanisms, and STARTTLS if it is available.

    Without mechanisms, this connection is not private enough for passwords, and has LOGINDISABLED (RFC 3501 6.2.3).
    """
    auth_names = tuple(b"AUTH=%b" % mechanism.encode() for mechanism in mechanisms) or (b"LOGINDISABLED",)
    return (*_SIGN_IN_CAPABILITIES, b"STARTTLS", *auth_names) if starttls else (*_SIGN_IN_CAPABILITIES, *auth_names)


@cache
def is_offered(name: bytes, capabilities: bytes) -> bool:
    """Tell whether a capability, in upper case, is in a list from `format_capabilities`."""
    return name in capabilities.upper().split()


@cache
def format_capabilities(
    names: tuple[bytes, ...],
    *,
    hidden: frozenset[bytes] = frozenset(),
    append_max: int | None = None,
    sieve_server: bytes = b"",
) -> bytes:
    """Return a list of capabilities without the `hidden` ones, which are in upper case.

    LITERAL- replaces a hidden LITERAL+ (RFC 7888 5). `append_max` is the value of APPENDLIMIT (RFC 7889 2), and
    `sieve_server` the URL of ManageSieve in IMAPSIEVE (RFC 6785 2.1).
    """
    advertised = [b"LITERAL-" if name == b"LITERAL+" and b"LITERAL+" in hidden else name for name in names]
    advertised = [name for name in advertised if name.upper() not in hidden]
    if append_max is not None:
        advertised = [b"APPENDLIMIT=%d" % append_max if name == b"APPENDLIMIT" else name for name in advertised]
    if b"IMAPSIEVE" in advertised:
        at = advertised.index(b"IMAPSIEVE")
        advertised[at : at + 1] = [b"IMAPSIEVE=" + sieve_server] if sieve_server else []
    return b" ".join(advertised)
