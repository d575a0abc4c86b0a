"""The states of a database, and what may happen in each. docs/design/recovery.md has the same table with its reasons.

An object store has one writer. Every other database in front of it may be an old copy, in which passwords, addresses
and deleted bodies are those of an earlier time. A situation that fits no other state is `WAITING`: give a rare chain of
events no state of its own.
"""

from enum import Enum, auto
from typing import Final

from sora.config.model import Configuration
from sora.storage.interfaces.holds import JournalHold
from sora.storage.interfaces.journal import JournalRecord

LAG_MAX: Final = 300.0
"""Seconds from which health and `doctor` report that the journal is behind, as the alert `SoraJournalBehind` does."""
PAUSE_MAX: Final = 60.0
"""Seconds without a running node after which a starting one takes the database for unchecked."""
SHORT_WAIT: Final = (
    "after an unclean stop, the server makes sure that no other copy of it runs; this ends by itself within two minutes"
)
_LATER_SCHEMA: Final = (
    "a newer version of sora has upgraded the database, so its journal is unreadable for this one, and only upgraded"
    " nodes write it: upgrade this node"
)


class DatabaseState(Enum):
    """How a database stands to the journal in its object store."""

    WRITER = "writer"
    """It has written the newest segment."""
    LACKS_MAIL = "lacks mail"
    """It is the writer, and the object store has mail of another timeline that waits for `import-s3`."""
    UNCHECKED = "unchecked"
    """It was started, copied or out of use, and the object store has not yet shown that it is the writer."""
    WAITING = "waits for the operator"
    """The comparison has found another history or another writer, or a restore is not finished."""
    REHEARSAL = "rehearsal"
    """`restore --rehearse` has made it. It only reads the object store."""


class Activity(Enum):
    """A kind of work that a state of the database allows or forbids."""

    USE_ADDRESSES = auto()
    """Deliver or send mail, change an account, or sign in with a token or certificate that only names an address."""
    SIGN_IN = auto()
    """Sign in with a password, which proves its account."""
    RUN_JOBS = auto()
    CONTACT_OTHERS = auto()
    """Hand mail to the relay, send push messages, order certificates."""
    WRITE_JOURNAL = auto()
    DELETE_OBJECTS = auto()


_ALLOWED: Final = {
    DatabaseState.WRITER: frozenset(Activity),
    DatabaseState.LACKS_MAIL: frozenset(Activity) - {Activity.DELETE_OBJECTS},
    DatabaseState.UNCHECKED: frozenset({Activity.SIGN_IN}),
    DatabaseState.WAITING: frozenset[Activity](),
    DatabaseState.REHEARSAL: frozenset({Activity.USE_ADDRESSES, Activity.SIGN_IN, Activity.RUN_JOBS}),
}


def is_allowed(state: DatabaseState, activity: Activity) -> bool:
    """Return whether a database in a state may do something."""
    return activity in _ALLOWED[state]


def find_state(record: JournalRecord) -> DatabaseState:
    """Return the state that a database has recorded. `JournalFence.check` compares it with the object store first."""
    if record.is_rehearsal and not record.is_unfinished:
        return DatabaseState.REHEARSAL
    if record.is_unfinished or record.hold is not None or record.place_hold is not None:
        return DatabaseState.WAITING
    if not record.is_checked:
        return DatabaseState.UNCHECKED
    return DatabaseState.LACKS_MAIL if record.lacks_mail else DatabaseState.WRITER


def is_watching_for_rival(record: JournalRecord) -> bool:
    """Return whether a database waits without proof, and goes on by itself unless another writer gives a sign."""
    return record.hold is JournalHold.UNSTOPPED_WRITER and not (
        record.has_seen_rival or record.is_unfinished or record.place_hold
    )


def explain_hold(record: JournalRecord) -> str | None:
    """Return the advice for the hold of a database; None if it has none."""
    hold = record.hold or record.place_hold
    return record.hold_code if hold is JournalHold.UNKNOWN else None if hold is None else hold.advice


def explain_state(record: JournalRecord) -> str | None:
    """Return why a database is not simply the writer, and the commands that continue; None if it is."""
    if record.is_rehearsal and record.is_unfinished:
        return "`restore --rehearse` is not finished, or this server was started before its end: restart it afterwards"
    if is_watching_for_rival(record):
        return f"{SHORT_WAIT} of its start. If this is a clone, stop it, and use `sora-admin restore --rehearse`"
    return {
        DatabaseState.WAITING: (
            "a restore or an import is not finished: repeat its command, or run `sora-admin import-s3`"
            if record.is_unfinished
            else explain_hold(record)
        ),
        DatabaseState.WRITER: _LATER_SCHEMA if record.has_later_schema else None,
        DatabaseState.REHEARSAL: "this is a rehearsal: it changes nothing in the object store, and sends no mail",
        DatabaseState.UNCHECKED: "the database may have been restored, and the object store must answer to tell",
        DatabaseState.LACKS_MAIL: (
            "the object store has mail that this database lacks, and nothing is deleted there until"
            " `sora-admin import-s3` has brought it in"
        ),
    }.get(find_state(record))


def list_rehearsal_complaints(configuration: Configuration) -> list[str]:
    """Return the settings by which a rehearsal would reach into the real installation."""
    sections = {"cells": configuration.cells is not None, "cluster": configuration.cluster.enabled}
    return [f"a rehearsal must not join the real nodes: remove [{name}]" for name, is_set in sections.items() if is_set]
