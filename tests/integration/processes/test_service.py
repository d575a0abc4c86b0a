"""Tests of the complete server with its own database: delivery by LMTP, reading by IMAP, start and stop."""

import imaplib
import shutil
import ssl
import threading
from pathlib import Path
from typing import Any

from twisted.internet import reactor as installed_reactor
from twisted.internet.interfaces import IListeningPort

from sora.app.processes import memory_tuning
from sora.app.single_process import SingleProcessServer
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid, DatabaseUnavailable
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.observe import metrics
from sora.observe.meters import read_value
from sora.storage.compression import compress_body
from tests.integration.s3.s3_server import make_bucket
from tests.integration.s3.s3_server import server as s3_server
from tests.integration.serving import (
    ANNA,
    HOST,
    PASSWORD,
    TIMEOUT,
    RunningServer,
    ServiceTests,
    fetched,
    in_thread,
    message,
    without_trace,
)
from tests.support.long import long_test

reactor: Any = installed_reactor

BIG = 1_500_000
"""Larger than the limit for staged bodies."""
MOMENTS = 20
"""The number of points during startup at which a server is stopped."""
NO_UPLOADER = "[cleanup]\nenabled = false\n"
KEYS = '[storage.sealing]\nenabled = true\nactive = "{active}"\nkeys = {{ k1 = "{k1}", k2 = "{k2}" }}\n'


def listening() -> list[Any]:
    """Return the ports this process listens on."""
    return [port for port in reactor.getReaders() if IListeningPort.providedBy(port)]


def threads(before: set[threading.Thread]) -> set[str]:
    """Return which of the server's thread pools have threads that were not there before."""
    names = (one.name.split("-") for one in set(threading.enumerate()) - before)
    return {name[1] for name in names if name[0] == "PoolThread" and "reactor" not in name[1]}


class DeliveryTests(ServiceTests):
    """From LMTP to IMAP."""

    reuses_connections = True
    forks_parsers = False

    async def test_delivered_mail_is_fetched_unchanged(self) -> None:
        _, answers = await self.serve()
        sent = [message("one"), message("two", 100_000), message("three", BIG)]
        for data in sent:
            self.assertEqual(await in_thread(answers.deliver, data), {})
        self.assertEqual(await in_thread(answers.inbox), sent)

    async def test_imaps_uses_the_generated_self_signed_certificate(self) -> None:
        _, answers = await self.serve()
        certificate = next((self.state / "tls").glob("*cert*"))

        def read() -> list[bytes]:
            context = ssl.create_default_context(cafile=str(certificate))
            with imaplib.IMAP4_SSL("localhost", answers.ports["imaps"], ssl_context=context, timeout=TIMEOUT) as client:
                client.login(ANNA, PASSWORD)
                client.select("INBOX")
                return fetched(client)

        await in_thread(answers.deliver, message("secret"))
        self.assertEqual([without_trace(data) for data in await in_thread(read)], [message("secret")])
        self.assertEqual((self.state / "tls").stat().st_mode & 0o777, 0o700)

    async def test_idling_client_is_notified_of_a_delivery(self) -> None:
        _, answers = await self.serve()
        idler = await self.idle(answers)
        await in_thread(answers.deliver, message("news"))
        self.assertEqual(await in_thread(idler.next_exists), 1)

    @long_test
    async def test_duplicate_delivery_is_stored_once(self) -> None:
        _, answers = await self.serve()
        for data in (message("again"), message("again"), message("another")):
            self.assertEqual(await in_thread(answers.deliver, data), {})
        self.assertEqual(await in_thread(answers.inbox), [message("again"), message("another")])

    @long_test
    async def test_repeated_delivery_is_stored_twice_if_the_deduplication_window_is_zero(self) -> None:
        text = self.text().replace("[servers.lmtp]", '[servers.lmtp]\nduplicate_window = "0"')
        _, answers = await self.start(text)
        for _ in range(2):
            await in_thread(answers.deliver, message("again"))
        self.assertEqual(await in_thread(answers.inbox), [message("again")] * 2)


class BodyTests(ServiceTests):
    """Where bodies are stored at each stage."""

    reuses_connections = True

    def objects(self) -> list[Path]:
        """Return the files of the directory object store."""
        return [path for path in (self.state / "objects" / "objects").rglob("*") if path.is_file()]

    # Covers D4 of docs/develop/test-cases.md.
    async def test_large_message_is_in_the_object_store_before_it_is_acknowledged(self) -> None:
        text = self.text().replace("[uploader]", "[uploader]\nenabled = false")
        _, answers = await self.start(text)
        await in_thread(answers.deliver, message("small", 1000))
        await in_thread(answers.deliver, message("large", BIG))
        self.assertEqual(
            self.sql("SELECT size > 1048576, stored FROM bodies ORDER BY id"), [(False, False), (True, True)]
        )
        self.assertEqual(self.sql("SELECT count(*) FROM staged_bodies"), [(1,)])
        self.assertEqual(sum(path.read_bytes() == compress_body(message("large", BIG)) for path in self.objects()), 1)

    async def test_uploaded_mail_leaves_the_database_and_is_read_from_the_object_store(self) -> None:
        sora, answers = await self.serve()
        sent = [message(f"number {number}", 500) for number in range(20)]
        for data in sent:
            await in_thread(answers.deliver, data)
        await self.wait_for_uploads()
        self.assertEqual(self.sql("SELECT DISTINCT stored FROM bodies"), [(True,)])
        await sora.stopService()
        shutil.rmtree(self.state / "cache")
        before = read_value(metrics.READ_OBJECT)
        _, answers = await self.serve()
        self.assertEqual(await in_thread(answers.inbox), sent)
        self.assertEqual(read_value(metrics.READ_OBJECT) - before, len(sent))

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_mail_stays_readable_after_cache_directory_is_deleted(self) -> None:
        _, answers = await self.serve("[local_cache]\nmemory = 0\n")
        await in_thread(answers.deliver, message("kept"))
        await self.wait_for_uploads()
        shutil.rmtree(self.state / "cache")
        for _ in range(2):
            self.assertEqual(await in_thread(answers.inbox), [message("kept")])

    @long_test
    async def test_bodies_are_kept_in_s3_if_it_is_configured(self) -> None:
        settings = s3_server().settings("mail")
        await make_bucket(settings)
        s3 = f'[s3]\nendpoint = "{settings.endpoint}"\nbucket = "mail"\ndisable_tls = true\npath_style = true\n'
        sora, answers = await self.serve(s3 + 'prefix = "sora/"\naccess_key = "test"\nsecret_key = "test"\n')
        sent = [message("small"), message("large", BIG)]
        for data in sent:
            self.assertEqual(await in_thread(answers.deliver, data), {})
        await self.wait_for_uploads()
        await sora.stopService()
        shutil.rmtree(self.state)
        _, answers = await self.serve(s3 + 'prefix = "sora/"\naccess_key = "test"\nsecret_key = "test"\n')
        self.assertEqual(await in_thread(answers.inbox), sent)
        self.assertFalse((self.state / "objects").exists())

    @long_test
    async def test_encrypted_bodies_survive_key_rotation(self) -> None:
        keys = {"k1": "11" * 32, "k2": "22" * 32}
        sora, answers = await self.serve(KEYS.format(active="k1", **keys))
        await in_thread(answers.deliver, message("first", 2000))
        await self.wait_for_uploads()
        await sora.stopService()
        shutil.rmtree(self.state / "cache")
        _, answers = await self.serve(KEYS.format(active="k2", **keys))
        await in_thread(answers.deliver, message("second", BIG))
        self.assertEqual(await in_thread(answers.inbox), [message("first", 2000), message("second", BIG)])
        self.assertEqual(len([path for path in self.objects() if "journal+" not in path.parts]), 2)
        for path in self.objects():
            self.assertTrue(path.read_bytes().startswith(b"\x89sora-S1"), path)
            for word in (b"Subject", b"anna", b"INBOX"):
                self.assertNotIn(word, path.read_bytes())

    @long_test
    async def test_body_of_a_message_to_many_recipients_in_one_domain_is_stored_once(self) -> None:
        others = [f"user{number}@example.org" for number in range(5)]
        for address in others:
            await self.store.accounts.create(address, "x", DEFAULT_MAILBOXES)
        _, answers = await self.serve()
        refused = await in_thread(answers.deliver, message("to all"), ANNA, *others, "nobody@example.org")
        self.assertEqual(list(refused), ["nobody@example.org"])
        self.assertEqual(self.sql("SELECT count(*) FROM messages"), [(6,)])
        self.assertEqual(self.sql("SELECT count(*) FROM bodies"), [(1,)])


class LifecycleTests(ServiceTests):
    """Starting, stopping, starting again, and two of them at once."""

    async def test_server_sends_bye_and_releases_its_resources_at_shutdown(self) -> None:
        before = set(threading.enumerate())
        sora, answers = await self.serve("[local_cache]\nenabled = true\n")
        idler = await self.idle(answers)
        await in_thread(answers.deliver, message("large", BIG))
        self.assertEqual(await in_thread(idler.next_exists), 1)
        await self.wait_for_uploads()
        await self.until(lambda: threads(before) == {"cache", "hashing", "objects", "texts"})
        await sora.stopService()
        self.assertRegex((await in_thread(idler.rest))[-1].decode(), r"\* BYE ")
        self.assertIsNone(sora.roles.storage)
        self.assertEqual(listening(), [])
        self.assertEqual(threads(before), set())
        # What is left is the test's own store with its feed.
        left = len(self.store.pool.connections) + 1
        question = (
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'sora'"
        )
        await self.until(lambda: self.sql(question) == [(left,)])

    # Covers P3 of docs/develop/test-cases.md.
    @long_test
    async def test_messages_and_their_flags_are_unchanged_after_the_service_restarts(self) -> None:
        def read_inbox_state() -> Any:
            with answers.connect() as client:
                client.select("INBOX")
                status = client.status("INBOX", "(MESSAGES UIDNEXT UIDVALIDITY UNSEEN)")
                return status, client.fetch("1:*", "(UID FLAGS INTERNALDATE BODY.PEEK[])")

        def mark() -> None:
            with answers.connect() as client:
                client.select("INBOX")
                client.store("2", "+FLAGS", r"(\Flagged $Label)")

        sora, answers = await self.serve()
        for number in range(3):
            await in_thread(answers.deliver, message(f"number {number}"))
        await in_thread(mark)
        before = await in_thread(read_inbox_state)
        await sora.stopService()
        _, answers = await self.serve()
        self.assertEqual(await in_thread(read_inbox_state), before)
        self.assertFalse((self.state / "demo-password").exists())

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_clients_are_notified_of_deliveries_on_another_server(self) -> None:
        shared = f'[storage]\nobjects = "{self.state}/shared"\n'
        _, first = await self.serve(shared, state=self.state / "first")
        _, second = await self.serve(shared, state=self.state / "second")
        at_first, at_second = await self.idle(first), await self.idle(second)
        for number, answers in enumerate((first, second, second, first), start=1):
            await in_thread(answers.deliver, message(f"number {number}", BIG if number > 2 else 0))
            for idler in (at_first, at_second):
                self.assertEqual(await in_thread(idler.next_exists), number)
        await self.wait_for_uploads()
        self.assertEqual(await in_thread(first.inbox), await in_thread(second.inbox))

    @long_test
    async def test_startup_error_names_the_port_that_is_already_in_use(self) -> None:
        _, answers = await self.serve()
        text = self.text().replace(f'"{HOST}:0"', f'"{HOST}:{answers.ports["imap"]}"', 1)
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.start(text)
        self.assertIn(f"{HOST}:{answers.ports['imap']}: another program listens there", str(caught.exception))

    async def test_server_fails_to_start_if_the_database_is_unreachable(self) -> None:
        text = self.text().replace(f"port = {self.settings.port}", "port = 1")
        with self.assertRaises(DatabaseUnavailable):
            await self.start(text)

    # Covers D13 of docs/develop/test-cases.md.
    async def test_server_refuses_to_start_if_fsync_is_off_in_postgresql(self) -> None:
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.start(self.text().replace("allow_unsafe = true", ""))
        self.assertIn("fsync is off", str(caught.exception))

    async def test_demo_mode_prints_its_example_commands_only_after_startup_completes(self) -> None:
        self.patch(memory_tuning, "freeze_objects", lambda: None)
        sora = SingleProcessServer(parse_configuration(self.text()), reactor=reactor)
        sora.with_demo_account = True
        opened: list[tuple[bool, bool]] = []

        def record_opened() -> None:
            opened.append((sora.metrics_servers is not None, sora.control_server.path.exists()))

        self.patch(sora, "print_demo_commands", record_opened)
        self.addCleanup(sora.stopService)
        sora.startService()
        await self.until(lambda: bool(opened))
        self.assertEqual(opened, [(True, True)])

    @long_test
    async def test_stopping_the_server_during_startup_closes_its_ports_and_threads(self) -> None:
        before = set(threading.enumerate())
        began = reactor.seconds()  # type: ignore[attr-defined]
        sora, _ = await self.serve()
        step = (reactor.seconds() - began) / MOMENTS  # type: ignore[attr-defined]
        await sora.stopService()
        reached: set[bool] = set()
        delay = 0.0
        while True not in reached:
            sora = SingleProcessServer(parse_configuration(self.text()), reactor=reactor)
            sora.startService()
            await self.pause(delay)
            reached.add(sora.ready.called)
            await sora.stopService()
            self.assertEqual((listening(), threads(before)), ([], set()))
            delay += step
        self.assertEqual(reached, {False, True})


class NotificationTests(ServiceTests):
    """Notifications between the connections of one server."""

    @long_test
    async def test_flag_change_is_pushed_to_another_client(self) -> None:
        _, answers = await self.serve()
        await in_thread(answers.deliver, message("shared"))
        idler = await self.idle(answers)
        await in_thread(_flag, answers)
        self.assertRegex((await in_thread(idler.next)).decode(), r"\* 1 FETCH \(.*FLAGS \(.*\\Flagged.*\)")


def _flag(answers: RunningServer) -> None:
    with answers.connect() as client:
        client.select("INBOX")
        client.store("1", "+FLAGS", r"(\Flagged)")
