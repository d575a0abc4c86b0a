"""Converts the data of the embedded PostgreSQL to another major version, usually a newer one.

A cluster of the new version is created beside the old one, filled from a dump, checked, and put in its place by two
renames. Until then the old data stays unchanged; it is kept until the new version serves. After an interruption, the
next start begins again or finishes the renames.

    data         the data in use
    data.new     a cluster that is being created, worthless after an interruption
    data.ready   complete, checked and on disk, about to become `data`
    data.15      the former data; removed once a server of the new version serves
"""

import hashlib
import os
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from shlex import quote
from typing import Any, Final

import attrs
import psycopg2
from psycopg2 import sql
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora.aio import Reactor, gather, run_in_thread, sleep
from sora.core.errors import ConfigurationInvalid, SoraError
from sora.core.system.file_status import is_folder
from sora.embedded import startup
from sora.embedded import status as cluster_status
from sora.embedded.binaries import PostgresBinaries
from sora.embedded.home import SystemAccount, remove_tree
from sora.embedded.shutdown import stop_server
from sora.storage.disk.file_writing import sync_path
from sora.storage.disk.root_access import act_in

READY_DIRECTORY: Final = "data.ready"
_SOURCE_STATE_FILE: Final = "sora-made-from"
"""A file with the state of the old data from which the new cluster was made."""
_OLD_PORT: Final = cluster_status.PORT - 1
_NEW_PORT: Final = cluster_status.PORT + 1
_WAL_MAX: Final = 512 << 20
_SPARE_OCTETS: Final = 128 << 20
_PROGRESS_INTERVAL: Final = 10.0
"""Seconds between two progress messages."""
_DUMP_PROGRAMS: Final = ("pg_dump", "pg_dumpall", "psql")
_COLUMN_VERSION: Final = "pg_attver"
"""A column option that PostgreSQL sets itself since the minor releases of November 2026, to tell composite types apart.

A pg_dump from before that date copies the option into the dump, and a server from before that date refuses it.
"""
_WITHOUT_COLUMN_VERSION: Final = rf"""
/^COPY .* FROM stdin;$/,/^\\\.$/b
/^ALTER .* ALTER COLUMN .* SET (.*{_COLUMN_VERSION}=.*);$/{{
s/, {_COLUMN_VERSION}=[0-9]*//
s/{_COLUMN_VERSION}=[0-9]*\(, \)*//
/ SET ();$/d
}}
"""
"""A script for sed that removes this option from the statements of a dump, and passes the rows of tables on unread."""

_FOR_VERSIONS_BEFORE_17: Final = r"""
/^SET transaction_timeout = /d
/^GRANT /{
s/ WITH INHERIT TRUE GRANTED BY / GRANTED BY /
s/, INHERIT TRUE GRANTED BY / GRANTED BY /
}
/^CREATE DATABASE /{
s/ LOCALE_PROVIDER = builtin//
s/ BUILTIN_LOCALE = '[^']*'//
}
"""
"""The continuation of that script for a server that lacks this setting, this option of roles and built-in locales."""

_TEMPORARY_SETTINGS: Final = {
    "autovacuum": "off",
    "logging_collector": "on",
    "log_directory": "log",
    "archive_mode": "off",
}
_FILLING_SETTINGS: Final = {
    **_TEMPORARY_SETTINGS,
    # An interruption loses nothing: the cluster is then created again.
    **{"fsync": "off", "full_page_writes": "off", "synchronous_commit": "off", "wal_level": "minimal"},
    **{"max_wal_senders": "0", "max_wal_size": f"{_WAL_MAX >> 20}MB", "maintenance_work_mem": "256MB"},
}
_DATABASES_QUERY: Final = "SELECT datname FROM pg_database WHERE datname NOT IN ('template0', 'template1')"
_LZ4_QUERY: Final = "SELECT 'lz4' = ANY (enumvals) FROM pg_settings WHERE name = 'default_toast_compression'"
"""Whether this build supports lz4 compression, which columns may use."""
_SIZE_QUERY: Final = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database"
_OBJECT_COUNTS_QUERY: Final = """
SELECT 'relations ' || relkind::text, count(*) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
  WHERE {own} GROUP BY 1
UNION ALL
SELECT 'constraints ' || contype::text, count(*) FROM pg_constraint JOIN pg_namespace n ON n.oid = connamespace
  WHERE contype <> 'n' AND {own} GROUP BY 1
UNION ALL
SELECT 'functions', count(*) FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace WHERE {own}
UNION ALL
SELECT 'triggers', count(*) FROM pg_trigger WHERE NOT tgisinternal
UNION ALL
SELECT 'roles ' || rolname, 1 FROM pg_roles WHERE rolname !~ '^pg_'
UNION ALL
SELECT 'grants of ' || pg_get_userbyid(roleid) || ' to ' || pg_get_userbyid(member), 1 FROM pg_auth_members
  WHERE pg_get_userbyid(member) !~ '^pg_'
""".format(own="nspname !~ '^(pg_|information_schema$)'")
_TABLES_QUERY: Final = """
SELECT relkind, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
 WHERE relkind IN ('r', 'S') AND nspname !~ '^(pg_|information_schema$)'
"""
_OWN_SETTINGS_QUERY: Final = """
SELECT name, setting FROM pg_file_settings
 WHERE applied AND name NOT LIKE 'lc\\_%' AND name <> 'dynamic_shared_memory_type'
"""

log = Logger()


class VersionMoveFailed(SoraError):
    """The data stays at its former version; the message says why."""


@attrs.frozen
class VersionMove:
    """The conversion of the data of one home directory to another major version."""

    reactor: Reactor
    home: Path
    account: SystemAccount
    former: PostgresBinaries
    target: PostgresBinaries
    socket_dir: Path
    settings: dict[str, str]
    """The settings with which the new server will run."""

    async def run(self, make_cluster: Callable[[PostgresBinaries], Awaitable[Path]]) -> None:
        """Convert the data; `make_cluster` creates an empty cluster. Raises `VersionMoveFailed` with the old data
        intact.
        """
        with act_in(self.home):
            self._check_former_failure()
            size = _measure_data(self.home / "data")
        self._check_free_space(size)
        log.info(
            "converting {size} MB of data from PostgreSQL {former} to {newer}; mail waits until that is done",
            event="moving",
            former=self.former.major,
            newer=self.target.major,
            size=size >> 20,
        )
        began = self.reactor.seconds()
        try:
            draft = await make_cluster(self.target)
            await self._fill_cluster(draft)
        except (ConfigurationInvalid, VersionMoveFailed, OSError, psycopg2.Error) as error:
            remove_tree(self.home / "data.new", self.home)
            reason = "; ".join(error.complaints) if isinstance(error, ConfigurationInvalid) else str(error).strip()
            raise self._record_failure(reason) from None
        with act_in(self.home):
            (draft / _SOURCE_STATE_FILE).write_text(_hash_control_file(self.home / "data"), "ascii")
            sync_path(draft / _SOURCE_STATE_FILE)
            sync_path(draft)
            draft.rename(self.home / READY_DIRECTORY)
        finish_move(self.home)
        took = self.reactor.seconds() - began
        log.info(
            "the data was converted to PostgreSQL {newer} in {took:.0f} s",
            event="moved",
            newer=self.target.major,
            took=took,
        )

    # ------------------------------------------------------------ checks before the start

    @property
    def _failure_file(self) -> Path:
        return self.home / f"not-moved-to-{self.target.major}"

    def _check_former_failure(self) -> None:
        """Raise the error of an earlier attempt, so that a long conversion that fails is not repeated at each start."""
        try:
            reason = self._failure_file.read_text("utf-8").strip()
        except FileNotFoundError:
            return
        if _COLUMN_VERSION in reason:
            # An earlier release of sora failed because of this option.
            self._failure_file.unlink()
            return
        raise VersionMoveFailed(f"{reason} (delete {self._failure_file} to have it tried again)")

    def _record_failure(self, reason: str) -> VersionMoveFailed:
        try:
            with act_in(self.home):
                self._failure_file.write_text(f"{reason}\n", "utf-8")
        except OSError:
            return VersionMoveFailed(reason)
        return VersionMoveFailed(f"{reason} (delete {self._failure_file} to have it tried again)")

    def _check_free_space(self, size: int) -> None:
        needed = size + size // 5 + min(size, _WAL_MAX) + _SPARE_OCTETS
        free = shutil.disk_usage(self.home).free
        if free < needed:
            raise VersionMoveFailed(
                f"{self.home} needs {needed >> 20} MB free for the conversion and has {free >> 20} MB"
            )

    # ------------------------------------------------------------ the conversion

    async def _fill_cluster(self, draft: Path) -> None:
        data = self.home / "data"
        try:
            reading = {**_TEMPORARY_SETTINGS, "default_transaction_read_only": "on"}
            old = await self._start_server(self.former, data, _OLD_PORT, reading)
            new = await self._start_server(self.target, draft, _NEW_PORT, _FILLING_SETTINGS)
            progress_log = Deferred.fromCoroutine(self._log_progress(old, new))
            progress_log.addErrback(_ignore_cancelled)
            try:
                await self._copy_databases(old, new)
            finally:
                progress_log.cancel()
            await self._run_in_thread(_copy_settings, old, new)
            await self._stop_server(draft)
            syncing = ["--sync-only", *startup.make_sync_options(self.target.major)]
            await self._run_program([self.target.initdb, *syncing, "-D", str(draft)])
            new = await self._start_with_final_settings(draft)
            await self._compare_databases(old, new)
        finally:
            # Shut down in order, so that the data on disk needs no recovery.
            await self._stop_server(draft)
            await self._stop_server(data)

    async def _start_server(
        self, binaries: PostgresBinaries, data: Path, port: int, settings: dict[str, str]
    ) -> cluster_status.PostmasterLock:
        """Start a server on a port that only we use."""
        startup.clear_sockets(self.home, self.socket_dir, port)
        arguments = startup.make_server_command(
            binaries.postgres, data, self.account, socket_dir=self.socket_dir, port=port, settings=settings
        )
        child = startup.start_program(self.reactor, arguments)
        return await startup.wait_until_answering(
            self.reactor, data, child.pid, lambda lock: startup.connect(lock).close(), child=child
        )

    async def _start_with_final_settings(self, draft: Path) -> cluster_status.PostmasterLock:
        """Start the new server with its final settings, without the old cluster's own ones if it fails with them."""
        try:
            return await self._start_server(self.target, draft, _NEW_PORT, self.settings)
        except ConfigurationInvalid as error:
            log.warn(
                "PostgreSQL's former settings are not kept: {reason}",
                event="postgres-settings",
                reason="; ".join(error.complaints),
            )
            await self._stop_server(draft)
            with act_in(self.home):
                (draft / "postgresql.auto.conf").write_text("", "ascii")
            return await self._start_server(self.target, draft, _NEW_PORT, self.settings)

    async def _stop_server(self, data: Path) -> None:
        if not await stop_server(self.reactor, data):
            raise VersionMoveFailed(f"the server on {data} does not end")

    async def _run_program(self, command: list[str]) -> None:
        done = await startup.run_program(self.reactor, self.account.make_command(self.home, command))
        if await done.exit_status.wait() != 0:
            raise VersionMoveFailed(f"{Path(command[0]).name}: {done.complaint}")

    async def _copy_databases(self, old: cluster_status.PostmasterLock, new: cluster_status.PostmasterLock) -> None:
        """Copy roles, settings and databases with the newer tools, which support both versions."""
        newest_first = sorted((self.target, self.former), key=lambda binaries: -binaries.major)
        tools = next((binaries for binaries in newest_first if binaries.has_programs(*_DUMP_PROGRAMS)), None)
        if tools is None:
            raise VersionMoveFailed(f"{self.target.directory} and {self.former.directory} have no pg_dump and psql")
        # The administrator's role exists already and causes errors here; `_compare_databases` finds real losses.
        await self._dump_and_load(tools, old, new, "pg_dumpall", "--globals-only", stop=False)
        options = [] if (await self._run_in_thread(_run_query, new, _LZ4_QUERY))[0][0] else ["--no-toast-compression"]
        for (name,) in await self._run_in_thread(_run_query, old, _DATABASES_QUERY):
            create_option = ["--create"] if name != "postgres" else []
            await self._dump_and_load(tools, old, new, "pg_dump", *options, *create_option, "-d", name)

    async def _dump_and_load(
        self,
        tools: PostgresBinaries,
        old: cluster_status.PostmasterLock,
        new: cluster_status.PostmasterLock,
        dump: str,
        *options: str,
        stop: bool = True,
    ) -> None:
        load = f"{quote(tools.get_path('psql'))} -X -q -o /dev/null -v ON_ERROR_STOP={int(stop)} -d postgres"
        load += f" -h {quote(new.socket_dir)} -p {new.port} -U {startup.SUPERUSER}"
        edits = _WITHOUT_COLUMN_VERSION + (_FOR_VERSIONS_BEFORE_17 if self.target.major < 17 else "")
        failed = 'echo "SELECT 1/0;"'
        script = f'{{ "$@" || {failed}; }} | {{ sed {quote(edits)} || {failed}; }} | {load}'
        source = ["-h", old.socket_dir, "-p", str(old.port), "-U", startup.SUPERUSER]
        await self._run_program(["/bin/sh", "-c", script, "sh", tools.get_path(dump), *source, *options])

    async def _log_progress(self, old: cluster_status.PostmasterLock, new: cluster_status.PostmasterLock) -> None:
        total_size = (await self._run_in_thread(_run_query, old, _SIZE_QUERY))[0][0]
        while True:
            await sleep(self.reactor, _PROGRESS_INTERVAL)
            done = (await self._run_in_thread(_run_query, new, _SIZE_QUERY))[0][0]
            log.info(
                "converted {done} MB of about {whole} MB", event="moved-part", done=done >> 20, whole=total_size >> 20
            )

    async def _compare_databases(self, old: cluster_status.PostmasterLock, new: cluster_status.PostmasterLock) -> None:
        """Check that all data has arrived, and update the statistics of the new server. Raises `VersionMoveFailed`."""
        for (name,) in await self._run_in_thread(_run_query, old, _DATABASES_QUERY):
            before, after = await gather([self._run_in_thread(_count_objects, server, name) for server in (old, new)])
            different = sorted(key for key in before.keys() | after.keys() if before.get(key) != after.get(key))
            if different:
                first = different[0]
                raise VersionMoveFailed(
                    f"the converted database {name} differs in {first}: {before.get(first)} before, "
                    f"{after.get(first)} after"
                )
            await self._run_in_thread(_run_query, new, "ANALYZE", name)

    def _run_in_thread(self, function: Callable[..., Any], *arguments: Any) -> Deferred[Any]:
        return run_in_thread(self.reactor, self.reactor.getThreadPool(), function, *arguments)


# ---------------------------------------------------------------- the renames


def finish_move(home: Path) -> None:
    """Finish the renames of a completed cluster after any interruption; does nothing if there is none."""
    ready, data = home / READY_DIRECTORY, home / "data"
    if not is_folder(ready):
        return
    with act_in(home):
        is_outdated = is_folder(data) and (ready / _SOURCE_STATE_FILE).read_text("ascii") != _hash_control_file(data)
    if is_outdated:
        log.warn(
            "{data} was used after its conversion to {ready}, which is discarded",
            event="move-outdated",
            data=data,
            ready=ready,
        )
        with act_in(home):
            shutil.rmtree(ready)
        return
    former = home / f"data.{cluster_status.read_major_version(data)}"
    with act_in(home):
        if is_folder(data):
            shutil.rmtree(former, ignore_errors=True)
            data.rename(former)
        ready.rename(data)
        sync_path(home)


def find_former_data(home: Path) -> list[Path]:
    """Return the data directories of former versions that still exist."""
    return sorted(path for path in home.glob("data.*") if path.suffix[1:].isdigit())


def _hash_control_file(data: Path) -> str:
    """Return a hash that changes whenever a server has run on a data directory."""
    return hashlib.sha256((data / "global" / "pg_control").read_bytes()).hexdigest()


def _measure_data(data: Path) -> int:
    """Return the size of the data to be copied, in octets."""
    total = 0
    for folder, _, files in os.walk(data / "base"):
        total += sum(os.lstat(os.path.join(folder, name)).st_blocks * 512 for name in files)
    return total


# ---------------------------------------------------------------- queries, run in threads


def _run_query(lock: cluster_status.PostmasterLock, question: str, database: str = "postgres") -> list[tuple[Any, ...]]:
    connection = startup.connect(lock, database)
    try:
        with connection.cursor() as cursor:
            cursor.execute(question)
            return list(cursor.fetchall()) if cursor.description is not None else []
    finally:
        connection.close()


def _count_objects(lock: cluster_status.PostmasterLock, database: str) -> dict[str, int]:
    """Return the numbers of a database's objects and of each table's rows, and the values of its sequences."""
    connection = startup.connect(lock, database)
    try:
        with connection.cursor() as cursor:
            cursor.execute(_OBJECT_COUNTS_QUERY)
            counts = {f"number of {kind}": int(count) for kind, count in cursor.fetchall()}
            cursor.execute(_TABLES_QUERY)
            for kind, schema, name in cursor.fetchall():
                expression = sql.SQL("count(*)" if kind == "r" else "last_value")
                cursor.execute(sql.SQL("SELECT {} FROM {}").format(expression, sql.Identifier(schema, name)))
                counts[f"{schema}.{name}"] = int(cursor.fetchone()[0])
            return counts
    finally:
        connection.close()


def _copy_settings(old: cluster_status.PostmasterLock, new: cluster_status.PostmasterLock) -> None:
    """Copy the settings from the old cluster's files; settings that the new version does not know are logged."""
    settings_of_new = set(_run_query(new, _OWN_SETTINGS_QUERY))
    connection = startup.connect(new)
    try:
        with connection.cursor() as cursor:
            for name, value in _run_query(old, _OWN_SETTINGS_QUERY):
                if (name, value) in settings_of_new:
                    continue
                try:
                    cursor.execute(sql.SQL("ALTER SYSTEM SET {} = %s").format(sql.Identifier(name)), (value,))
                except psycopg2.Error as error:
                    log.warn(
                        "PostgreSQL's setting {name} is not kept: {error}",
                        event="postgres-setting",
                        name=name,
                        error=str(error).strip(),
                    )
    finally:
        connection.close()


def _ignore_cancelled(failure: Failure) -> None:
    failure.trap(CancelledError)  # type: ignore[no-untyped-call]
