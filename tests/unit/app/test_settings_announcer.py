"""Nodes record their shared settings, name differences, and keep data for the longest period."""

import time
from functools import partial
from unittest import mock

from twisted.internet.defer import fail, succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.administration.setting_differences import SettingDifference, find_differences
from sora.app.settings_announcer import SettingsAnnouncer, list_other_nodes, make_node_settings
from sora.config.load import SecretRequirement, parse_configuration
from sora.config.model import Configuration
from sora.config.setting import list_settings
from sora.config.storage import DAY, CleanupSection
from sora.core.errors import DatabaseUnavailable
from sora.jobs.collect import Collector
from sora.jobs.retention import DayKeeper, Expirer
from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.node_settings import NodeSettings
from sora.storage.postgres.mail.retention import ExpiryResult, MessageAgeLimits
from tests.support.blocking_store import BlockingStore

MONTH = 'cleanup.grace_period = "30d"'


def configure_node(name: str, text: str = "") -> Configuration:
    return parse_configuration(f'{text}\n[cluster]\nnode_id = "{name}"', secrets=SecretRequirement.WHEN_NEEDED)


class SharedSettingTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.store = BlockingStore(self.clock)

    def start_node(self, name: str, text: str = "") -> SettingsAnnouncer:
        announcer = SettingsAnnouncer(self.store.node_settings, configure_node(name, text), self.clock)
        self.successResultOf(aio.start(announcer.start()))
        return announcer

    def stop_node(self, announcer: SettingsAnnouncer) -> None:
        self.successResultOf(aio.start(announcer.stop()))

    def compare(self, *, after: float = 0.0) -> list[SettingDifference]:
        return find_differences(self.successResultOf(self.store.node_settings.list_nodes()), time.time() + after)

    def run_on_node_b(self, job: BackgroundWorker) -> None:
        own = make_node_settings(configure_node("b"))
        job.list_other_nodes = partial(list_other_nodes, self.store.node_settings, own)
        self.successResultOf(aio.start(job.step()))

    def find_grace_days(self) -> float:
        bodies = mock.Mock(**{"collect_garbage.return_value": succeed([])})
        self.run_on_node_b(Collector(bodies, bodies, clock=self.clock, settings=CleanupSection()))
        return bodies.collect_garbage.call_args.kwargs["grace"] / DAY

    def test_every_table_declares_whether_nodes_share_it(self) -> None:
        self.assertEqual(
            [name for name, (table, _) in list_settings(Configuration).items() if table.shared is None], []
        )

    def test_difference_of_a_new_node_is_an_alarm_until_that_node_stops(self) -> None:
        *_, new = self.start_node("a", MONTH), self.start_node("b", MONTH), self.start_node("c")
        [difference] = self.compare()
        self.assertRegex(str(difference), r'^cleanup.grace_period differs .*"30d" on a and b, "\w+" on c\)$')
        self.stop_node(new)
        self.assertEqual(self.compare(), [])

    def test_former_default_on_a_node_of_the_previous_release_is_no_difference(self) -> None:
        old = NodeSettings(id="old", name="old", values={"storage.flags_wait_for_disk": False})
        self.successResultOf(self.store.node_settings.announce(old, 1, seconds=90, forgets_retired=False))
        self.start_node("a")
        self.assertEqual(self.compare(), [])
        # The old node compares too.
        self.assertNotIn("storage.flags_wait_for_disk", make_node_settings(configure_node("a")).values)
        self.start_node("b", "storage.flags_wait_for_disk = false")
        [difference] = self.compare()
        self.assertEqual(str(difference), "storage.flags_wait_for_disk differs between nodes (true on a, false on b)")

    def test_restarts_in_turn_are_no_alarm_unless_a_node_is_forgotten(self) -> None:
        old, _ = self.start_node("a"), self.start_node("b")
        self.start_node("a", MONTH)
        self.stop_node(old)
        self.assertEqual([self.compare(after=after)[0].is_changing for after in (0, 900)], [True, False])

    def test_reloaded_setting_is_announced_at_once(self) -> None:
        self.start_node("a", "auth.password_min_length = 20")
        self.start_node("b").apply_configuration(configure_node("b", "auth.password_min_length = 20"))
        self.assertEqual(self.compare(), [])

    def test_addresses_directories_and_spellings_may_differ(self) -> None:
        for name, key in (("a", "00" * 32), ("b", "A" * 43 + "="), ("c", "env:SORA_ABSENT_KEY")):
            text = f'relay = {{type = "smtp", smtp_host = "{name}:25"}}\nstorage.sealing.keys.k1 = "{key}"\n'
            self.start_node(name, f'{text}sieve.before = ["/{name}/first.sieve"]')
        self.assertEqual(self.compare(), [])

    def test_other_key_is_named_but_neither_stored_nor_shown(self) -> None:
        for name in "ab":
            self.start_node(name, f'storage.sealing.keys.k1 = "{name * 64}"')
        self.assertEqual(
            str(*self.compare()), "storage.sealing.keys differs between nodes (set on a, set otherwise on b)"
        )
        self.assertNotIn("a" * 12, str(self.store.sql("SELECT holder FROM leases")))

    def test_missing_table_is_one_difference(self) -> None:
        self.start_node("a", 's3 = {endpoint = "https://s3.example.org", bucket = "mail"}')
        self.start_node("b")
        self.assertEqual(str(*self.compare()), "s3 differs between nodes (set on a, not set on b)")

    def test_period_of_a_stopped_node_outlasts_a_restart_but_not_its_retirement(self) -> None:
        first, _ = self.start_node("a", MONTH), self.start_node("b")
        self.clock.pump([60] * 20)
        self.stop_node(first)
        self.clock.pump([60] * 14)
        self.assertEqual(self.find_grace_days(), 30)
        self.clock.pump([60] * 2)
        self.assertEqual(self.find_grace_days(), 14)

    def test_outage_of_all_nodes_or_of_the_database_retires_no_node(self) -> None:
        self.stop_node(self.start_node("a", MONTH))
        self.clock.advance(DAY)
        self.start_node("b")
        self.clock.pump([60] * 10)
        with mock.patch.object(self.store.node_settings, "announce", lambda *_, **__: fail(DatabaseUnavailable())):
            self.clock.advance(60)
        self.clock.pump([60] * 10)
        self.assertEqual(self.find_grace_days(), 30)

    def test_daily_records_are_kept_for_the_longest_period(self) -> None:
        self.start_node("a", 'cleanup.audit_retention = "365d"')
        expire = mock.Mock(return_value=succeed([]))
        self.run_on_node_b(DayKeeper({"audit": (expire, "cleanup.audit_retention", DAY)}, clock=self.clock))
        expire.assert_called_once_with(365 * DAY)

    def test_message_expires_only_if_it_would_on_every_node(self) -> None:
        own = MessageAgeLimits(100 * DAY, (("Junk", 10 * DAY),))
        for text, expected in (
            ("", MessageAgeLimits()),
            ('max_age_restriction = "50d"', MessageAgeLimits(100 * DAY, (("Junk", 50 * DAY),))),
            (
                'mailbox_max_age = {Junk = "5d", Trash = "5d"}',
                MessageAgeLimits(None, (("Junk", 10 * DAY), ("Trash", 100 * DAY))),
            ),
        ):
            self.start_node("a", f"[cleanup]\n{text}")
            retention = mock.Mock(**{"expire.return_value": succeed(ExpiryResult(0, None))})
            self.run_on_node_b(Expirer(retention, own, clock=self.clock))
            self.assertEqual(retention.expire.call_args.args, (expected,))
