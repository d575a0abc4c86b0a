"""The table from errors to NO and BAD with their response codes (RFC 5530, RFC 3501 7.1).

An error without an entry uses that of its nearest base class. Other exceptions than `SoraError` are bugs, and answered
NO [SERVERBUG].
"""

from typing import Final

from sora.core import errors, limits
from sora.protocols.imap import framer, responses
from sora.protocols.imap.search_keys import KNOWN_CHARSETS
from sora.protocols.imap.tokens import ImapSyntaxError

_ERROR_CODES: Final[dict[type[BaseException], tuple[bytes, bytes]]] = {
    ImapSyntaxError: (b"BAD", b""),
    errors.DatabaseUnavailable: (b"NO", b"UNAVAILABLE"),
    errors.DatabaseEmpty: (b"NO", b"UNAVAILABLE"),
    errors.CommitUnknown: (b"NO", b"UNAVAILABLE"),
    errors.BodyUnavailable: (b"NO", b"UNAVAILABLE"),
    errors.BodyMissing: (b"NO", b"UNAVAILABLE"),
    errors.StorageFull: (b"NO", b"UNAVAILABLE"),
    errors.Busy: (b"NO", b"INUSE"),
    errors.ObjectStoreUnavailable: (b"NO", b"UNAVAILABLE"),
    errors.StoreInterrupted: (b"NO", b"UNAVAILABLE"),
    errors.StoreStaysAway: (b"NO", b"UNAVAILABLE"),
    errors.IssuerUnavailable: (b"NO", b"UNAVAILABLE"),
    errors.DirectoryUnavailable: (b"NO", b"UNAVAILABLE"),
    errors.AddressPassesOn: (b"NO", b"UNAVAILABLE"),
    errors.ObjectsRemain: (b"NO", b"UNAVAILABLE"),
    errors.AccountMoved: (b"NO", b"UNAVAILABLE"),
    errors.Temporary: (b"NO", b"UNAVAILABLE"),
    errors.Corrupt: (b"NO", b"CORRUPTION"),
    errors.SignInBarred: (b"NO", b"AUTHENTICATIONFAILED"),
    errors.AccountLocked: (b"NO", b"AUTHENTICATIONFAILED"),
    errors.ProtocolOff: (b"NO", b"CONTACTADMIN"),
    errors.AuthenticationFailed: (b"NO", b"AUTHENTICATIONFAILED"),
    errors.AuthorizationFailed: (b"NO", b"AUTHORIZATIONFAILED"),
    errors.TooManyConnections: (b"NO", b"LIMIT"),
    errors.InUse: (b"NO", b"INUSE"),
    errors.PrivacyRequired: (b"NO", b"PRIVACYREQUIRED"),
    errors.NoSuchAccount: (b"NO", b"NONEXISTENT"),
    errors.AccountElsewhere: (b"NO", b"NONEXISTENT"),
    errors.ListWithoutMembers: (b"NO", b"CANNOT"),
    errors.AddressInherited: (b"NO", b"CANNOT"),
    errors.NewDomain: (b"NO", b"CANNOT"),
    errors.AccountExists: (b"NO", b"ALREADYEXISTS"),
    errors.AddressInvalid: (b"NO", b"CANNOT"),
    errors.NoSuchMailbox: (b"NO", b"NONEXISTENT"),
    errors.MailboxExists: (b"NO", b"ALREADYEXISTS"),
    errors.MailboxNameInvalid: (b"NO", b"CANNOT"),
    errors.MailboxHasChildren: (b"NO", b"CANNOT"),
    errors.Impossible: (b"NO", b"CANNOT"),
    errors.NoSuchMessage: (b"NO", b"NONEXISTENT"),
    errors.SpecialUseTaken: (b"NO", b"USEATTR"),
    errors.NotPermitted: (b"NO", b"NOPERM"),
    errors.ReadOnly: (b"NO", b"CANNOT"),
    errors.NoSuchScript: (b"NO", b"NONEXISTENT"),
    errors.ScriptExists: (b"NO", b"ALREADYEXISTS"),
    errors.ScriptActive: (b"NO", b"CANNOT"),
    errors.Rejected: (b"NO", b"CANNOT"),
    errors.UidsExhausted: (b"NO", b"ALERT"),
    errors.MessageTooLarge: (b"NO", b"TOOBIG"),
    errors.OverQuota: (b"NO", b"OVERQUOTA"),
    errors.OverQuotaForGood: (b"NO", b"OVERQUOTA"),
    errors.LimitReached: (b"NO", b"LIMIT"),
    errors.TooCostly: (b"NO", b"LIMIT"),
    errors.TooManyAnnotations: (b"NO", b"METADATA TOOMANY"),
    errors.CharsetUnknown: (b"NO", responses.badcharset_code(KNOWN_CHARSETS)),
    errors.ConfigurationInvalid: (b"NO", b"SERVERBUG"),
    errors.NothingKept: (b"NO", b"SERVERBUG"),
    errors.SoraError: (b"NO", b"CANNOT"),
}
_LIMIT_REASONS: Final = frozenset(("CROWDED", "CROWDED_ADDRESS", "GUESSING"))
"""Names of `net.connection_limits.CloseReason`."""
_BUG: Final = (b"NO", b"SERVERBUG")


def find_condition_and_code(error: BaseException, *, stores_messages: bool = False) -> tuple[bytes, bytes]:
    """Return NO or BAD, and the response code, which may be empty.

    A command that `stores_messages` gets TRYCREATE for a missing mailbox (RFC 3501 6.3.11, 6.4.7, RFC 6851 3).
    """
    if stores_messages and isinstance(error, errors.NoSuchMailbox):
        return b"NO", b"TRYCREATE"
    for ancestor in type(error).__mro__:
        if ancestor in _ERROR_CODES:
            return _ERROR_CODES[ancestor]
    return _BUG


def format_close_reason(name: str, text: str) -> bytes:
    """Return BYE with the reason why the connection ends."""
    return responses.bye(text, code=b"LIMIT" if name in _LIMIT_REASONS else b"")


def find_refusal_status(event: framer.ImapCommandRefused, *, stores_messages: bool) -> tuple[bytes, bytes]:
    """Return NO or BAD, and the response code, for a command that exceeded a limit of the framer."""
    match event.reason:
        case framer.ImapRefusalReason.MESSAGE | framer.ImapRefusalReason.MESSAGES:
            return b"NO", b"TOOBIG"
        case framer.ImapRefusalReason.UNASKED:
            return b"BAD", b"TOOBIG" if stores_messages else b""
        case framer.ImapRefusalReason.LITERAL if event.name == b"SETMETADATA":
            # RFC 5464 4.3: a value that is too long has a code of its own.
            return b"NO", b"METADATA MAXSIZE %d" % limits.METADATA_VALUE_MAX
        case _:
            return b"NO", b"LIMIT"


def format_refusal(event: framer.ImapCommandRefused, *, stores_messages: bool) -> bytes:
    """Return the tagged answer to a command that exceeded a limit of the framer."""
    condition, code = find_refusal_status(event, stores_messages=stores_messages)
    return responses.status_response(event.tag, condition, event.reason.value, code=code)


def format_error(tag: bytes, error: BaseException, *, stores_messages: bool = False) -> bytes:
    """Return the answer to an error, which ends with the tagged line."""
    condition, code = find_condition_and_code(error, stores_messages=stores_messages)
    text = str(error) if isinstance(error, errors.SoraError) else "internal error"
    # Thunderbird shows the text of a refused sign-in only in an untagged ALERT. Proxies decide by the tagged code.
    alert = responses.untagged_no(text, code=b"ALERT") if isinstance(error, errors.SignInBarred) else b""
    return alert + responses.status_response(tag, condition, text or "failed", code=code)
