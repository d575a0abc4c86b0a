"""Tests of the findings about replication, in `sora-admin doctor` and in the metrics."""

from typing import Any

import attrs
from twisted.internet.defer import succeed

from sora import aio
from sora.host.configuration_check import RemarkSeverity
from sora.jobs.health_checks import update_replication_metrics
from sora.observe import metrics
from sora.storage.interfaces.replication import DatabaseHostState, ReplicationState, StandbyState
from tests.unit.host.checks.healthy_service import DoctorTestCase

SYNCHRONOUS, SPARE = StandbyState("b", True, 0, 0.0), StandbyState("c", False, 2048, 0.5)
PRIMARY = DatabaseHostState(
    "a", is_primary=True, timeline=3, synchronous_standby_names="b", standbys=(SYNCHRONOUS, SPARE)
)
STANDBY = DatabaseHostState("c", timeline=3, is_receiving=True)
WARNING, ERROR = RemarkSeverity.WARNING, RemarkSeverity.ERROR


def make_state(standby: DatabaseHostState = STANDBY, *, require_standby: bool = True, **primary: Any) -> Any:
    """Return the state of a healthy database, with other values for its primary."""
    return ReplicationState((attrs.evolve(PRIMARY, **primary), standby), require_standby)


class ReplicationFindingTests(DoctorTestCase):
    def set_state(self, state: ReplicationState) -> None:
        self.patch(self.storage.store.replication, "read_state", lambda: succeed(state))

    def assert_finding(self, state: ReplicationState, severity: RemarkSeverity, text: str) -> None:
        self.set_state(state)
        _, finding = self.examine("replication")
        self.assertIn(text, finding.text)
        self.assertIs(finding.severity, severity)

    def read_metrics(self, state: ReplicationState) -> dict[tuple[str, str], float]:
        self.set_state(state)
        self.successResultOf(aio.start(update_replication_metrics(self.storage.store.replication)))
        [chapter] = [part for part in metrics.REGISTRY.parts if part.title == "Replication"]
        return {(series.name, series.labels[0][1]): value for series, value in chapter.take_snapshot().items()}

    def test_doctor_shows_the_primary_and_the_lag_of_each_standby_if_replication_is_healthy(self) -> None:
        self.set_state(make_state())
        [finding] = self.examine("replication")
        self.assertIs(finding.severity, RemarkSeverity.INFO)
        self.assertEqual(
            finding.text,
            "primary a on timeline 3; synchronous standby b, 0 bytes behind; "
            "asynchronous standby c, 2,048 bytes behind",
        )

    def test_doctor_does_not_take_a_promoted_server_without_a_standby_for_the_primary(self) -> None:
        self.set_state(make_state(DatabaseHostState("c", is_primary=True, timeline=4)))
        described, finding = self.examine("replication")
        self.assertIn("primary a", described.text)
        self.assertIn("stop c if it was promoted by mistake", finding.next_step)

    def test_doctor_says_nothing_about_replication_of_a_single_server(self) -> None:
        self.set_state(ReplicationState((DatabaseHostState("a", is_primary=True),)))
        self.assertEqual(self.examine("replication"), [])

    def test_doctor_warns_of_settings_that_make_failover_unsafe(self) -> None:
        for state, text in (
            (make_state(require_standby=False, synchronous_standby_names=""), "can lose acknowledged mail"),
            (make_state(require_standby=False, synchronous_commit="local"), "can lose acknowledged mail"),
            (make_state(require_standby=False), "require_standby is off"),
            (make_state(synchronous_commit="remote_write"), "before it is on the standby's disk"),
            (make_state(attrs.evolve(STANDBY, fsync=False)), "fsync is off on standby c"),
            (make_state(attrs.evolve(STANDBY, synchronous_commit="local")), "after its promotion"),
        ):
            self.assert_finding(state, WARNING, text)

    def test_doctor_warns_if_a_standby_is_not_ready_for_failover(self) -> None:
        for state, text in (
            (make_state(DatabaseHostState("c", "Connection refused")), "c does not answer: Connection refused"),
            (make_state(attrs.evolve(STANDBY, is_receiving=False)), "c does not receive"),
            (make_state(attrs.evolve(STANDBY, is_primary=True, timeline=2)), "c (timeline 2) is a primary beside a"),
            (make_state(standbys=(SYNCHRONOUS,)), "only one standby"),
            (make_state(standbys=(SYNCHRONOUS, attrs.evolve(SPARE, lag_seconds=61.0))), "61 s behind"),
            (make_state(standbys=(SYNCHRONOUS, attrs.evolve(SPARE, lag_octets=10**9))), "1,000,000,000 bytes"),
            (make_state(standbys=(StandbyState("b"), StandbyState("c"))), "may not see"),
        ):
            self.assert_finding(state, WARNING, text)

    def test_doctor_reports_an_error_if_a_replication_fault_blocks_database_writes(self) -> None:
        for state, text in (
            (make_state(standbys=()), "no synchronous standby is connected"),
            (make_state(synchronous_standby_names=""), "sora accepts no changes"),
            (make_state(is_primary=False), "no host is the primary"),
            (make_state(attrs.evolve(STANDBY, is_primary=True)), "is a primary beside"),
        ):
            self.assert_finding(state, ERROR, text)

    def test_replication_metrics_stop_listing_a_standby_that_has_disconnected(self) -> None:
        self.addCleanup(self.read_metrics, ReplicationState())
        before = self.read_metrics(make_state())
        self.assertEqual((before["sora_standby_lag_bytes", "c"], before["sora_database_host_role", "c"]), (2048, 1))
        self.assertEqual(
            self.read_metrics(make_state(DatabaseHostState("c", "no answer"), standbys=(SYNCHRONOUS,))),
            {
                ("sora_database_host_role", "a"): 2,
                ("sora_database_host_role", "c"): 0,
                ("sora_database_host_timeline", "a"): 3,
                ("sora_standby_synchronous", "b"): 1,
                ("sora_standby_lag_bytes", "b"): 0,
                ("sora_standby_lag_seconds", "b"): 0,
                ("sora_replication_problems", "no_spare"): 1,
                ("sora_replication_problems", "host_away"): 1,
            },
        )
