"""Records what one version does: `python -m tests.compatible.recording CHECKOUT PUBLISHED OUTPUT PATTERN [FIRST]`.

FIRST is a clone of `FIRST_RELEASE`; without it, the upgraded installation is left out.
Each call finds the same data, because the rows are put back after each change. So one difference causes no others.
"""

import json
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlencode

import click
import psycopg2

from sora.rest.operation import ValuePlace, find_values
from tests.compatible.calls import CallPlanner, SampleCall, name_parameter
from tests.compatible.differences import list_fields
from tests.compatible.installations import ANN, HELP, HOME, INSTALLATIONS, LIST, OUTSIDER, PASSWORD, SampleInstallation
from tests.compatible.samples import MESSAGE_ID, SampleValues, make_files, matches_pattern
from tests.integration.database import server
from tests.support import warm
from tests.support.blocking_clients import expect, request, send_by_lmtp
from tests.support.programs import free_ports
from tests.support.server import TWISTD, launch_cold, start_sora, stop_sora
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

_HOST: Final = "127.0.0.1"
_KEY: Final = "the-key-of-the-operator"
_BASES: Final = {"admin-api": "/api/v1", "user-api": "/user/v1"}
_LOG_READERS: Final = ("trace_message", "messages trace", "get_audit", "audit")
_CONFIGURATION: Final = """
[process]
hostname = "mail.example.org"
workers = 0
[embedded]
state = "{folder}/state"
[database]
hosts = ["{socket}"]
name = "{database}"
user = "sora"
allow_unsafe = true
# The journal would notice that rows are put back.
[catalogue]
enabled = false
[auth]
bcrypt_cost = 10
[relay_queue]
retry_backoff = ["1d"]
[relay]
type = "smtp"
smtp_host = "127.0.0.1:{relay}"
smtp_tls = false
[shared_mailboxes]
enabled = true
[servers.lmtp]
addr = "127.0.0.1:{lmtp}"
[servers.http_api]
addr = "127.0.0.1:{admin-api}"
api_key = "{key}"
[servers.http_user_api]
addr = "127.0.0.1:{user-api}"
"""
_TABLES: Final = """
SELECT relname, string_agg(quote_ident(attname), ', ') FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid
 WHERE relkind IN ('r', 'p') AND NOT relispartition AND relnamespace = 'public'::regnamespace
   AND NOT starts_with(relname, 'schema_') AND attnum > 0 AND NOT attisdropped AND attgenerated = '' GROUP BY 1
"""
_FEEDS: Final = """
SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle' AND starts_with(query, 'LISTEN')
"""


class DeferringRelay(SmtpSink):
    """Takes no mail, so that the server's queue shows all that would leave."""

    def answer_recipient(self, address: str) -> str:
        return "452 4.2.2 later"


class RowSnapshot:
    """A copy of all rows of a database on which a server runs."""

    def __init__(self, database: str) -> None:
        self._cursor = server().connect(database).cursor()
        self._cursor.execute(_TABLES)
        tables = dict(self._cursor.fetchall())
        copies = "".join(f"CREATE TEMP TABLE saved_{name} AS SELECT {tables[name]} FROM {name};" for name in tables)  # noqa: S608
        steps = "".join(
            f"DELETE FROM {name}; INSERT INTO {name} ({columns}) OVERRIDING SYSTEM VALUE TABLE saved_{name};"  # noqa: S608
            for name, columns in tables.items()
        )
        self._cursor.execute(f"BEGIN ISOLATION LEVEL REPEATABLE READ; {copies} COMMIT")
        self._cursor.execute(
            "SET session_replication_role = replica; CREATE PROCEDURE pg_temp.restore_rows() LANGUAGE plpgsql"
            f" AS $$ BEGIN LOCK {', '.join(tables)} IN EXCLUSIVE MODE NOWAIT; {steps} END $$"
        )

    def restore_rows(self) -> None:
        """Put the rows back, and end the server's change feed, so that it empties its caches."""
        wait_until(self._try_to_restore, "the server's jobs to release the tables")
        feeds = wait_until(self._list_feeds, "the change feed")
        self._cursor.execute("SELECT pg_terminate_backend(unnest(%s))", [list(feeds)])
        wait_until(lambda: self._list_feeds() - feeds, "a new change feed")

    def _try_to_restore(self) -> bool:
        try:
            self._cursor.execute("CALL pg_temp.restore_rows()")
        except psycopg2.errors.LockNotAvailable:
            return False
        return True

    def _list_feeds(self) -> set[int]:
        self._cursor.execute(_FEEDS)
        return {pid for (pid,) in self._cursor}


class RecordedServer:
    """A server with the data of an installation, and with its callers."""

    def __init__(self, installation: SampleInstallation, stack: ExitStack, first: Path | None) -> None:
        """`first` is the clone of a release that runs until the data is entered."""
        self._installation = installation
        self._folder = Path(tempfile.mkdtemp(prefix="sora-compatible-"))
        self._ports = dict(zip((*_BASES, "lmtp"), free_ports(3), strict=True))
        database = server().create()
        places = {"folder": self._folder, "socket": server().directory, "database": database, "key": _KEY}
        configuration = _CONFIGURATION.format(relay=stack.enter_context(DeferringRelay()).port, **places, **self._ports)
        for name, text in {**make_files(installation), "sora.toml": configuration}.items():
            (self._folder / name).write_text(text)
        self._start_server(first)
        stack.callback(lambda: stop_sora(self._process))
        self._operator = {"Authorization": f"Bearer {_KEY}"}
        for call in installation.list_calls():
            self._ask_as_operator(*call)
        self._send_message(LIST, "for the queue")
        self._last_queued = wait_until(self._find_deferred_message, "the relay's answer")
        self._message_id = self._ask_as_operator("GET", f"/accounts/{ANN}/messages")["messages"][0]["id"]
        self.callers = self._sign_callers_in()
        """The header fields of each caller, by the interface and the caller's name."""
        # Otherwise the audit log of a domain would be empty.
        administrator = self.callers["admin-api"]["administrator"]
        status, _ = self._send_request(
            "admin-api", "POST", f"/accounts/{ANN}/mailboxes", administrator, {"name": "Notes"}
        )
        expect(status < 300, f"{installation.name}: the administrator is answered {status}")
        # A server writes the trace and the audit log with a delay, or when it stops.
        self._restart_server()
        self._snapshot = RowSnapshot(database)
        self._last_action = ""

    def _find_deferred_message(self) -> int | None:
        queue = self._ask_as_operator("GET", "/relay/queue?status=pending")["messages"]
        return next((message["id"] for message in queue if message["error"]), None)

    def _start_server(self, release: Path | None = None) -> None:
        options: dict[str, Any] = {"ports": self._ports.values()}
        if release is not None:
            options |= {"command": (str(release / ".venv/bin/twistd"), *TWISTD[1:], "sora"), "launch": launch_cold}
        self._process = start_sora(self._folder / "sora.toml", self._folder / "log", **options)

    def _restart_server(self) -> None:
        stop_sora(self._process)
        self._start_server()

    def _remove_late_records(self) -> None:
        """Remove what earlier calls add to the trace and the audit log. The server writes that with a delay."""
        self._restart_server()
        self._snapshot.restore_rows()

    def _send_request(self, interface: str, method: str, path: str, headers: dict[str, str], body: Any) -> Any:
        return request((_HOST, self._ports[interface]), method, _BASES[interface] + path, headers, body)[:2]

    def _ask_as_operator(self, method: str, path: str, body: Any = None) -> Any:
        status, answer = self._send_request("admin-api", method, path, self._operator, body)
        expect(status < 300, f"{self._installation.name}: {method} {path} is answered {status} {answer}")
        return answer

    def _sign_callers_in(self) -> dict[str, dict[str, dict[str, str]]]:
        callers = {"operator": self._operator, "anonymous": {}}
        for name, limits in self._installation.keys:
            key = self._ask_as_operator("POST", "/api-keys", {"name": name, **limits})["key"]
            callers[name] = {"Authorization": f"Bearer {key}"}
        origin = f"http://{_HOST}:{self._ports['admin-api']}"
        form = {"action": "sign-in", "address": HELP, "password": PASSWORD, "page": f"{origin}/dashboard"}
        fields = request((_HOST, self._ports["admin-api"]), "POST", "/dashboard/session", {"Origin": origin}, form)[2]
        domain = HOME if "domains" in self._installation.administrator else "*"
        cookie = fields["Set-Cookie"].partition(";")[0]
        callers["administrator"] = {"Cookie": cookie, "Origin": origin, "Sora-Domain": domain}
        _, session = self._send_request("user-api", "POST", "/auth/login", {}, {"email": ANN, "password": PASSWORD})
        users = {"user": {"Authorization": f"Bearer {session['token']}"}, "anonymous-user": {}}
        return {"admin-api": callers, "user-api": users, "command": {"command": {}}}

    def record_call(self, call: SampleCall, headers: dict[str, str]) -> dict[str, Any]:
        """Return the status and the fields of a call's answer and, after a change, the places of new messages."""
        values = json.loads(json.dumps(call.values).replace(MESSAGE_ID, self._message_id))
        if call.action in _LOG_READERS and call.action != self._last_action:
            self._remove_late_records()
        self._last_action = call.action
        if call.interface == "command":
            status, answer = self._run_command(call, values)
        else:
            status, answer = self._call_operation(call, values, headers)
        result = {"status": status, "fields": sorted(list_fields(answer)), "text": str(answer)[:300], "mail": {}}
        if call.is_changing and status < 400:
            result["mail"] = self.trace_messages()
            if MESSAGE_ID in str(call.values):
                # A server does not expect a removed message to return under its UID.
                self._restart_server()
        return result

    def _call_operation(self, call: SampleCall, values: dict[str, Any], headers: dict[str, str]) -> tuple[int, Any]:
        path, query, body = call.declaration.path, {}, None
        for name, value in values.items():
            match find_values(call.declaration.command)[name][0].place:
                case ValuePlace.PATH:
                    path = path.replace(f"{{{name}}}", quote(str(value), safe="@"))
                case ValuePlace.QUERY:
                    value_or_member = value[0] if isinstance(value, list) else value
                    query[name] = json.dumps(value) if isinstance(value, bool) else value_or_member
                case ValuePlace.BODY:
                    body = {**(body or {}), name: value}
                case ValuePlace.RAW_BODY:
                    body = value.encode()
        return self._send_request(call.interface, call.declaration.method, f"{path}?{urlencode(query)}", headers, body)

    def _run_command(self, call: SampleCall, values: dict[str, Any]) -> tuple[int, Any]:
        words = [*call.action.split(), "--config", "sora.toml"]
        for parameter in call.declaration.params:
            if (value := values.get(name_parameter(parameter))) is not None:
                words += parameter.opts[:1] if isinstance(parameter, click.Option) else []
                words += [] if value is True else [str(value)]
        self._make_maildir()
        done = warm.run("sora-admin", *words, cwd=self._folder, expect=None)
        # Lists have a line of JSON for each record.
        output = done.stdout.rstrip().rpartition("\n")[2] if done.stdout.startswith('{"') else done.stdout
        try:
            return done.returncode, json.loads(output)
        except ValueError:
            return done.returncode, " ".join((done.stderr + done.stdout).split())

    def _make_maildir(self) -> None:
        maildir = self._folder / "Maildir"
        shutil.rmtree(maildir, ignore_errors=True)
        for name in ("cur", "new", "tmp"):
            (maildir / name).mkdir(parents=True)
        shutil.copy(self._folder / "message.eml", maildir / "new/1700000000.1.example")

    def _send_message(self, recipient: str, subject: str) -> str:
        message = f"From: {OUTSIDER}\r\nTo: {recipient}\r\nSubject: {subject}\r\n\r\nText.\r\n"
        return send_by_lmtp((_HOST, self._ports["lmtp"]), "sender@outside.example", recipient, message.encode())[:3]

    def trace_messages(self) -> dict[str, list[str]]:
        """Send a message to each address, return the replies and the places of the copies, and put the rows back."""
        places = {address: [self._send_message(address, address)] for address in self._installation.recipients}
        for account in self._ask_as_operator("GET", "/accounts")["accounts"]:
            if account["messages"] and account["status"] != "deleted":
                for found in self._ask_as_operator("GET", f"/accounts/{account['email']}/messages")["messages"]:
                    if found["subject"] in places:
                        places[found["subject"]].append(f"{account['email']}/{found['mailbox_path']}")
        queue = self._ask_as_operator("GET", f"/relay/queue?after={self._last_queued}")["messages"]
        places["the relay"] = [f"{one['reason']} to {one['recipient']}" for one in queue]
        self._snapshot.restore_rows()
        return {address: sorted(found) for address, found in places.items()}


def record_installation(
    installation: SampleInstallation, published: str, pattern: str, first: Path
) -> Iterator[tuple[str, Any]]:
    """Yield the name and the result of each call whose name matches a pattern."""
    with ExitStack() as stack:
        running = RecordedServer(installation, stack, first if installation.is_upgraded else None)
        first_places = running.trace_messages()
        yield installation.name, {"status": 0, "fields": [], "text": "", "mail": first_places}
        for call in CallPlanner(SampleValues(installation), published).list_calls():
            for caller, headers in running.callers[call.interface].items():
                name = f"{installation.name}: {caller}: {call.action} {call.variation}".strip()
                if matches_pattern(name, pattern) and matches_pattern(call.action, installation.actions):
                    yield name, running.record_call(call, headers)
        expect(running.trace_messages() == first_places, f"{installation.name}: a call has left a change behind")


def main(checkout: str, published: str, output: str, pattern: str, first: str = "") -> None:
    warm.use_own_template(Path(checkout, ".venv/bin/python"))
    results: dict[str, Any] = {}
    for installation in INSTALLATIONS:
        if installation.is_upgraded and not first:
            continue
        results.update(record_installation(installation, Path(published).read_text(), pattern, Path(first)))
        print(f"{checkout}: the {installation.name} is done, after {len(results)} calls", flush=True)
    Path(output).write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main(*sys.argv[1:])
