"""Moves and `sora-admin doctor cells` know which nodes of a cell run, and with which keys."""

from typing import Any
from unittest import mock

import attrs
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.admin.move.mover import AccountMover, find_node_obstacle
from sora.app.cells import node_presence
from sora.app.cells.node_presence import NodePresence
from sora.app.wiring.storage import open_storage
from sora.core.errors import DatabaseUnavailable, Impossible, Temporary
from sora.host.checks.cell_checks import check_cells
from sora.host.checks.host_probe import HostProbe
from sora.storage.postgres.cells.running_nodes import RunningNode, list_running_nodes
from tests.contract.base import ADDRESS
from tests.integration.cells.move_case import MoveTestCase
from tests.support.long import long_test

_NODE = f"""
[storage.sealing]
enabled = true
active = "k1"
keys = {{ k1 = "{"ab" * 32}" }}
[auth]
second_factor_keys = ["{"x" * 40}"]
[servers.imap]
addr = "127.0.0.2:0"
[local_cache]
enabled = false
"""


class RunningNodeTests(MoveTestCase):
    async def examine(self) -> list[str]:
        async def run_at_once(function: Any, *arguments: Any) -> Any:
            return function(*arguments)

        service = mock.Mock(
            configuration=self.cells.configuration, clock=aio.get_reactor(), host=HostProbe(), run_in_thread=run_at_once
        )
        return [f"{finding.severity.value}: {finding.text}" for finding in await check_cells(service)]

    @long_test
    async def test_server_is_registered_in_the_database_only_while_it_runs(self) -> None:
        self.patch(node_presence, "_STOP_TIMEOUT", 600)
        self.patch(node_presence, "_LIFE", 600)
        await self.pretend_node("two", seconds=0)
        storage = await open_storage(self.make_configuration(self.write_node("two") + _NODE), aio.get_reactor())
        try:
            (node,) = await list_running_nodes(self.two.database)
            self.assertEqual(node.addresses, ["127.0.0.2"])
            self.assertRegex(" ".join([*node.sealing_keys, *node.second_factor_keys]), r"^\w{16} \w{16}$")
            await self.assert_fails(Impossible, self.move("two"), "this host would not encrypt")
            self.assertEqual(await self.examine(), ["warning: the nodes differ in storage.sealing.keys"])
        finally:
            await storage.close()
        await self.assert_fails(Temporary, self.move("two"), "no node of the target is running")
        self.assertEqual(await self.examine(), ["error: no node of two is running"])
        self.assertEqual(await self.cells.directory.list_moves(with_ended=True), [])

    @long_test
    async def test_moving_an_account_fails_if_all_target_nodes_die_during_the_copy(self) -> None:
        async def let_announcement_expire() -> None:
            self.sql("two", "UPDATE leases SET until = now()")

        moving = self.move_with_step(AccountMover, "_copy_until_close", let_announcement_expire)
        await self.assert_fails(Temporary, moving, "no node of the target is running")
        await self.assert_fails(Temporary, self.move("two"), "no node of the target is running")
        self.assertEqual(len(await self.fill(1)), 1)
        await self.pretend_node("two")
        await self.move("two")
        self.assertEqual(await self.cells.directory.find_reservation(ADDRESS), "two")

    @long_test
    async def test_account_move_is_refused_if_the_target_cell_lacks_an_encryption_key(self) -> None:
        for source, text in (
            (RunningNode(sealing_keys=["k1"]), "this host lacks a key of storage.sealing.keys"),
            (RunningNode(second_factor_keys=["f1"]), "the target's nodes lack a key of auth.second_factor_keys"),
        ):
            await self.pretend_node("one", source)
            await self.assert_fails(Impossible, self.move("two"), text)
        await self.pretend_node("one")
        storage = self.make_configuration(_NODE).storage
        self.cells.stores.configuration = attrs.evolve(self.cells.configuration, storage=storage)
        await self.assert_fails(Impossible, self.move("two"), "a node of the target lacks a key of storage.sealing")

    @long_test
    async def test_doctor_reports_a_proxy_backend_that_is_configured_for_the_wrong_cell(self) -> None:
        self.assertEqual(await self.examine(), [])
        await self.pretend_node("one", RunningNode(addresses=["127.0.0.1", "127.0.0.2"]))
        self.assertEqual(await self.examine(), ["error: the backend 127.0.0.2 of the pool two is a node of one"])
        await self.pretend_node("two", RunningNode(addresses=["127.0.0.2"]))
        self.assertEqual(await self.examine(), [])


class NodeAnnouncementTests(unittest.TestCase):
    @aio.returns_deferred
    async def test_server_keeps_trying_to_register_itself_while_the_database_is_down(self) -> None:
        clock: Any = Clock()
        presence = NodePresence(mock.Mock(), RunningNode(), clock)
        with mock.patch.object(node_presence, "announce_node", side_effect=DatabaseUnavailable("away")) as announce:
            await presence.start()
            clock.pump([10, 10])
            await presence.stop()
        self.assertEqual([call.args[-1] for call in announce.call_args_list], [30, 30, 30, 0])

    def test_account_move_needs_the_mail_encryption_keys_on_every_target_server(self) -> None:
        full = RunningNode(is_sealing=True, sealing_keys=["new", "old"], second_factor_keys=["apps"])
        without_webmail = attrs.evolve(full, second_factor_keys=[])
        without_old = attrs.evolve(full, sealing_keys=["new"])
        self.assertIsNone(find_node_obstacle(without_webmail, [full], [without_webmail, full]))
        self.assertIsNone(find_node_obstacle(full, [full], []))
        for own, targets, text in (
            (full, [full, without_old], "a node of the target lacks a key"),
            (without_old, [full], "this host lacks a key"),
            (without_webmail, [without_webmail], "auth.second_factor_keys"),
        ):
            self.assertIn(text, find_node_obstacle(own, [full], targets) or "")
