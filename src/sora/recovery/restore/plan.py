"""Decides what a restore of the whole database does. Nothing here reads or changes anything.

`survey.py` collects the facts, `plan_restore` turns them into steps or a refusal, `--dry-run` prints the steps, and
`whole_database.py` carries them out. So every refusal comes before the first change. Until then, a restore only makes
up for an unclean stop of the server: it ends its signs of life, and may store its last segment. `--new-host` installs
its files before all this, because they lead to the database.

The *place* is where the backups are, with a copy of the journal. *Later mail* has arrived after the loaded state. The
first row that fits counts:

| the database             | options           | it becomes                                           |
|--------------------------|-------------------|------------------------------------------------------|
| has made the backups     | `--new-host` only | itself: only bodies are copied back                  |
| is half restored         | no `--replace`    | what the first command chose; another one is refused |
| lacks what the place has | `--replace` only  | the latest state in the place                        |
| lacks what the place has | any other         | nothing: the restore is refused                      |
| has accounts             | no `--replace`    | nothing: the restore is refused                      |
| any                      | `--at MOMENT`     | the latest state until then, in either store         |
| has no accounts          | any               | the latest state in the object store or the place    |
| has made the backups     | `--replace`       | its last backup                                      |
| has other accounts       | `--replace`       | the latest state in the place                        |

Later mail and accounts are then added, except with `--without-later-mail` or `--rehearse`; a cell leaves them for
`import-s3`. Later records and legal holds stay. Other later changes are undone, and sign-ins end. Mail that has left or
was cancelled stays so. `storage/postgres/schema/restored_tables.py` has the class of each table.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from enum import Enum, auto
from typing import Final

import attrs

from sora.recovery.database import DatabaseFacts
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.comparison import HistoryRelation
from sora.recovery.restore.saved_states import ReadableBackup, SavedState, format_moment
from sora.recovery.restore.state_choice import LATEST
from sora.recovery.restore.take_over import GIVING_UP_ADVICE, OTHER_WRITER, LaterMail
from sora.storage.postgres.schema.migrate import WAY_BACK

_CELL_STEPS: Final = "run `sora-admin cells sync` and `sora-admin import-s3` before you start its nodes"

# ---------------------------------------------------------------- the facts


@attrs.frozen(kw_only=True)
class RestoreWishes:
    """The options of a restore of everything."""

    at: datetime | None = None
    replace: bool = False
    """Whether a database that has accounts may be replaced."""
    may_survive: bool = False
    """Whether such a database otherwise stays, if it is the one that was backed up."""
    with_later_mail: bool = True
    is_rehearsal: bool = False
    is_own_place: bool = False
    """Whether the restored server will use the place of the backup for its own backups."""


@attrs.frozen(kw_only=True)
class RestoreTarget:
    """The database that is to be replaced."""

    facts: DatabaseFacts
    name: str = ""
    """The random name that it shares with its copies and backups."""
    has_newer_schema: bool = False
    foreign_tables: Sequence[str] = ()
    """Tables with rows that are not sora's."""
    loaded_moment: datetime | None = None
    """The moment of the state that an interrupted restore has loaded. `--replace` begins anew, and ignores it."""
    cell: str = ""


@attrs.frozen(kw_only=True)
class RestoreSituation:
    """All that is known before a saved state is chosen."""

    wishes: RestoreWishes
    target: RestoreTarget
    backup: ReadableBackup | None = None
    """The last whole backup until `--at`. Without one, only the journal is used."""
    skipped_backups: Sequence[str] = ()
    """Why later backups cannot be restored."""
    selected_cell: str = ""
    rehearsal_complaints: Sequence[str] = ()
    store: HistoryRelation = HistoryRelation.SAME
    """`IN_USE` if another server writes to the object store. A restore ends every other difference."""
    place: HistoryRelation = HistoryRelation.SAME
    """How this host stands to the place of its own backups (`comparison.py`)."""
    parted_at: float | None = None
    """The last moment that both have, if the place has gone on without this host."""

    @property
    def has_lost_place(self) -> bool:
        """Whether the host was rolled back to a snapshot, or another one has gone on from its backups."""
        return self.place in (HistoryRelation.BEHIND, HistoryRelation.PARTED)

    @property
    def is_replacing(self) -> bool:
        """Whether accounts are dropped."""
        return bool(self.target.facts.accounts) and self.target.loaded_moment is None

    @property
    def is_original(self) -> bool:
        """Whether the dropped accounts are those of the database that has made the backup."""
        return self.is_replacing and self.backup is not None and self.backup.database == self.target.name

    @property
    def keeps_database(self) -> bool:
        """Whether the database has outlived its host, and stays as it is."""
        return self.is_original and self.wishes.may_survive and not self.wishes.replace


@attrs.frozen(kw_only=True)
class StateOffer:
    """The saved states that the search of `choose_search` has found."""

    state: SavedState
    latest_in_place: SavedState | None = None
    """A later state that the place of the backups has, and the object store lacks."""
    has_later_state: bool = False
    """Whether the object store, or the database itself, may have changes after `state`."""
    merge_obstacle: str | None = None
    """Why these changes cannot be read."""


# ---------------------------------------------------------------- the plan


class StateSearch(Enum):
    """Where the state to load is sought. `state_choice.py` takes the latest one there until `--at`."""

    LAST_BACKUP = auto()
    PLACE = auto()
    """The backup, and the copy of the journal beside it."""
    EVERYWHERE = auto()
    """Also the journal in the object store."""


class RestoreAction(Enum):
    """What a step does, in the words of `--dry-run`."""

    COPY_BODIES = "keep the database, and copy back the bodies of {state}"
    SAVE = "store the last changes of the present database in the object store"
    LOAD = "replace the database by {state}"
    TAKE_OVER = "copy back missing bodies, and make the database the writer of the object store"
    REHEARSE = "make the database a rehearsal, which only reads the object store"


@attrs.frozen
class RestoreStep:
    """One action, and the state that it concerns."""

    action: RestoreAction
    state: SavedState
    later_mail: LaterMail = LaterMail.EXPECTED
    parted_at: float | None = None
    """If set, the object store has no later state, but a side branch since then, of which only mail is taken."""


@attrs.frozen
class RestorePlan:
    """The steps of a restore in their order, and what the operator must know about them."""

    steps: Sequence[RestoreStep]
    warnings: list[str] = attrs.Factory(list)
    has_later_state: bool = False

    def describe_steps(self) -> list[str]:
        """Return a line for each step, and lines for the later records and mail."""
        lines = [step.action.value.format(state=_name_state(step.state)) for step in self.steps]
        return [*lines, _LATER_RECORDS, _LATER_MAIL[self.steps[-1].later_mail]] if self.has_later_state else lines


_LATER_RECORDS: Final = "keep later legal holds, and the later records that can be read"
_LATER_MAIL: Final = {
    LaterMail.EXPECTED: (
        "add later mail and accounts as far as the restored quotas and limits allow,"
        " and bring the outgoing queue up to date"
    ),
    LaterMail.POSTPONED: "leave later mail and accounts for `sora-admin import-s3`",
    LaterMail.DECLINED: "leave out later mail and accounts, and later mail that waits to be sent",
}


def _name_state(state: SavedState) -> str:
    if isinstance(state, ReadableBackup):
        return f"backup {state.backup.name}"
    origin = "the backup destination" if state.is_copy else "the object store"
    return f"the state of {format_moment(state.moment.timestamp())} UTC from the journal in {origin}"


# ---------------------------------------------------------------- the decisions


def needs_last_segment(situation: RestoreSituation) -> bool:
    """Return whether the journal's last state must first become the present one of the database."""
    target = situation.target
    if target.loaded_moment is not None:
        return False
    return target.facts.is_sora and (situation.wishes.at == LATEST or not target.facts.accounts)


def choose_search(situation: RestoreSituation) -> StateSearch:
    """Return where the state to load is sought."""
    if situation.backup is None:
        return StateSearch.EVERYWHERE
    if situation.keeps_database or situation.target.loaded_moment == situation.backup.moment:
        return StateSearch.LAST_BACKUP
    if situation.wishes.at is not None or situation.wishes.is_rehearsal:
        return StateSearch.EVERYWHERE
    if situation.has_lost_place:
        return StateSearch.PLACE
    if situation.is_original:
        # Replacing a database by its own backup is meant to undo a mistake.
        return StateSearch.LAST_BACKUP
    return StateSearch.PLACE if situation.is_replacing else StateSearch.EVERYWHERE


def plan_restore(situation: RestoreSituation, offer: StateOffer) -> RestorePlan:
    """Return the plan of a restore. Raises `BackupFailed` with the first refusal."""
    wishes = situation.wishes
    if situation.keeps_database:
        notice = "the database of the backup still exists, and stays as it is; --replace sets it back to the backup"
        return RestorePlan([RestoreStep(RestoreAction.COPY_BODIES, offer.state)], [notice])
    check_situation(situation)
    for refusal in _iterate_state_refusals(situation, offer):
        raise BackupFailed(refusal)
    warnings = check_replacement(situation, offer.state)

    if not wishes.with_later_mail:
        later_mail = LaterMail.DECLINED
    elif situation.target.cell or offer.state.cell:
        # Only the cell directory knows which accounts have moved since.
        later_mail = LaterMail.POSTPONED
    else:
        later_mail = LaterMail.EXPECTED

    steps: list[RestoreStep] = []
    if situation.target.loaded_moment != offer.state.moment:
        steps += _iterate_loading_steps(situation, offer)
    if wishes.is_rehearsal:
        return RestorePlan([*steps, RestoreStep(RestoreAction.REHEARSE, offer.state)])
    steps.append(RestoreStep(RestoreAction.TAKE_OVER, offer.state, later_mail, situation.parted_at))
    return RestorePlan(steps, warnings, offer.has_later_state)


def _iterate_loading_steps(situation: RestoreSituation, offer: StateOffer) -> Iterator[RestoreStep]:
    can_save = not (situation.wishes.is_rehearsal or situation.target.has_newer_schema)
    if situation.is_replacing and can_save:
        yield RestoreStep(RestoreAction.SAVE, offer.latest_in_place or offer.state)
    if offer.latest_in_place is not None:
        # Later mail can be merged only from the object store, so the latest state goes there first.
        if situation.target.loaded_moment is None:
            yield RestoreStep(RestoreAction.LOAD, offer.latest_in_place)
        yield RestoreStep(RestoreAction.TAKE_OVER, offer.latest_in_place, LaterMail.POSTPONED)
    yield RestoreStep(RestoreAction.LOAD, offer.state)


# ---------------------------------------------------------------- the refusals


def check_situation(situation: RestoreSituation) -> None:
    """Raise `BackupFailed` if no saved state may be loaded. The survey asks early, to spare a long search."""
    for refusal in (*_iterate_database_refusals(situation), *_iterate_history_refusals(situation)):
        raise BackupFailed(refusal)


def _iterate_database_refusals(situation: RestoreSituation) -> Iterator[str]:
    wishes = situation.wishes
    target = situation.target
    facts = target.facts
    if facts.connections:
        yield (
            f"the database has {len(facts.connections)} other connections, from"
            f" {', '.join(sorted(set(facts.connections)))}: stop every sora server of this database first, and let a"
            " pooler close its idle connections"
        )
    if facts.tables and not facts.is_sora:
        yield f"the schema {facts.schema!r} of the database has tables of another program"
    if facts.accounts and wishes.is_rehearsal != facts.is_rehearsal:
        kind = "a rehearsal" if facts.is_rehearsal else "not a rehearsal"
        yield (
            f"the database has {facts.accounts} accounts, and is {kind}: use an empty database, "
            "because a rehearsal and a real database must not replace each other"
        )
    if situation.is_replacing and not wishes.replace:
        yield f"the database has {facts.accounts} accounts: --replace replaces all of them"
    if wishes.is_rehearsal and situation.rehearsal_complaints:
        yield "; ".join(situation.rehearsal_complaints)
    if target.has_newer_schema and situation.is_replacing and wishes.with_later_mail and not wishes.is_rehearsal:
        yield f"a newer version of sora has used the database, so this one cannot keep its later mail; {WAY_BACK}"


def _iterate_history_refusals(situation: RestoreSituation) -> Iterator[str]:
    wishes = situation.wishes
    if situation.store is HistoryRelation.IN_USE:
        yield OTHER_WRITER
    if situation.place is HistoryRelation.IN_USE:
        yield (
            "another server still copies its mail to this destination, and what it takes from now on would be missing"
            " here. Stop it first. For a test, use `--rehearse`, or a configuration with another backup.place"
        )
    if not situation.has_lost_place:
        return
    asks_for_place = wishes.replace and wishes.at is None
    if not asks_for_place and situation.target.loaded_moment is None:
        yield (
            "the backup destination has gone on without this host, so it and this object store have different mail."
            " `restore --replace` without --at takes the destination's state, and adds the mail that only this host"
            " has. To go on from this object store instead, unset backup.place for the restore"
        )


def _iterate_state_refusals(situation: RestoreSituation, offer: StateOffer) -> Iterator[str]:
    moments = [state.moment for state in (offer.state, offer.latest_in_place) if state is not None]
    if situation.target.loaded_moment not in (None, *moments):
        yield "another restore of this database is not finished: repeat that command, or add --replace"
    if situation.is_replacing and situation.skipped_backups and isinstance(offer.state, ReadableBackup):
        step = f"--at {offer.state.backup.name} replaces the accounts by that earlier backup"
        yield "; ".join([*situation.skipped_backups, step])
    if situation.wishes.with_later_mail and offer.merge_obstacle is not None:
        yield explain_merge_obstacle(offer.merge_obstacle)


def explain_merge_obstacle(obstacle: str) -> str:
    """Return the refusal for later mail that cannot be read."""
    return f"the later mail and addresses cannot be read, so nothing was changed: {obstacle}. {GIVING_UP_ADVICE}"


def check_replacement(situation: RestoreSituation, state: SavedState) -> list[str]:
    """Raise `BackupFailed` if a state would drop foreign tables or another cell. Returns what a restored cell needs."""
    target = situation.target
    if target.foreign_tables:
        raise BackupFailed(
            f"a restore would drop tables that are not sora's: move {', '.join(target.foreign_tables)} to another"
            " schema with ALTER TABLE … SET SCHEMA"
        )
    if situation.wishes.is_rehearsal:
        return []
    wanted = target.cell or situation.selected_cell
    if target.cell and not state.cell and target.name == state.database:
        return [f"the backup is older than the cell {wanted}: create the cell directory anew, as after its loss"]
    if wanted not in ("", state.cell):
        origin = f"the cell {state.cell}" if state.cell else "a database that was no cell"
        advice = "--email restores single accounts of it"
        raise BackupFailed(f"the backup is of {origin}, and cannot replace the cell {wanted}; {advice}")
    return [f"this database is now the cell {state.cell}: {_CELL_STEPS}"] if state.cell else []
