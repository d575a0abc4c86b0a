"""Translation of errors of PostgreSQL and psycopg2 into `core.errors`."""

from enum import Enum
from typing import Any, Final

import psycopg2

from sora.core import errors

ERRORS_BY_SQLSTATE: Final[dict[str, type[errors.SoraError]]] = {
    "SO001": errors.NoSuchMailbox,
    "SO002": errors.MailboxExists,
    "SO003": errors.MailboxHasChildren,
    "SO004": errors.MailboxNameInvalid,
    "SO005": errors.UidsExhausted,
    "SO006": errors.LimitReached,
    "SO007": errors.OverQuota,
    "SO008": errors.NoSuchAccount,
    "SO009": errors.AccountExists,
    "SO010": errors.NoSuchMessage,
    "SO011": errors.SpecialUseTaken,
    "SO012": errors.TooManyAnnotations,
    "SO013": errors.AccountMoved,
    "SO014": errors.Impossible,
    "SO015": errors.AuthenticationFailed,
}
"""Errors by the SQLSTATEs that sora's SQL functions raise."""


class NotReplicated(psycopg2.OperationalError):
    """The statement was committed without the standby's confirmation, so that a failover may lose it.

    PostgreSQL reports this as success with a warning (`SyncRepWaitForLSN`). `rows` is the statement's result.
    """

    def __init__(self, rows: list[tuple[Any, ...]]) -> None:
        super().__init__("the wait for the standby was cancelled")
        self.rows = rows


_REPEATABLE: Final = frozenset({"40001", "40P01", "23503"})
"""Errors after which a second attempt may succeed. Nothing was changed.

These are serialization_failure, deadlock_detected, and foreign_key_violation (a body was collected at the moment at
which it was used again).
"""
_CHECKED: Final = "23514"
"""check_violation, of a named constraint or of a partitioned table.

The latter names no constraint. It happens if a partition for the day was created while a row was being inserted into
the default partition. A second attempt finds the new partition.
"""
_STALE: Final = frozenset({"26000", "42P05", "0A000"})
"""Errors of prepared statements that are missing, already exist, or belong to another schema. Nothing was executed.

The last code also means that PostgreSQL does not support something. The message is translated and cannot tell them
apart, but a second attempt without a prepared statement can.
"""
_LOCKED: Final = "55P03"
"""lock_not_available: another transaction held a lock for longer than `lock_timeout`."""
_BUSY: Final = frozenset({"57014", _LOCKED})
_FULL: Final = frozenset({"53100"})
_READ_ONLY: Final = "25006"
_AWAY_CLASSES: Final = ("08", "53", "57", "58", "XX", "F0")


class LockNotGranted(errors.Busy):
    """Another transaction held a lock for too long. Nothing was changed."""


class StatementFailure(Enum):
    """The meaning of a failed statement for its caller."""

    REFUSED = "refused"
    """PostgreSQL refused the statement. Nothing was changed, and another attempt would fail too."""
    REPEAT = "repeat"
    """Nothing was changed, and another attempt may succeed at once."""
    STALE = "stale"
    """Nothing was executed, because the prepared statements of the connection differ from those expected."""
    READ_ONLY = "read-only"
    """The server accepts no changes now: it was demoted or set to read-only, perhaps as its disk is nearly full."""
    LOST = "lost"
    """The connection was lost or the server is stopping. A change may have been committed."""


def classify_failure(error: BaseException) -> StatementFailure:
    """Return the kind of failure for an error of a statement."""
    if not isinstance(error, psycopg2.Error):
        return StatementFailure.REFUSED
    code = error.pgcode
    if code is None:
        is_lost = isinstance(error, psycopg2.OperationalError | psycopg2.InterfaceError)
        return StatementFailure.LOST if is_lost or type(error) is psycopg2.DatabaseError else StatementFailure.REFUSED
    if code in _REPEATABLE or (code == _CHECKED and _find_constraint(error) is None):
        return StatementFailure.REPEAT
    if code in _STALE:
        return StatementFailure.STALE
    if code[:3] == "57P" or code[:2] == "08":
        return StatementFailure.LOST
    if code == _READ_ONLY:
        return StatementFailure.READ_ONLY
    return StatementFailure.REFUSED


def is_lock_timeout(error: BaseException) -> bool:
    """Return whether PostgreSQL has ended a statement because a lock was not granted in time."""
    return getattr(error, "pgcode", None) == _LOCKED


def _find_constraint(error: psycopg2.Error) -> Any:
    """Return the name of the violated constraint, or None."""
    return getattr(error, "constraint", error.diag.constraint_name)


def _find_message(error: psycopg2.Error) -> str:
    """Return the primary message of PostgreSQL or of an SQL function."""
    return str(getattr(error, "primary", None) or error.diag.message_primary or "")


def translate_error(error: BaseException, *, changes: bool) -> BaseException:
    """Return the `SoraError` for an error. `changes`: whether the statement may have changed something.

    Unexpected errors (wrong SQL, a violated constraint) are returned unchanged, since they are bugs.
    """
    if not isinstance(error, psycopg2.Error):
        return error
    if isinstance(error, NotReplicated):
        return errors.CommitUnknown("no standby has confirmed the change")
    if classify_failure(error) is StatementFailure.LOST:
        if changes:
            return errors.CommitUnknown("the connection to the database was lost before its answer came")
        return errors.DatabaseUnavailable("the connection to the database was lost")
    code = error.pgcode or ""
    if code in ERRORS_BY_SQLSTATE:
        return ERRORS_BY_SQLSTATE[code](_find_message(error))
    if code in _BUSY or classify_failure(error) is StatementFailure.REPEAT:
        return (LockNotGranted if code == _LOCKED else errors.Busy)("the database is busy, try again later")
    if code == _READ_ONLY:
        return errors.StorageFull("the database is read-only at the moment")
    if code in _FULL:
        return errors.StorageFull("the database has no room left")
    if code[:2] in _AWAY_CLASSES or code in ("26000", "42P05"):
        return errors.DatabaseUnavailable("the database is unavailable, try again later")
    return error


def describe_error(error: psycopg2.Error | UnicodeDecodeError) -> str:
    """Return the first line of an error's text."""
    # Before the connection is established, the server's messages have an unknown encoding.
    text = error.object.decode("utf-8", "replace") if isinstance(error, UnicodeDecodeError) else str(error)
    lines = text.strip().splitlines()
    return lines[0] if lines else type(error).__name__
