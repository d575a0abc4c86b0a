"""Statements and transactions for the other modules of this package, with errors from `core.errors`.

A read whose connection was lost is repeated once on another connection. A change whose answer was lost is never
repeated and raises `CommitUnknown`. Statements that PostgreSQL rolled back because of conflicts are repeated.
Everything that may wait for a lock follows the rule of `lock_turns.py`.
"""

import json
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final

from twisted.internet.defer import Deferred

from sora.aio import returns_deferred, start
from sora.core.errors import CommitUnknown, SoraError, Temporary
from sora.observe.storage_metrics import TRANSACTION_SECONDS, TRANSACTIONS
from sora.storage.postgres.connection.adapter import DatabaseConnection, Rows, RowsWithNotices
from sora.storage.postgres.connection.change_page import ChangeMark, ChangePage
from sora.storage.postgres.connection.failures import (
    LockNotGranted,
    NotReplicated,
    StatementFailure,
    classify_failure,
    is_lock_timeout,
    translate_error,
)
from sora.storage.postgres.connection.lock_turns import BEGIN_WITHOUT_TURN, COMMIT_WITHOUT_TURN
from sora.storage.postgres.connection.pool import ConnectionPool
from sora.storage.postgres.connection.standby_requirement import REQUIRES_STANDBY, StandbyRequirement
from sora.storage.postgres.connection.statement import Parameters, SqlStatement, join_statements, make_call_statement
from sora.storage.requester import current_sign_in

_TRIES: Final = 4
"""Attempts for a statement or transaction that PostgreSQL rolls back because of conflicts."""
_ASK_FOR_STANDBY: Final = SqlStatement(f"SELECT {REQUIRES_STANDBY}")
_SEND_NOTICES: Final = SqlStatement(f"SELECT {REQUIRES_STANDBY}, send_queued_notices(%(id)s::xid8, %(id)s::xid8)")
"""Also answers `_ASK_FOR_STANDBY`, which follows such a commit anyway, so that the notices cost no round trip."""
_PROBE: Final = "SELECT {} FROM schema_version LIMIT 1 FOR KEY SHARE"
"""A row lock is written to the WAL like a change. This one does not wait for other nodes' probes."""
_CHECK_SIGN_IN: Final = "SELECT check_sign_in(%(sign_in)s)"


def write_sign_in() -> str:
    """Return `current_sign_in` as the SQL function `check_sign_in` takes it."""
    sign_in = current_sign_in.get()
    return "" if sign_in is None else json.dumps(sign_in._asdict())


def list_sign_in_checks() -> list[tuple[str, dict[str, str]]]:
    """Return what begins a transaction that adds a way into an account or out of it: nothing unless a user makes it."""
    return [(_CHECK_SIGN_IN, {"sign_in": sign_in})] if (sign_in := write_sign_in()) else []


class DatabaseTransaction:
    """The transaction that `transact` passes to its body."""

    def __init__(self, connection: DatabaseConnection, pool: ConnectionPool, *, has_turn: bool) -> None:
        self._connection = connection
        self._pool = pool
        self._has_turn = has_turn

    def fetch(self, statement: SqlStatement | str, params: Parameters | None = None) -> Deferred[Rows]:
        """Run a statement in the transaction and return its rows."""
        self._pool.counters.round_trips += 1
        if isinstance(statement, str) or (self._has_turn and not statement.is_impatient):
            return self._connection.query(statement, params)
        return start(self._prepare_and_query(statement, params))

    async def _prepare_and_query(self, statement: SqlStatement, params: Parameters | None) -> Rows:
        """Take two steps at the first use of a statement that may well give up a lock.

        The error of one step would not tell whether the statement is prepared. And PostgreSQL logs the text of a failed
        statement, which has the values of a `BinaryStatement`, such as mail, only if it also prepares it.
        """
        await self._connection.prepare(statement)
        return await self._connection.query(statement, params)

    def begin(self) -> Deferred[Rows]:
        """Begin the transaction. Only `DatabaseClient` does that."""
        return self.fetch("BEGIN" if self._has_turn else BEGIN_WITHOUT_TURN)

    def commit(self) -> Deferred[Rows]:
        """Commit the transaction. Only `DatabaseClient` does that."""
        milliseconds = round(self._pool.settings.lock_timeout * 1000)
        return self.fetch("COMMIT" if self._has_turn else COMMIT_WITHOUT_TURN.format(milliseconds=milliseconds))

    async def check_sign_in(self) -> None:
        """Run `list_sign_in_checks`."""
        for check in list_sign_in_checks():
            await self.fetch(*check)


class DatabaseClient:
    """Runs statements on a pool of connections."""

    is_transaction = False
    """Whether all statements share one transaction, so that none can be repeated after a failure."""

    def __init__(
        self,
        pool: ConnectionPool,
        change_page: ChangePage | None = None,
        *,
        is_feed_current: Callable[[], bool] = lambda: False,
        notify_listeners: Callable[[int, int], None] = lambda mailbox, modseq: None,
    ) -> None:
        """`is_feed_current` tells whether the change feed is current.

        `notify_listeners` notifies the listeners in this process of a mailbox's new modseq.
        """
        self.pool = pool
        self._change_page = change_page
        self._is_feed_current = is_feed_current
        self._notify_listeners = notify_listeners
        self._functions: dict[str, SqlStatement] = {}

    @property
    def needs_standby(self) -> bool:
        """Whether commits need a synchronous standby."""
        return self.pool.primary_watch.standby_requirement.needs_checks

    def find_change_mark(self, about: Sequence[int]) -> ChangeMark | None:
        """Return a mark for `is_still_valid`; None if changes of other processes would be missed."""
        return self._change_page.read_mark(about) if self._change_page is not None and self._is_feed_current() else None

    def is_still_valid(self, mark: ChangeMark, about: Iterable[tuple[int, int]]) -> bool:
        """Return whether nothing has changed since `mark` beyond the given modseqs of mailboxes and accounts."""
        return (
            self._change_page is not None
            and self._is_feed_current()
            and self._change_page.is_unchanged_since(mark, about)
        )

    def is_modseq_outdated(self, mailbox: int, modseq: int) -> bool:
        """Return whether the change page has a newer modseq of a mailbox; False while PostgreSQL does not answer."""
        page = self._change_page
        return page is not None and page.find_modseq(mailbox) > modseq and self._is_feed_current()

    def announce_change(self, about: Iterable[int]) -> None:
        """Note changes of mailboxes and accounts on the change page, after a `change` with `mailboxes=()`."""
        if self._change_page is not None:
            self._change_page.write_change(about)

    def announce_modseq(self, mailbox: int, modseq: int, *, wakes: bool = True) -> None:
        """Note a mailbox's new modseq on the change page, which must cover all changes. `wakes`: notify listeners."""
        if self._change_page is not None:
            self._change_page.write_modseq(mailbox, modseq, is_told=wakes)
            if wakes:
                self._notify_listeners(mailbox, modseq)

    async def fetch(self, statement: SqlStatement | str, params: Parameters | None = None) -> Rows:
        """Return the rows of a reading statement, which is repeated after failures that it did not cause."""
        try:
            return await self.pool.query(statement, params)
        except Exception as error:  # noqa: BLE001  judged, translated, and raised again
            return await self._retry_statement(self.pool.query, error, statement, params, changes=False)

    async def fetch_locking(self, statement: SqlStatement | str, params: Parameters | None = None) -> Rows:
        """Do as `fetch` for a statement that records something on the side, and so may wait for a lock."""
        try:
            return await self._query_locking(statement, params)
        except Exception as error:  # noqa: BLE001  as in `fetch`
            return await self._retry_statement(self._query_locking, error, statement, params, changes=False)

    async def _query_locking(self, statement: SqlStatement | str, params: Parameters | None) -> Rows:
        """Do as `ConnectionPool.query`, with a turn if there is one."""
        pool, turns = self.pool, self.pool.lock_turns
        # A turn would be idle while its request waits for a connection. An impatient statement is prepared apart.
        if pool.waiting_count or _is_impatient(statement) or not turns.take():
            return await turns.run(pool.run, partial(self._attempt_statement, statement, params))
        try:
            return await pool.query(statement, params)
        finally:
            turns.give_back()

    async def _attempt_statement(
        self, statement: SqlStatement | str, params: Parameters | None, connection: DatabaseConnection, has_turn: bool
    ) -> Rows:
        transaction = DatabaseTransaction(connection, self.pool, has_turn=has_turn)
        if has_turn:
            return await transaction.fetch(statement, params)
        rows: Rows = []
        try:
            await transaction.begin()
            rows = await transaction.fetch(statement, params)
            answer = await transaction.commit()
        except NotReplicated:
            raise NotReplicated(rows) from None
        except Exception as error:
            if _is_impatient(statement) and is_lock_timeout(error):
                raise translate_error(error, changes=True) from None
            raise
        return RowsWithNotices(rows, answer.transaction_id) if isinstance(answer, RowsWithNotices) else rows

    async def change(
        self, statement: SqlStatement | str, params: Parameters | None = None, *, mailboxes: Iterable[int] | None = None
    ) -> Rows:
        """Run one changing statement in its own transaction and return its rows.

        `mailboxes` are those in which the statement may change something that sessions see; None: any mailbox. If only
        the answer tells which mailboxes changed, pass `()` and then call `announce_change` or `announce_modseq`.
        """
        done = False
        try:
            rows = await self._commit_statement(statement, params)
            done = mailboxes is not None
        except SoraError as error:
            if isinstance(error, LockNotGranted) or not isinstance(error, Temporary):
                # PostgreSQL refused the statement and rolled it back.
                mailboxes, done = (), True
            raise
        finally:
            if self._change_page is not None:
                if not done:
                    self._change_page.write_all_changed()
                elif mailboxes:
                    self._change_page.write_change(mailboxes)
        return rows

    async def change_access(
        self, statement: SqlStatement, params: Parameters, *, mailboxes: Iterable[int] | None = None
    ) -> Rows:
        """Do as `change` for a statement that can add a way into an account or out of it. See `current_sign_in`."""
        if checks := list_sign_in_checks():
            return await self.change(*join_statements([*checks, (statement.text, params)]), mailboxes=mailboxes)
        return await self.change(statement, params, mailboxes=mailboxes)

    async def commit_probe(self, condition: str = "false") -> bool:
        """Commit a transaction that changes nothing but waits for disk and standby. Raises as `change`.

        Returns whether an SQL `condition` holds, which thus costs no round trip of its own.
        """
        return any(holds for (holds,) in await self._commit_statement(_PROBE.format(condition), None))

    async def wait_for_standby(self) -> None:
        """Wait until a required standby has all earlier commits. A statement that writes nothing does not wait."""
        if self.needs_standby:
            await self.commit_probe()

    async def _commit_statement(self, statement: SqlStatement | str, params: Parameters | None) -> Rows:
        requirement, began_at = self.pool.primary_watch.standby_requirement, self.pool.reactor.seconds()
        if requirement.needs_checks:
            await requirement.check_before_commit(self._ask_for_standby)
        try:
            rows = await self._query_locking(statement, params)
        except Exception as error:  # noqa: BLE001  as in `fetch`
            rows = await self._retry_statement(self._query_locking, error, statement, params, changes=True)
        if requirement.needs_checks or type(rows) is RowsWithNotices:
            await self._confirm_commit(requirement, began_at, rows)
        return rows

    async def _ask_for_standby(self, transaction_id: str | None = None) -> bool:
        """Return whether commits wait for a standby, and send the queued notices of a transaction."""
        if transaction_id is None:
            rows = await self.fetch(_ASK_FOR_STANDBY)
        else:
            rows = await self.fetch(_SEND_NOTICES, {"id": transaction_id})
        return bool(rows[0][0])

    async def _confirm_commit(self, requirement: StandbyRequirement, began_at: float, answer: Rows) -> None:
        """Raise `CommitUnknown` unless the commit survives the fail-over that its primary promised to survive.

        If the commit's `answer` says that notices are queued, they are sent before the change is acknowledged.
        """
        transaction_id = answer.transaction_id if isinstance(answer, RowsWithNotices) else None
        if transaction_id is not None:
            # Only commits that wait for a standby queue notices. The standby may be newer than the connections.
            requirement.record_state(is_required=True)

        async def ask_same_primary() -> bool:
            try:
                is_required = await self._ask_for_standby(transaction_id)
            except Temporary:
                raise CommitUnknown("the database did not confirm that a standby has the change") from None
            if self.pool.primary_watch.standby_requirement is not requirement:
                raise CommitUnknown("the database's primary changed during the commit")
            return is_required

        await requirement.confirm_commit(began_at, ask_same_primary)

    async def change_together(self, statements: Sequence[tuple[str, Parameters]]) -> Rows:
        """Run statements in one transaction and one round trip, and return the rows of the last one.

        Call `announce_change` or `announce_modseq` afterwards.
        """
        return await self.change(*join_statements(statements), mailboxes=())

    async def call(
        self, name: str, arguments: Parameters, *, changes: bool = True, mailboxes: Iterable[int] | None = None
    ) -> Rows:
        """Call an SQL function and return its rows. Each function must always get the same argument names."""
        statement = self._functions.get(name)
        if statement is None:
            statement = self._functions[name] = make_call_statement(name, list(arguments))
        if changes:
            return await self.change(statement, arguments, mailboxes=mailboxes)
        return await self.fetch(statement, arguments)

    async def _retry_statement(
        self,
        query: Callable[[SqlStatement | str, Parameters | None], Awaitable[Rows]],
        error: Exception,
        statement: SqlStatement | str,
        params: Parameters | None,
        *,
        changes: bool,
    ) -> Rows:
        if isinstance(error, SoraError):
            raise error
        was_lost = False
        for _ in range(_TRIES - 1):
            if isinstance(error, NotReplicated) and not changes:
                # A read may lose what it records on the side, such as \Recent.
                return error.rows
            judged = classify_failure(error)
            if judged is StatementFailure.STALE and isinstance(statement, SqlStatement):
                # The plain text needs no prepared statement.
                statement = statement.text
            elif (
                judged is StatementFailure.READ_ONLY
                and isinstance(statement, SqlStatement)
                and statement.plain is not None
            ):
                statement = statement.plain
            elif judged is StatementFailure.LOST and not changes and not was_lost:
                was_lost = True
            elif judged is not StatementFailure.REPEAT:
                break
            try:
                return await query(statement, params if isinstance(statement, SqlStatement) else params or None)
            except SoraError:
                raise
            except Exception as another:  # noqa: BLE001  judged by the next turn, translated below
                error = another
        if is_lock_timeout(error) and not _is_impatient(statement):
            self.pool.lock_turns.record_timeout()
        raise translate_error(error, changes=changes) from None

    @returns_deferred
    async def transact[T](self, body: Callable[[DatabaseTransaction], Awaitable[T]]) -> T:
        """Run `body` in one transaction, and repeat it if PostgreSQL rolls it back because of conflicts or locks.

        The body must change nothing except the database, because it may run several times. It must not use this client,
        because it holds a connection. Raises `CommitUnknown` if the answer to COMMIT was lost.
        """
        requirement, began_at = self.pool.primary_watch.standby_requirement, self.pool.reactor.seconds()
        try:
            await requirement.check_before_commit(self._ask_for_standby)
            result, commit_answer = await self._retry_transaction(body)
            await self._confirm_commit(requirement, began_at, commit_answer)
            return result
        finally:
            if self._change_page is not None:
                self._change_page.write_all_changed()

    async def _retry_transaction[T](self, body: Callable[[DatabaseTransaction], Awaitable[T]]) -> tuple[T, Rows]:
        for attempt in range(_TRIES):
            try:
                return await self.pool.lock_turns.run(self.pool.run, partial(self._run_transaction, body))
            except _TransactionFailed as failed:
                if is_lock_timeout(failed):
                    self.pool.lock_turns.record_timeout()
                again = classify_failure(failed.error) in (StatementFailure.REPEAT, StatementFailure.STALE)
                if failed.was_committing or not again or attempt == _TRIES - 1:
                    raise translate_error(failed.error, changes=failed.was_committing) from None
        raise AssertionError("the last attempt either returned or raised")

    async def _run_transaction[T](
        self, body: Callable[[DatabaseTransaction], Awaitable[T]], connection: DatabaseConnection, has_turn: bool
    ) -> tuple[T, Rows]:
        """Return the result of `body`, and the answer to COMMIT."""
        transaction = DatabaseTransaction(connection, self.pool, has_turn=has_turn)
        committing, began, status = False, self.pool.reactor.seconds(), "rollback"
        try:
            await transaction.begin()
            result = await body(transaction)
            committing = True
            commit_answer = await transaction.commit()
            status = "commit"
        except Exception as error:
            if classify_failure(error) is StatementFailure.REFUSED and not hasattr(error, "pgcode"):
                raise
            committing = committing and classify_failure(error) is StatementFailure.LOST
            raise _TransactionFailed(error, committing=committing) from None
        finally:
            TRANSACTIONS.labels(status).inc()
            TRANSACTION_SECONDS.observe(self.pool.reactor.seconds() - began)
        return result, commit_answer


def _is_impatient(statement: SqlStatement | str) -> bool:
    return isinstance(statement, SqlStatement) and statement.is_impatient


class _TransactionFailed(Exception):
    """A failed transaction. If `was_committing`, it may have been committed."""

    def __init__(self, error: BaseException, *, committing: bool) -> None:
        super().__init__(error)
        self.error = error
        self.pgcode = getattr(error, "pgcode", None)
        self.was_committing = committing
