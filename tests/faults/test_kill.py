"""A short kill run, always the same. `make faults` runs the long one."""

import argparse
import shutil
from typing import Any

from twisted.internet import reactor
from twisted.trial import unittest

from sora import aio
from tests.faults import kill
from tests.faults.environment import Layout
from tests.faults.faulty_proxy import HOST, FaultAction, FaultyProxy, RandomProxyFaults
from tests.faults.kill import KillRun
from tests.faults.kill_points import (
    ACKNOWLEDGEMENT_POINTS,
    POINTS,
    REQUEST_POINTS,
    STATEMENT_POINTS,
    TARGETS,
    KillPlan,
    draw_plan,
)
from tests.support.long import long_test

FAULT_COUNT = 10
"""The number of connections with a fault after which the accounts are checked."""
FAULTS_TIMEOUT = 120.0
TESTED_POINTS = ("committed", "transferred", "uploading", "placed")


# Covers P17, D10 of docs/develop/test-cases.md.
class KillTests(unittest.TestCase):
    """The processes of a real server are killed."""

    timeout = 600

    def make_run(self, seed: int, *, workers: int = 0) -> KillRun:
        """Return a run whose timeouts only end a hang. `make faults` limits the time of recoveries."""
        # Each point must be reached, however slow the machine is.
        self.patch(kill, "_POINT_TIMEOUT", 60.0)
        run = KillRun(reactor, seed=seed, layout=Layout.OWN, workers=workers, check_interval=100)
        run.timeout_factor = 12.0
        wait_for_point = run._wait_for_point

        async def wait_for_load_and_point(plan: KillPlan) -> None:
            before = run.load.counts.acknowledged
            while run.load.counts.acknowledged <= before + 4:
                await aio.sleep(reactor, 0.01)  # type: ignore[arg-type]
            await wait_for_point(plan)

        self.patch(run, "_wait_for_point", wait_for_load_and_point)
        return run

    async def run_kills(self, run: KillRun, plans: list[KillPlan]) -> None:
        """Run the kills of the plans and check that there are no problems."""
        await run.start()
        # Trial waits for the cleanup even if the test is interrupted.
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.add_receiver()
        for plan in plans:
            self.patch(kill, "draw_plan", lambda *_, plan=plan, **__: plan)
            await run.run_kill(plan.number)
        await run.check_everything()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])
        self.assertEqual(run.summary.kills, len(plans))
        self.assertGreater(run.load.counts.acknowledged, 4 * len(plans))

    # Covers D1 of docs/develop/test-cases.md.
    @long_test
    async def test_no_acknowledged_change_is_lost_when_sora_or_postgresql_is_killed(self) -> None:
        run = self.make_run(41)
        plans = [KillPlan(0, "server", "committed", 0.2, 2), KillPlan(1, "postgres", "transferred", 0.2, 2)]
        await self.run_kills(run, plans)
        self.assertEqual(sorted(run.summary.reached_points), ["committed", "transferred"], run.summary.missed_points)

    # Covers D1 of docs/develop/test-cases.md.
    @long_test
    async def test_no_acknowledged_change_is_lost_in_a_series_of_kills_and_network_faults(self) -> None:
        run = self.make_run(41)
        targets = zip(("server", "postgres", "server", "postgres"), TESTED_POINTS, strict=True)
        plans = [KillPlan(number, target, point, 0.2, 2) for number, (target, point) in enumerate(targets)]
        await self.run_kills(run, [*plans, KillPlan(len(plans), "network", "at random", 0.2, 0)])
        self.assertEqual(sorted(run.summary.reached_points), sorted(TESTED_POINTS), run.summary.missed_points)

    # Covers P8, U1 of docs/develop/test-cases.md.
    @long_test
    async def test_worker_that_is_killed_is_replaced_and_the_server_goes_on(self) -> None:
        run = self.make_run(42, workers=2)
        await self.run_kills(
            run, [KillPlan(0, "worker", "acknowledged", 0.2, 0), KillPlan(1, "parent", "at random", 0.2, 0)]
        )

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_cutting_client_connections_at_random_leaves_all_accounts_consistent(self) -> None:
        run = self.make_run(44)
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.start()
        actions = (FaultAction.RESET, FaultAction.TRUNCATE, FaultAction.DELAY)
        proxies = [
            FaultyProxy(reactor, (HOST, port), random_faults=RandomProxyFaults(44, 0.8, actions, octets=60_000))
            for port in (run.environment.imap_port, run.environment.lmtp_port)
        ]
        for proxy in proxies:
            proxy.start()
            self.addCleanup(proxy.stop)
        run.load.set_ports(imap_port=proxies[0].port, lmtp_port=proxies[1].port)
        run.load.start()
        deadline = reactor.seconds() + FAULTS_TIMEOUT  # type: ignore[attr-defined]
        while self.count_faults(proxies) <= FAULT_COUNT or not run.load.counts.unanswered:
            self.assertLess(reactor.seconds(), deadline, self.count_faults(proxies))  # type: ignore[attr-defined]
            await aio.sleep(reactor, 0.05)  # type: ignore[arg-type]
        await run.load.stop()
        run.load.disconnect()
        run.load.set_ports(imap_port=run.environment.imap_port, lmtp_port=run.environment.lmtp_port)
        await run.check_accounts()
        await run.check_everything()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])

    def count_faults(self, proxies: list[FaultyProxy]) -> int:
        """Return how many faults have happened."""
        return sum(fault.happened.is_done for proxy in proxies for fault in proxy.faults)

    # Covers D4 of docs/develop/test-cases.md.
    @long_test
    async def test_loss_of_a_node_and_its_disk_loses_no_acknowledged_mail(self) -> None:
        run = self.make_run(43)
        self.addCleanup(lambda: aio.start(run.stop()))
        await run.start()
        run.load.start()
        while run.load.counts.acknowledged <= 10:
            await aio.sleep(reactor, 0.05)  # type: ignore[arg-type]
        await run.environment.kill_processes(run.environment.list_processes())
        await run.load.stop()
        shutil.rmtree(run.environment.state)
        await run.environment.start_server()
        await run.check_accounts()
        await run.check_everything()
        self.assertEqual([f"{problem.kind}: {problem.text}" for problem in run.problems], [])


class PlanTests(unittest.SynchronousTestCase):
    """The seed determines the plans."""

    def test_crash_test_varies_which_process_it_kills_and_at_which_point(self) -> None:
        def draw_plans(seed: int) -> list[KillPlan]:
            return [draw_plan(seed, number, workers=2, layout=Layout.OWN) for number in range(600)]

        self.assertEqual(draw_plans(1), draw_plans(1))
        self.assertNotEqual(draw_plans(1), draw_plans(2))
        self.assertEqual({plan.target for plan in draw_plans(1)}, set(TARGETS))
        self.assertEqual({plan.point for plan in draw_plans(1)}, set(POINTS))

    def test_crash_test_plans_no_faults_in_sql_or_s3_requests_if_postgresql_is_embedded(self) -> None:
        plans = [draw_plan(1, number, workers=0, layout=Layout.EMBEDDED) for number in range(200)]
        self.assertEqual({plan.target for plan in plans}, {"server", "postgres", "ending"})
        self.assertFalse({plan.point for plan in plans} & {*STATEMENT_POINTS, *REQUEST_POINTS})
        self.assertTrue({plan.point for plan in plans} >= set(ACKNOWLEDGEMENT_POINTS))

    def test_crash_test_chooses_what_to_kill_only_from_the_given_targets(self) -> None:
        plans = [draw_plan(1, n, workers=2, layout=Layout.OWN, targets=("postgres", "reload")) for n in range(50)]
        self.assertEqual({plan.target for plan in plans}, {"postgres", "reload"})

    def test_tool_for_crash_testing_uses_1000_kills_and_two_workers_by_default(self) -> None:
        options: Any = kill.parse_arguments([])
        self.assertIsInstance(options, argparse.Namespace)
        self.assertEqual((options.kills, options.workers, options.layout), (1000, 2, "own"))
