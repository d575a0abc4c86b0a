"""What a person does daily in a large inbox with long headers, each time as the first action after a restart.

The server then has nothing of the inbox in memory. It keeps its caches and indexes on the disk.
"""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

from bench.driver import ClientScript, ScriptedConnection
from bench.jmap_client import JmapCall, JmapClient
from bench.measurement import Measurement
from bench.messages import FIRST_DATE, make_message, make_trace_fields
from bench.scripts import make_command
from bench.servers.server import HOST, WorkloadSkipped, make_address
from bench.servers.sora import SoraServer, wait_for_work
from bench.workloads.users import DAY_USER
from sora.storage.interfaces.search_columns import UIDS_IN_PAGE

DAY_KINDS = ("open", "search-from", "search-subject", "mark-read", "webmail-open", "webmail-search-from")
_APPENDED_AT_ONCE = 100
_OWN_HEADER_OCTETS = 500
"""The part of a header that `make_message` writes."""
_UNREAD_COUNT = 500
_ROW_COUNT = 50
_SENDER = "clara.17@example.net"
_ROW_PROPERTIES = ("threadId", "mailboxIds", "keywords", "from", "to", "subject", "receivedAt", "size", "preview")


def _make_appends(message_count: int, header_octets: int) -> Iterator[ClientScript]:
    for start in range(0, message_count, _APPENDED_AT_ONCE):
        command = b"APPEND INBOX"
        for number in range(start, min(message_count, start + _APPENDED_AT_ONCE)):
            raw = make_trace_fields(number, header_octets - _OWN_HEADER_OCTETS) + make_message(number, 2048)
            moment = FIRST_DATE + timedelta(minutes=number)
            command += f' (\\Seen) "{moment:%d-%b-%Y %H:%M:%S} +0000" {{{len(raw)}+}}\r\n'.encode() + raw
        yield [make_command(command)]


def fill_inbox(measurement: Measurement) -> None:
    """Create the user with an inbox of read messages, and wait until the server keeps them as it keeps older mail."""
    server, count = measurement.server, measurement.sizes.day_folder
    server.add_users(DAY_USER, DAY_USER)
    (imap,) = measurement.open_imap(first_user=DAY_USER)
    measurement.driver.run([(imap, _make_appends(count, measurement.sizes.day_header_octets))], seconds=float("inf"))
    server.settle()
    if isinstance(server, SoraServer):
        with server.open_database() as database:
            wait_for_work(lambda: count // UIDS_IN_PAGE - database.count_packed_pages(count), "packed pages")
    measurement.wait_for_background_work()


def _make_imap_script(count: int, kind: str) -> ClientScript:
    commands = {
        "open": [
            "SELECT INBOX",
            "UID SORT (REVERSE DATE) UTF-8 ALL",
            f"FETCH {count - _ROW_COUNT + 1}:* (UID FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODYSTRUCTURE)",
        ],
        "search-from": [f"UID SEARCH FROM {_SENDER}"],
        "search-subject": ['UID SEARCH SUBJECT "invoice number 17"'],
        "mark-read": ["UID STORE 1:* +FLAGS.SILENT (\\Seen)"],
    }
    return [make_command(command) for command in commands[kind]]


def _refer(position: int, name: str, path: str) -> dict[str, Any]:
    return {"#ids": {"resultOf": str(position), "name": name, "path": path}}


def _make_webmail_script(server: SoraServer, kind: str) -> ClientScript:
    """Return the webmail's request for the first rows of a list."""
    client = JmapClient(server, make_address(DAY_USER))
    (inbox,) = client.call("Mailbox/query", filter={"role": "inbox"})["ids"]
    query = {
        "filter": {"inMailbox": inbox} if kind == "webmail-open" else {"from": _SENDER},
        "sort": [{"property": "receivedAt", "isAscending": False}],
        **{"collapseThreads": True, "calculateTotal": True, "limit": _ROW_COUNT},
    }
    calls: list[JmapCall] = [
        ("Email/query", query),
        ("Email/get", _refer(0, "Email/query", "/ids") | {"properties": _ROW_PROPERTIES}),
        ("Thread/get", _refer(1, "Email/get", "/list/*/threadId")),
        ("Email/get", _refer(2, "Thread/get", "/list/*/emailIds") | {"properties": _ROW_PROPERTIES[:4]}),
        ("Mailbox/get", {}),
    ]
    return [client.make_step(*calls, expected=b'"emailIds"')]


def make_script(measurement: Measurement, kind: str) -> ClientScript:
    """Return the script of one of the `DAY_KINDS`."""
    if not kind.startswith("webmail"):
        return _make_imap_script(measurement.sizes.day_folder, kind)
    if not isinstance(server := measurement.server, SoraServer):
        raise WorkloadSkipped(f"{server.name} has no JMAP")
    return _make_webmail_script(server, kind)


def sign_in(measurement: Measurement, kind: str) -> ScriptedConnection:
    """Return the connection for a script. The password is verified, and the inbox selected if the script needs that."""
    if kind.startswith("webmail") and isinstance(server := measurement.server, SoraServer):
        server.find_jmap_account(make_address(DAY_USER))
        return measurement.add_connection((HOST, server.jmap_port))
    return measurement.open_imap(first_user=DAY_USER, mailbox=None if kind == "open" else "INBOX")[0]


def act_after_restart(measurement: Measurement, *, kind: str) -> None:
    """Measure one of the `DAY_KINDS`. The person has done the same on an earlier day."""
    server = measurement.server
    if isinstance(server, SoraServer):
        server.set_workers(1)
    if "day" not in server.prepared:
        fill_inbox(measurement)
        server.prepared.add("day")
    script = make_script(measurement, kind)
    if f"day {kind}" not in server.prepared:
        measurement.run_script(sign_in(measurement, kind), *script)
        measurement.wait_for_background_work()
        server.prepared.add(f"day {kind}")
    if kind == "mark-read":
        (imap,) = measurement.open_imap(first_user=DAY_USER, mailbox="INBOX")
        first = measurement.sizes.day_folder - _UNREAD_COUNT + 1
        measurement.run_commands(imap, f"STORE {first}:* -FLAGS.SILENT (\\Seen)")
    measurement.close_connections()
    server.restart()
    measurement.wait_for_background_work()
    measurement.measure([(sign_in(measurement, kind), [script])])
