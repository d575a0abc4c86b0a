"""Everyday commands in a very large inbox, whose cost should not depend on its size: by JMAP and by IMAP."""

import itertools
import re
from collections.abc import Iterator
from datetime import timedelta

from bench.driver import ClientScript, ScriptedConnection, Step
from bench.jmap_client import JmapClient
from bench.measurement import Measurement
from bench.messages import FIRST_DATE
from bench.scripts import make_append, make_command
from bench.servers.server import HOST, WorkloadSkipped, make_address
from bench.servers.sora import SoraServer
from bench.workloads.users import CLICKING_USER

JMAP_KINDS = ("page", "query-changes", "move", "destroy")
IMAP_KINDS = ("changed-since", "expunge")
_ADDRESS = make_address(CLICKING_USER)
_APPENDED_AT_ONCE = 200
_THREAD_LENGTH = 3
_BULK_COUNT = 500
"""Emails of one Email/set."""
_new_numbers = itertools.count(10_000_000)


def _make_message(number: int) -> bytes:
    """Return a short message. Neighbours form conversations."""
    root = number - number % _THREAD_LENGTH
    references = f"References: <{root}.click@example.net>\r\n" * (root != number)
    return (
        f"From: sender{number % 997}@example.net\r\nTo: {_ADDRESS}\r\nSubject: Topic {root}\r\n"
        f"Message-ID: <{number}.click@example.net>\r\n{references}\r\nHello {number}\r\n"
    ).encode()


def _make_appends(numbers: range) -> Iterator[ClientScript]:
    for start in numbers[::_APPENDED_AT_ONCE]:
        command = b"APPEND INBOX"
        for number in range(start, min(numbers.stop, start + _APPENDED_AT_ONCE)):
            raw, moment = _make_message(number), FIRST_DATE + timedelta(seconds=number)
            command += f' "{moment:%d-%b-%Y %H:%M:%S} +0000" {{{len(raw)}+}}\r\n'.encode() + raw
        yield [make_command(command)]


def _open_inbox(measurement: Measurement) -> ScriptedConnection:
    """Return an IMAP connection of the user, whose inbox is filled by the first call."""
    (imap,) = measurement.open_imap(first_user=CLICKING_USER)
    if "clicked inbox" not in measurement.server.prepared:
        measurement.driver.run([(imap, _make_appends(range(measurement.sizes.clicked_inbox)))], seconds=float("inf"))
        measurement.server.settle()
        measurement.server.prepared.add("clicked inbox")
    return imap


def _refill(measurement: Measurement, imap: ScriptedConnection, count: int) -> None:
    """Append as many messages as a workload has taken out of the inbox."""
    numbers = list(itertools.islice(_new_numbers, count))
    measurement.prepare([(imap, _make_appends(range(numbers[0], numbers[-1] + 1)))])


def click_by_jmap(measurement: Measurement, *, kind: str) -> None:
    """Measure requests of one of the `JMAP_KINDS`, once the account is loaded and its threads are linked.

    sora has one worker, so that the measured request finds the account as the preparing ones left it.
    """
    if not isinstance(server := measurement.server, SoraServer):
        raise WorkloadSkipped(f"{server.name} has no JMAP")
    server.set_workers(1)
    imap, client = _open_inbox(measurement), JmapClient(server, _ADDRESS)
    mailboxes = {mailbox["role"]: mailbox["id"] for mailbox in client.call("Mailbox/get")["list"]}
    inbox = {"filter": {"inMailbox": mailboxes["inbox"]}}
    conversations = inbox | {"collapseThreads": True}
    measurement.wait_for_background_work()
    connection = measurement.add_connection((HOST, server.jmap_port))
    page = client.make_step(("Mailbox/get", {}), ("Email/query", conversations | {"limit": 50}), expected=b'"ids"')
    measurement.run_script(connection, page)

    def prepare_step() -> Step:
        if kind == "page":
            (email,) = client.call("Email/get", ids=client.call("Email/query", **inbox, limit=1)["ids"])["list"]
            client.call("Email/set", update={email["id"]: {"keywords": {} if email["keywords"] else {"$seen": True}}})
            return page
        if kind == "query-changes":
            since = {"sinceQueryState": client.call("Email/query", **conversations, limit=1)["queryState"]}
            measurement.run_script(imap, make_append("INBOX", _make_message(next(_new_numbers))))
            return client.make_step(("Email/queryChanges", conversations | since), expected=b'"index"')
        ids = client.call("Email/query", **inbox, position=-_BULK_COUNT)["ids"]
        if kind == "destroy":
            return client.make_step(("Email/set", {"destroy": ids}), expected=b'"notDestroyed":null')
        update = {id: {"mailboxIds": {mailboxes["trash"]: True}} for id in ids}
        return client.make_step(("Email/set", {"update": update}), expected=b'"notUpdated":null')

    items = _BULK_COUNT if kind in ("move", "destroy") else 1
    for _ in range(measurement.sizes.repetitions):
        measurement.measure([(connection, [[prepare_step()]])], items=items)
    if items > 1:
        _refill(measurement, imap, items * measurement.sizes.repetitions)


def click_by_imap(measurement: Measurement, *, kind: str) -> None:
    """Measure one of the `IMAP_KINDS`: CHANGEDSINCE after one change, or STORE and EXPUNGE of one message."""
    imap = _open_inbox(measurement)
    measurement.run_commands(imap, "SELECT INBOX (CONDSTORE)", "UID FETCH 1:* (FLAGS) (CHANGEDSINCE 1)")
    measurement.wait_for_background_work()
    for number in range(1, measurement.sizes.repetitions + 1):
        if kind == "expunge":
            commands = [f"STORE {number} +FLAGS.SILENT (\\Deleted)", "EXPUNGE"]
        else:
            measurement.run_commands(imap, f"STORE {number} +FLAGS (\\Flagged)", f"STORE {number} -FLAGS (\\Flagged)")
            modseq = int(re.findall(rb"MODSEQ \((\d+)\)", imap.answer)[-1])
            commands = [f"UID FETCH 1:* (FLAGS) (CHANGEDSINCE {modseq - 1})"]
        measurement.measure([(imap, [[make_command(command) for command in commands]])])
