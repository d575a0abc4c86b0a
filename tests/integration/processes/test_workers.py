"""Tests with real parent, worker and jobs processes: load distribution, kills, restarts, stops and metrics."""

import imaplib
import os
import re
import signal
import smtplib
import socket
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from unittest import mock

import psycopg2
from twisted.internet.defer import Deferred

from sora.admin.client.server_caller import connect_to_server
from sora.administration.operations.accounts import get_account
from sora.app.control.client import send_control_request
from sora.core.processes.process_requests import CONNECTIONS_COUNT
from sora.embedded.postgres import find_running_server
from sora.observe import metrics
from tests.integration.database import server
from tests.integration.processes.process_case import DEMO, LIMIT, ProcessTests
from tests.integration.processes.worker_processes import (
    HOST,
    Senders,
    children,
    exists,
    inodes_of,
    opened,
    parsers,
    server_of,
    sockets_of,
    templates,
)
from tests.support.long import long_test
from tests.support.package_resources import share_in_package
from tests.support.prepared import make_state
from tests.support.programs import free_ports
from tests.support.warm import Started


class WorkerTests(ProcessTests):
    """A server with two workers."""

    workers = 2

    def setUp(self) -> None:
        super().setUp()
        make_state(self.state)

    def configure(self, *tables: str) -> None:
        super().configure(f"[process]\nworkers = {self.workers}\n", *tables)

    def serve(self) -> Started:
        """Start the server and wait until it is ready."""
        process = self.twistd()
        self.wait_for_output("ls '")
        return process

    def client(self) -> imaplib.IMAP4:
        """Sign in and select the inbox."""
        client = imaplib.IMAP4(HOST, self.imap, timeout=LIMIT)
        self.addCleanup(client.shutdown)
        client.login(DEMO, self.password())
        client.select("INBOX")
        return client

    def client_in(self, process: Started, slot: str) -> imaplib.IMAP4:
        """Return a client of one worker."""
        while True:
            client = self.client()
            if server_of(client.sock, process.pid) == slot:
                return client

    def idler_in(self, process: Started, slot: str) -> imaplib.IMAP4:
        """Return a client of one worker that is in IDLE."""
        client = self.client_in(process, slot)
        client.send(b"i IDLE\r\n")
        self.assertTrue(client.readline().startswith(b"+ "))
        return client

    def sender_in(self, process: Started, slot: str) -> smtplib.LMTP:
        """Return an LMTP connection to one worker."""
        while True:
            client = smtplib.LMTP(HOST, self.lmtp, local_hostname="client.example")
            client.ehlo()
            assert client.sock is not None
            if server_of(client.sock, process.pid) == slot:
                self.addCleanup(client.close)
                return client
            client.close()

    def subjects(self) -> list[str]:
        """Return the subjects of all messages in the inbox."""
        return re.findall(r"Subject: (\S+)\r\n", b"".join(data for _, data in self.inbox()).decode())

    def execute(self, *statements: str) -> None:
        """Change the database without the server."""
        place = find_running_server(self.state)
        assert place is not None
        with (
            closing(psycopg2.connect(host=place["socket_dir"], user=place["user"], dbname=place["dbname"])) as database,
            database,
            database.cursor() as cursor,
        ):
            for statement in statements:
                cursor.execute(statement)

    def deliver(self, sender: smtplib.LMTP, subject: str) -> None:
        """Deliver one message."""
        text = f"From: bob@example.net\r\nSubject: {subject}\r\n\r\nhello\r\n"
        self.assertEqual(sender.sendmail("bob@example.net", [DEMO], text), {})


@share_in_package
def get_shared_server(stack: ExitStack) -> tuple[WorkerTests, Started]:
    """Return a running server with the default configuration, and the owner of its files and ports."""
    owner = WorkerTests()
    owner.addCleanup = stack.callback  # type: ignore[method-assign,assignment]
    owner.setUp()
    return owner, owner.serve()


class SharedServerTests(WorkerTests):
    """Tests that change neither the processes nor the configuration of their server. Each gets an empty inbox."""

    def setUp(self) -> None:
        owner, self.process = get_shared_server()
        self.state, self.log, self.imap, self.lmtp = owner.state, owner.log, owner.imap, owner.lmtp
        client = self.client()
        client.uid("STORE", "1:*", "+FLAGS.SILENT", r"(\Deleted)")
        client.expunge()

    def test_connections_are_spread_evenly_over_workers(self) -> None:
        clients = []
        for _ in range(200):
            client = socket.create_connection((HOST, self.imap), timeout=LIMIT)
            self.addCleanup(client.close)
            self.assertTrue(client.recv(200).startswith(b"* OK"))
            clients.append(client)
        inodes = inodes_of(*clients)
        counts = {slot: len(sockets_of(pid) & inodes) for slot, pid in children(self.process.pid).items()}
        self.assertEqual(counts.pop("jobs"), 0)
        self.assertEqual(sum(counts.values()), 200)
        # 100 each, and five times the standard deviation.
        self.assertGreater(min(counts.values()), 65, counts)

    def test_client_in_imap_idle_is_told_of_mail_that_another_worker_delivered(self) -> None:
        idler = self.idler_in(self.process, "0")
        sender = self.sender_in(self.process, "1")
        self.deliver(sender, "news")
        while not (line := idler.readline()).endswith(b" EXISTS\r\n"):
            self.assertTrue(line, "the server hung up")

    # Covers P11 of docs/develop/test-cases.md.
    @long_test
    def test_imap_noop_reports_a_flag_change_made_through_another_worker(self) -> None:
        one, other = self.client_in(self.process, "0"), self.client_in(self.process, "1")
        one.append("INBOX", "", "", b"Subject: news\r\n\r\n")
        one.noop()
        for number in range(1, 101):
            for _ in range(3):
                # So that the next one needs no database.
                other.noop()
            other.response("FETCH")
            one.store("1", "-+"[number % 2] + "FLAGS.SILENT", r"(\Seen)")
            other.noop()
            self.assertIn(b"Seen" if number % 2 else b"FLAGS", other.response("FETCH")[1][0], number)

    # Covers P11 of docs/develop/test-cases.md.
    @long_test
    def test_imap_fetch_and_search_see_a_flag_change_made_through_another_worker(self) -> None:
        one, other = self.client_in(self.process, "0"), self.client_in(self.process, "1")
        one.append("INBOX", "", "", b"Subject: news\r\n\r\n")
        for client in (one, other):
            client.noop()
        questions: dict[str, Callable[[], bool]] = {
            "FETCH": lambda: b"Seen" in other.fetch("1", "(FLAGS)")[1][-1],
            "SEARCH": lambda: other.search(None, "SEEN")[1] == [b"1"],
            "SORT": lambda: other.sort("(DATE)", "UTF-8", "SEEN")[1] == [b"1"],
            "THREAD": lambda: other.thread("REFERENCES", "UTF-8", "SEEN")[1] == [b"(1)"],
        }
        for name, is_seen in questions.items():
            for number in range(1, 21):
                one.store("1", "-+"[number % 2] + "FLAGS.SILENT", r"(\Seen)")
                self.assertEqual(is_seen(), bool(number % 2), (name, number))

    def test_imap_fetch_returns_no_stale_cached_data_after_another_worker_changes_the_mailbox(self) -> None:
        one, other = self.client_in(self.process, "0"), self.client_in(self.process, "1")

        def fetch_flags(client: imaplib.IMAP4, number: str = "1") -> bytes:
            """Return the FETCH response for a message."""
            found = client.fetch(number, "(ENVELOPE BODY.PEEK[HEADER.FIELDS (SUBJECT)])")[1]
            return b"".join(piece if isinstance(piece, bytes) else b"".join(piece) for piece in found if piece)

        for number in ("first", "second"):
            one.append("INBOX", "", "", f"Subject: {number}\r\n\r\n".encode())
        for client in (one, other):
            client.noop()
            self.assertEqual(fetch_flags(client), fetch_flags(client))
        # Another worker expunges a message.
        one.store("1", "+FLAGS", r"(\Deleted)")
        one.expunge()
        other.noop()
        self.assertIn(b"second", fetch_flags(other))
        # A mailbox is made anew.
        for subject in ("before", "after"):
            one.create("Box")
            one.append("Box", "", "", f"Subject: {subject}\r\n\r\n".encode())
            other.select("Box")
            self.assertEqual(fetch_flags(other).count(subject.encode()), 2)
            other.unselect()
            one.delete("Box")
        # New descriptions also reach mailboxes that no session has open.
        self.execute(
            "UPDATE bodies SET envelope = '(better)', summary = NULL", "SELECT announce_to(-1, id, 1) FROM mailboxes"
        )
        other.select("INBOX")
        for client in (one, other):
            self.until(lambda client=client: b"ENVELOPE (better)" in fetch_flags(client))

    def test_fork_server_and_its_children_have_exactly_one_socket_in_common(self) -> None:
        [template] = templates(self.process.pid)
        found = [sockets_of(pid) for pid in (template, *children(self.process.pid).values())]
        common = set.intersection(*found)
        self.assertEqual(len(common), 1, found)
        self.assertEqual(sum(len(one - common) for one in found), len(set.union(*found) - common), found)


@long_test
class ServingTests(WorkerTests):
    def test_child_processes_import_no_modules_from_the_working_directory(self) -> None:
        folder = self.directory / "somewhere"
        (folder / "sora").mkdir(parents=True)
        for module in ("calendar.py", "sora/__init__.py"):
            (folder / module).write_text("raise SystemExit('not this one')\n")
        process = self.twistd(folder=folder, is_warm=False)
        self.wait_for_output("ls '")
        self.assertEqual(set(children(process.pid)), {"0", "1", "jobs"})
        self.assertNotIn("not this one", self.log.read_text())

    def test_limit_of_connections_holds_for_all_workers_together(self) -> None:
        (port,) = free_ports(1)
        narrow = f'[servers.narrow]\ntype = "imap"\naddr = "{HOST}:{port}"\nmax_connections_per_user = 2\n'
        self.configure(narrow)
        process = self.serve()

        def try_login(slot: str) -> imaplib.IMAP4 | None:
            """Log in to one worker; return None if the login is refused."""
            while True:
                client = imaplib.IMAP4(HOST, port, timeout=LIMIT)
                self.addCleanup(client.sock.close)
                if server_of(client.sock, process.pid) == slot:
                    break
                client.logout()
            try:
                client.login(DEMO, self.password())
            except imaplib.IMAP4.error as error:
                self.assertIn("[LIMIT]", str(error))
                return None
            return client

        inside = [try_login("0"), try_login("0")]

        def full() -> bool:
            further = try_login("1")
            if further is not None:
                further.logout()
            return further is None

        self.until(full)
        assert inside[0] is not None
        inside[0].logout()
        self.until(lambda: try_login("1") is not None)

    def test_workers_share_the_search_cache_until_it_is_invalidated(self) -> None:
        process = self.serve()
        one, other = self.client_in(process, "0"), self.client_in(process, "1")
        count = 100
        for number in range(count):
            one.append("INBOX", "", "", f"Subject: {number:03}\r\n\r\n".encode())
        one.noop()
        other.noop()

        def order(client: imaplib.IMAP4) -> list[int]:
            return [int(number) for number in client.sort("(SUBJECT)", "UTF-8", "SUBJECT", '""')[1][0].split()]

        forth = [*range(1, count + 1)]
        self.assertEqual(order(one), forth)
        # The change is not announced, so only a query of the database would see it.
        self.execute("UPDATE bodies SET base_subject = to_char(999 - base_subject::integer, 'FM000')")
        self.assertEqual(order(other), forth)
        self.execute("SELECT announce_to(-1, id, 1) FROM mailboxes")
        for client in (other, one):
            self.until(lambda client=client: order(client) == forth[::-1])

    def test_unix_socket_listener_accepts_mail_before_and_after_a_rolling_restart(self) -> None:
        path = self.directory / "lmtp"
        text = f'[servers.local]\ntype = "lmtp"\naddr = "unix:{path}"\n'
        self.configure(text)
        process = self.serve()
        for subject in ("one", "two"):
            with smtplib.LMTP(str(path)) as sender:
                self.deliver(sender, subject)
            process.send_signal(signal.SIGUSR2)
            self.wait_for_log("all child processes were replaced")
        self.assertEqual(self.subjects(), ["one", "two"])
        process.terminate()
        process.wait(LIMIT)
        self.assertFalse(path.exists())


class ConnectionBudgetTests(WorkerTests):
    """A database that allows few connections."""

    workers = 3

    @long_test
    def test_worker_count_is_reduced_to_fit_database_connection_limit(self) -> None:
        postgres = server()
        name = postgres.create()
        self.addCleanup(postgres.drop, name)
        postgres.execute("postgres", f"ALTER DATABASE {name} CONNECTION LIMIT 17")
        place = f'hosts = ["{postgres.directory}"]\nport = {postgres.port}\nname = "{name}"\nallow_unsafe = true\n'
        self.configure(f"[database]\n{place}")
        process = self.twistd()
        self.wait_for_log("listening on")
        self.assertIn("2 of 3 workers are used: PostgreSQL gives 17 more connections", self.log.read_text())
        self.assertEqual(set(children(process.pid)), {"0", "1", "jobs"})


# Covers P8 of docs/develop/test-cases.md.
class CrashTests(WorkerTests):
    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    def test_killed_worker_loses_no_acknowledged_mail(self) -> None:
        process = self.serve()
        other = self.client_in(process, "1")
        idler = self.idler_in(process, "1")
        victim = children(process.pid)["0"]
        with Senders(self.lmtp) as senders:
            senders.wait_for(20)
            os.kill(victim, signal.SIGKILL)
            self.until(lambda: "child 0 serves again" in self.log.read_text())
            self.assertEqual(other.noop()[0], "OK")
            os.kill(children(process.pid)["jobs"], signal.SIGKILL)
            self.wait_for_log("child jobs serves again")
            senders.wait_for(20)
        self.assertEqual(senders.refused, [])
        subjects = self.subjects()
        self.assertEqual(set(senders.acknowledged) - set(subjects), set())
        self.assertEqual(len(subjects), len(set(subjects)))
        self.assertEqual(other.noop()[0], "OK")
        idler.send(b"DONE\r\n")
        while not (line := idler.readline()).startswith(b"i "):
            self.assertTrue(line, "the server hung up")
        # New clients are also served by the replacement worker.
        self.assertEqual(self.client_in(process, "0").noop()[0], "OK")

    @long_test
    def test_killing_the_parent_process_also_ends_its_workers_and_postgresql(self) -> None:
        process = self.serve()
        idler = self.idler_in(process, "0")
        left = children(process.pid).values()
        self.assertEqual(len(left), 3)
        process.kill()
        process.wait()
        self.assertIn(b"BYE", idler.readline())
        self.until(lambda: not any(map(exists, left)))
        self.assertIsNone(find_running_server(self.state))
        # And the state is good for the next.
        self.serve()
        self.assertEqual(self.inbox(), [])

    def are_ports_free(self) -> bool:
        """Return whether no process listens on the server's ports."""
        try:
            with socket.create_server((HOST, self.imap)), socket.create_server((HOST, self.lmtp)):
                return True
        except OSError:
            return False

    @long_test
    def test_server_can_start_again_after_sigkill_as_soon_as_its_ports_are_free_and_keeps_its_mail(self) -> None:
        for number in range(2):
            process = self.serve()
            with smtplib.LMTP(HOST, self.lmtp) as sender:
                self.deliver(sender, f"m{number}")
            process.kill()
            process.wait()
            # The workers listen until they notice that their parent is gone. They and PostgreSQL end later still.
            self.until(self.are_ports_free)
            self.output.write_text("")
        self.serve()
        self.assertEqual(self.subjects(), ["m0", "m1"])


@long_test
class TemplateTests(WorkerTests):
    """The process that children are forked from."""

    def replace(self, worker: int) -> None:
        """Kill worker 0 and wait for the next."""
        os.kill(worker, signal.SIGKILL)
        self.wait_for_log("child 0 serves again")

    def test_parsing_process_exits_when_the_server_stops(self) -> None:
        process = self.serve()
        self.assertEqual(parsers(process.pid), [])
        with smtplib.LMTP(HOST, self.lmtp) as sender:
            sender.sendmail("a@example.net", DEMO, "Subject: large\r\n\r\n" + "some text\r\n" * 20_000)
        [parser] = parsers(process.pid)
        self.assertEqual(self.subjects(), ["large"])
        process.terminate()
        process.wait()
        self.until(lambda: not exists(parser))

    def test_killed_fork_server_is_replaced_without_affecting_clients(self) -> None:
        process = self.serve()
        before, client = children(process.pid), self.client_in(process, "0")
        [template] = templates(process.pid)
        os.kill(template, signal.SIGKILL)
        self.wait_for_log("the fork server was ended by signal 9")
        self.assertEqual(client.noop()[0], "OK")
        self.replace(before["0"])
        self.assertEqual(len(templates(process.pid)), 1)
        # Children whose template is gone also stop cleanly, and the parent waits for them.
        process.terminate()
        self.assertEqual(process.wait(LIMIT), 0)
        self.assertFalse(any(map(exists, before.values())))

    def test_rolling_restart_is_cancelled_if_new_code_fails_to_load(self) -> None:
        module = self.directory / "sitecustomize.py"
        module.write_text("")
        with mock.patch.dict(os.environ, PYTHONPATH=str(self.directory)):
            process = self.serve()
        before, first = children(process.pid), templates(process.pid)
        module.write_text("raise SystemExit(1)")
        process.send_signal(signal.SIGUSR2)
        self.wait_for_log("the new fork server failed, the restart is cancelled: it ended with status 1")
        self.assertEqual((children(process.pid), templates(process.pid)), (before, first))
        self.replace(before["0"])
        module.write_text("")
        process.send_signal(signal.SIGUSR2)
        self.wait_for_log("all child processes were replaced")
        self.until(lambda: not exists(first[0]))
        self.assertEqual(len(templates(process.pid)), 1)


# Covers P8 of docs/develop/test-cases.md.
class RestartTests(WorkerTests):
    # Covers U1 of docs/develop/test-cases.md.
    @long_test
    def test_rolling_restart_under_load_drops_no_delivery(self) -> None:
        process = self.serve()
        before = children(process.pid)
        with Senders(self.lmtp, pause=0.05) as senders:
            senders.wait_for(10)
            process.send_signal(signal.SIGUSR2)
            self.wait_for_log("all child processes were replaced")
            senders.wait_for(10)
        self.assertEqual((senders.refused, senders.unanswered), ([], []))
        self.assertEqual(sorted(self.subjects()), sorted(senders.acknowledged))
        after = children(process.pid)
        self.assertEqual(after.keys(), before.keys())
        self.assertFalse(set(after.values()) & set(before.values()))
        self.assertFalse(any(map(exists, before.values())))

    # Covers U1 of docs/develop/test-cases.md.
    @long_test
    def test_sighup_applies_reloadable_settings_without_closing_connections(self) -> None:
        process = self.serve()
        before = children(process.pid)
        idlers = [self.idler_in(process, slot) for slot in ("0", "1")]
        more = '[servers.more]\ntype = "lmtp"\naddr = "127.0.0.1:1"\n'
        self.configure("[limits]\nmax_connections = 2\n", more)
        process.send_signal(signal.SIGHUP)
        self.wait_for_log("taken over: limits.max_connections; only with a restart of the server: servers.more")
        # The parent logs before the workers have the settings. A request follows them through the same channel.
        send_control_request(self.state, CONNECTIONS_COUNT, {})
        for _ in range(10):
            # Enough for either worker to have had some.
            with socket.create_connection((HOST, self.imap), timeout=LIMIT) as client:
                self.assertTrue(client.recv(200).startswith(b"* BYE [LIMIT]"))
        with smtplib.LMTP(HOST, self.lmtp) as sender:
            self.deliver(sender, "news")
        for idler in idlers:
            while not (line := idler.readline()).endswith(b" EXISTS\r\n"):
                self.assertTrue(line, "the server hung up")
        self.assertEqual(children(process.pid), before)

    @long_test
    def test_sighup_restarts_child_processes_only_if_the_configuration_is_valid(self) -> None:
        process = self.serve()
        before = children(process.pid)
        idler = self.idler_in(process, "0")
        self.configure("[limits]\nmessage_max = 3\n")
        process.send_signal(signal.SIGHUP)
        self.wait_for_log("the present configuration stays in force: ")
        self.assertEqual(children(process.pid), before)
        small = '[limits]\nmessage_max = "2kb"\n[storage]\nstaging_max = "1kb"\n'
        self.configure(small, '[servers.more]\ntype = "lmtp"\naddr = "127.0.0.1:1"\n')
        process.send_signal(signal.SIGHUP)
        self.assertTrue(idler.readline().startswith(b"* BYE "))
        self.wait_for_log(
            "taken over by new processes: storage.staging_max, limits.message_max; only with a restart of the server"
        )
        self.wait_for_log("all child processes were replaced")
        with smtplib.LMTP(HOST, self.lmtp) as sender:
            sender.ehlo()
            self.assertEqual(sender.esmtp_features["size"], "2048")


class LogTests(WorkerTests):
    def written(self, process: Started, file: Path) -> int:
        """Return how many of the server's processes have a file open."""
        return sum(file in opened(pid) for pid in (process.pid, *children(process.pid).values()))

    @long_test
    def test_all_processes_reopen_a_rotated_log_file_and_apply_a_new_log_level(self) -> None:
        folder = self.directory / "logs"
        folder.mkdir()
        file, moved = folder / "sora.log", folder / "sora.log.1"
        self.configure(f'[logging]\noutput = "{file}"\n')
        process = self.serve()
        senders = [self.sender_in(process, slot) for slot in ("0", "1")]
        for sender in senders:
            self.deliver(sender, "one")
        for slot in ("0", "1"):
            self.until(lambda: re.search(rf"message from .* slot={slot} ", file.read_text()))  # noqa: B023
        file.rename(moved)
        process.send_signal(signal.SIGUSR1)
        self.until(lambda: (self.written(process, moved), self.written(process, file)) == (0, 4))
        self.configure(f'[logging]\noutput = "{file}"\nlevel = "warn"\n')
        process.send_signal(signal.SIGHUP)
        self.wait_for_log("taken over: logging.level", file)

        def silent() -> bool:
            before = file.read_text().count("message from")
            # Log lines are written with a delay: some would have appeared by the last of these deliveries.
            for sender in senders * 5:
                self.deliver(sender, "two")
            return file.read_text().count("message from") == before

        self.until(silent)


# Covers P8 of docs/develop/test-cases.md.
@long_test
class StopTests(WorkerTests):
    # Covers U1 of docs/develop/test-cases.md.
    def test_server_shutdown_refuses_new_clients_but_finishes_a_running_delivery(self) -> None:
        process = self.serve()
        left = children(process.pid).values()
        idlers = [self.idler_in(process, slot) for slot in ("0", "1")]
        sender = self.sender_in(process, "0")
        sender.mail("bob@example.net")
        sender.rcpt(DEMO)
        sender.putcmd("data")
        self.assertEqual(sender.getreply()[0], 354)
        process.terminate()
        for idler in idlers:
            self.assertTrue(idler.readline().startswith(b"* BYE "))
        self.assertRaises(ConnectionRefusedError, socket.create_connection, (HOST, self.imap), 5)
        sender.send("Subject: last\r\n\r\nhello\r\n.\r\n")
        self.assertEqual(sender.getreply()[0], 250)
        self.assertEqual(process.wait(LIMIT), 0)
        self.assertFalse(any(map(exists, left)))
        self.assertIsNone(find_running_server(self.state))
        self.serve()
        self.assertEqual(self.subjects(), ["last"])

    # Covers U1 of docs/develop/test-cases.md.
    def test_second_termination_signal_stops_the_server_immediately(self) -> None:
        process = self.serve()
        left = children(process.pid).values()
        sender = self.sender_in(process, "0")
        sender.mail("bob@example.net")
        process.terminate()
        self.until(lambda: not exists(children(process.pid).get("jobs", 0)))
        self.assertIsNone(process.poll())
        process.send_signal(signal.SIGINT)
        self.assertEqual(process.wait(LIMIT), 1)
        self.until(lambda: not any(map(exists, left)))
        self.until(lambda: find_running_server(self.state) is None)


class MetricsTests(WorkerTests):
    def setUp(self) -> None:
        super().setUp()
        [self.port] = free_ports(1)
        self.configure(f'[servers.metrics]\naddr = "{HOST}:{self.port}"\napi_key = "sesame"\n')

    def metrics(self, **wanted: float) -> dict[str, float]:
        """Poll the metrics until they have the wanted values; the server caches them briefly."""
        deadline = time.monotonic() + LIMIT
        while True:
            told = self._fetch_metrics()
            if all(
                sum(value for name, value in told.items() if name.partition("{")[0] == key) == n
                for key, n in wanted.items()
            ):
                return told
            self.assertLess(time.monotonic(), deadline, {name: told.get(name) for name in wanted})
            time.sleep(0.05)

    def _fetch_metrics(self) -> dict[str, float]:
        request = urllib.request.Request(
            f"http://{HOST}:{self.port}/metrics", headers={"Authorization": "Bearer sesame"}
        )
        with urllib.request.urlopen(request, timeout=LIMIT) as answer:  # noqa: S310
            lines = answer.read().decode().splitlines()
        return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines if line[:1] != "#")}

    def readiness(self) -> str:
        """Return the response to a readiness probe without a key."""
        try:
            with urllib.request.urlopen(f"http://{HOST}:{self.port}/readyz", timeout=LIMIT) as answer:
                return str(answer.read().decode())
        except urllib.error.HTTPError as error:
            with error:
                return error.read().decode()

    @long_test
    def test_readiness_probe_succeeds_while_at_least_one_worker_answers(self) -> None:
        process = self.serve()
        self.assertEqual(self.readiness(), "ok\n")
        workers = [pid for slot, pid in children(process.pid).items() if slot != "jobs"]
        try:
            for pid in workers:
                os.kill(pid, signal.SIGSTOP)
            self.until(lambda: self.readiness() == "no worker answers\n")
            os.kill(workers[0], signal.SIGCONT)
            self.until(lambda: self.readiness() == "ok\n")
        finally:
            for pid in workers:
                os.kill(pid, signal.SIGCONT)

    def status_without_key(self) -> int:
        """Return the status of a metrics request without a key."""
        with self.assertRaises(urllib.error.HTTPError) as caught:
            urllib.request.urlopen(f"http://{HOST}:{self.port}/metrics", timeout=LIMIT)
        caught.exception.close()
        return caught.exception.code

    @long_test
    def test_metrics_cover_all_processes_and_counters_never_decrease(self) -> None:
        process = self.serve()
        for number, slot in enumerate(("0", "1", "1")):
            self.deliver(self.sender_in(process, slot), f"m{number}")
        clients = [self.client_in(process, slot) for slot in ("0", "1")]
        self.assertEqual(self.status_without_key(), 401)
        told = self.metrics(sora_deliveries_total=3, sora_children=3)
        self.assertEqual(told['sora_deliveries_total{outcome="stored"}'], 3)
        self.assertGreaterEqual(told['sora_logins_total{outcome="ok"}'], 2)
        self.assertGreaterEqual(told['sora_imap_sessions{state="selected"}'], 2)
        self.assertEqual((told["sora_children"], told["sora_children_wanted"]), (3, 3))
        self.assertEqual(told["sora_feed_connected"], 3)
        for slot in ("parent", "0", "1", "jobs"):
            self.assertGreater(told[f'sora_process_resident_octets{{slot="{slot}"}}'], 10_000_000)
            self.assertGreater(told[f'sora_process_cpu_seconds_total{{slot="{slot}"}}'], 0)
        self.assertEqual(told['sora_database_connections_max{pool="primary"}'], 4 + 4 + 2)
        os.kill(children(process.pid)["0"], signal.SIGKILL)
        self.wait_for_log("child 0 serves again")
        again = self.metrics(sora_child_starts_total=4)
        self.assertEqual(again['sora_deliveries_total{outcome="stored"}'], 3)
        self.assertEqual(again['sora_child_starts_total{slot="0"}'], 2)
        self.assertEqual(again["sora_children"], 3)
        for name in told:
            family = metrics.REGISTRY.families.get(name.partition("{")[0])
            if family is not None and family.kind == "counter" and "slot" not in name:
                self.assertGreaterEqual(again[name], told[name], name)
        del clients


class OneProcessTests(MetricsTests):
    """`workers = 0`: everything runs in one process."""

    workers = 0

    @long_test
    def test_readiness_probe_succeeds_while_at_least_one_worker_answers(self) -> None:
        self.serve()
        self.assertEqual(self.readiness(), "ok\n")

    @long_test
    def test_metrics_cover_all_processes_and_counters_never_decrease(self) -> None:
        process = self.serve()
        self.assertEqual(children(process.pid), {})
        with smtplib.LMTP(HOST, self.lmtp) as sender:
            self.deliver(sender, "one")
        self.assertEqual(self.subjects(), ["one"])
        self.assertEqual(self.status_without_key(), 401)
        told = self.metrics(sora_deliveries_total=1)
        self.assertEqual(told['sora_deliveries_total{outcome="stored"}'], 1)
        self.assertGreater(told['sora_process_resident_octets{slot="server"}'], 10_000_000)
        # These signals would kill a process without handlers; here they reload the configuration.
        process.send_signal(signal.SIGUSR2)
        process.send_signal(signal.SIGHUP)
        self.wait_for_log("the configuration was read again; nothing has changed")
        self.assertEqual(self.subjects(), ["one"])
        process.terminate()
        self.assertEqual(process.wait(LIMIT), 0)
        self.assertIsNone(find_running_server(self.state))


@long_test
class ApiTests(WorkerTests):
    def test_admin_api_is_served_by_the_jobs_process(self) -> None:
        [port] = free_ports(1)
        self.configure(f'[servers.http_api]\naddr = "{HOST}:{port}"\napi_key = "sesame"\n')
        process = self.serve()
        with socket.create_connection((HOST, port), LIMIT) as client:
            client.sendall(b"GET /api/v1/accounts HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer sesame\r\n\r\n")
            self.assertTrue(client.recv(100).startswith(b"HTTP/1.1 200 OK\r\n"))
            self.assertEqual(server_of(client, process.pid), "jobs")

    def test_cli_reaches_the_running_server_even_if_no_http_api_is_configured(self) -> None:
        self.configure()
        self.serve()
        caller = connect_to_server(self.config, None, is_recorded=True)
        assert caller is not None, "the command would open the database itself"
        account = self.successResultOf(Deferred.fromCoroutine(caller(get_account, email=DEMO)))
        self.assertEqual(account.email, DEMO)
