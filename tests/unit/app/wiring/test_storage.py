"""Tests of opening and closing storage from the configuration."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.app.single_process import SingleProcessServer
from sora.app.wiring.background import find_pack_delay
from sora.app.wiring.database import make_database_settings
from sora.app.wiring.objects import mark_state, open_objects
from sora.app.wiring.servers import MailListeners
from sora.app.wiring.storage import OpenStorage, find_cached_size_max
from sora.config.load import parse_configuration
from sora.config.location import has_state
from sora.core.errors import ConfigurationInvalid, ObjectStoreUnavailable
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.sql_store import StoragePolicy
from sora.storage.s3.address import make_base_url
from sora.storage.s3.section_check import find_s3_complaints
from sora.storage.seal import SealedObjectStore

DATABASE = """
[database]
hosts = ["db1.example.org", "db2.example.org"]
port = 5433
user = "mail"
password = "hush"
name = "post"
ca_file = "/etc/ca.pem"
max_connections = 5
min_connections = 3
query_timeout = "7s"
lock_timeout = "3s"
connect_timeout = "2s"
"""
S3 = """
[s3]
endpoint = "minio.example.org:9000"
disable_tls = true
bucket = "mail"
prefix = "sora/"
path_style = true
access_key = "key"
secret_key = "hush"
sse = "AES256"
max_connections = 7
"""
SEALING = '[storage.sealing]\nenabled = true\nactive = "{active}"\nkeys = {{ k1 = "{key}" }}\n'


class SettingsTests(unittest.SynchronousTestCase):
    def test_database_config_section_is_converted_to_connection_settings(self) -> None:
        section = parse_configuration(DATABASE).database
        assert section is not None
        settings = make_database_settings(section)
        self.assertEqual(settings.hosts, ("db1.example.org", "db2.example.org"))
        self.assertEqual((settings.port, settings.user, settings.name), (5433, "mail", "post"))
        self.assertEqual(settings.password, "hush")
        self.assertEqual((settings.sslmode, settings.ca_file), ("verify-full", "/etc/ca.pem"))
        self.assertEqual((settings.min_connections, settings.max_connections), (3, 5))
        self.assertEqual((settings.query_timeout, settings.lock_timeout, settings.connect_timeout), (7, 3, 2))

    def test_s3_endpoint_without_a_scheme_uses_http_if_tls_is_disabled(self) -> None:
        section = parse_configuration(S3).s3
        assert section is not None
        self.assertEqual(make_base_url(section), "http://minio.example.org:9000/mail/")
        self.assertEqual(find_s3_complaints(section), [])

    def test_small_bodies_wait_for_a_pack_only_with_s3_and_the_journal(self) -> None:
        texts = (S3, "", S3 + "[catalogue]\nenabled = false")
        self.assertEqual([find_pack_delay(parse_configuration(text)) for text in texts], [60, 0, 0])

    def test_large_bodies_of_a_directory_are_cached_only_if_the_cache_is_switched_on(self) -> None:
        texts = ("", "[local_cache]\nmax_object_size = 9", "[local_cache]\nenabled = true", S3)
        sizes = [find_cached_size_max(parse_configuration(text)) for text in texts]
        self.assertEqual(sizes, [65_536, 9, 5_242_880, 5_242_880])

    def test_server_marks_a_new_state_directory_as_being_in_use(self) -> None:
        state, elsewhere = Path(self.mktemp()), Path(self.mktemp())
        mark_state(parse_configuration("").with_state_directory(state))
        self.assertTrue(has_state(state))
        mark_state(
            parse_configuration(f'[storage]\nobjects = "{elsewhere.absolute()}"').with_state_directory(elsewhere)
        )
        self.assertFalse(elsewhere.exists())

    def test_bodies_are_encrypted_only_if_encryption_keys_are_configured(self) -> None:
        state = Path(self.mktemp())
        plain = open_objects(parse_configuration("").with_state_directory(state), Clock(), [])
        self.assertNotIsInstance(plain._inner, SealedObjectStore)
        sealing = parse_configuration(SEALING.format(active="k1", key="11" * 32)).with_state_directory(state)
        self.assertIsInstance(open_objects(sealing, Clock(), [])._inner, SealedObjectStore)

    def test_config_is_refused_if_the_active_encryption_key_is_not_defined(self) -> None:
        with self.assertRaises(ConfigurationInvalid):
            text = SEALING.format(active="k9", key="11" * 32)
            open_objects(parse_configuration(text).with_state_directory(Path(self.mktemp())), Clock(), [])


class CloseTests(unittest.SynchronousTestCase):
    def test_shutdown_closes_the_remaining_storage_components_if_one_fails_to_close(self) -> None:
        closed: list[str] = []

        def closer(name: str, error: Exception | None = None) -> Any:
            async def close() -> None:
                closed.append(name)
                if error is not None:
                    raise error

            return close

        clock = Clock()
        store: Any = SimpleNamespace(policy=StoragePolicy())
        closers = [closer("first"), closer("second", ObjectStoreUnavailable("no")), closer("third")]
        storage = OpenStorage(store, parse_configuration(""), DatabaseSettings(), clock, closers)
        self.successResultOf(Deferred.fromCoroutine(storage.close()))
        self.assertEqual(closed, ["third", "second", "first"])
        self.assertEqual(len(self.flushLoggedErrors(ObjectStoreUnavailable)), 1)
        self.successResultOf(Deferred.fromCoroutine(storage.close()))
        self.assertEqual(len(closed), 3)


class StopTests(unittest.SynchronousTestCase):
    def test_server_that_was_never_started_can_be_stopped(self) -> None:
        sora = SingleProcessServer(parse_configuration(""), reactor=Clock())
        self.successResultOf(sora.stopService())
        self.assertFalse(sora.ready.called)

    def test_looking_up_the_imap_listen_address_returns_none_if_there_is_no_imap_listener(self) -> None:
        servers: Any = object.__new__(MailListeners)
        servers.configuration, servers.listeners = parse_configuration(""), {}
        self.assertIsNone(servers.find_plain_address("imap"))
