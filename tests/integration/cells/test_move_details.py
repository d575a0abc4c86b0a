"""Moves of sealed bodies between buckets, of push subscriptions and senders, and the rare branches of a move."""

from unittest import mock

import attrs
from twisted.internet.task import Clock

from sora import aio
from sora.admin.move import mover
from sora.app.cells.cell_lookups import AllCellsLookup, CellQueries
from sora.core.errors import LimitReached, NoSuchAccount, NotPermitted
from sora.core.processes.events import PushSubscribed
from sora.mail.delivery.admission_tracer import AdmissionTracer
from sora.mail.outgoing_gate import OutgoingGate
from sora.mail.passed_on import RoutedRecipient
from sora.mime.originators import read_originators
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.packs import is_pack_key
from sora.storage.postgres.feed.notices import decode_notice, parse_notices
from sora.storage.postgres.moves.marks import SourceMarks
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import new_message
from tests.integration import database
from tests.integration.cells.move_case import ALIAS, BOB, DOMAIN, MoveTestCase
from tests.integration.s3 import fake_s3
from tests.support.long import long_test

SEALING = f'[storage.sealing]\nenabled = true\nactive = "k"\nkeys = {{ k = "{"07" * 32}" }}\n'
SUBSCRIPTION = """
INSERT INTO push_subscriptions (id, account_id, device_client_id, url, verification_code, expires_at)
VALUES ('p', {account}, '', '', '', now() + '1 day')
"""


class SealedMoveTests(MoveTestCase):
    """Each cell has a prefix of one bucket, and seals its bodies."""

    async def _set_up(self) -> None:
        self.bucket = fake_s3.Server(aio.get_reactor())
        self.addCleanup(self.bucket.stop)
        await super()._set_up()

    def write_cells(self, settings: str = "") -> str:
        text = super().write_cells(settings)
        for cell in ("one", "two"):
            text = text.replace(
                f'objects = "{self.home / cell}"\n',
                f'[pool.s3]\nendpoint = "{self.bucket.endpoint}"\nbucket = "mail"\nprefix = "{cell}/"\n'
                f'access_key = "{fake_s3.ACCESS}"\nsecret_key = "{fake_s3.SECRET}"\nregion = "{fake_s3.REGION}"\n'
                "path_style = true\ndisable_tls = true\n",
            )
        return text + SEALING

    @long_test
    async def test_message_bodies_stay_encrypted_when_their_account_moves_to_another_s3_bucket(self) -> None:
        await self.furnish_account()
        await self.move("two")
        stored = self.bucket.s3.objects
        for key in [key for key in stored if key.startswith("one/")]:
            del stored[key]
        await self.assert_served_by("two")
        self.assertTrue(any(is_pack_key(key.removeprefix("two/")) for key in stored))
        self.assertEqual([key for key, (data, _) in stored.items() if b"\x89sora-S1" not in data], [])


@long_test
class MoveDetailTests(MoveTestCase):
    async def test_attachments_are_read_again_in_the_cell_that_an_account_moves_to(self) -> None:
        self.store = self.one
        await self.insert(new_message(self.inbox))
        self.sql("one", "UPDATE bodies SET attachments = 2")
        await self.move("two")
        self.assertEqual(self.sql("two", "SELECT DISTINCT attachments FROM bodies"), [(1,)])

    async def test_moving_an_account_activates_its_push_subscriptions_in_the_new_cell(self) -> None:
        carol = await self.one.accounts.create("carol@example.org", HASH, FIRST)
        message = new_message((await self.one.mailboxes.find(carol, "INBOX")).id)
        await self.insert(message)
        await self.move("two", "carol@example.org")
        self.sql("two", "DELETE FROM messages; UPDATE bodies SET condemned_at = now()")
        self.store = self.one
        await self.insert(attrs.evolve(message, mailbox=self.inbox))
        self.sql("one", SUBSCRIPTION.format(account=self.account))
        listener = database.server().connect(self.databases["two"])
        self.addCleanup(listener.close)
        listener.cursor().execute("LISTEN sora")
        self.patch(mover, "PAUSE_TIME", -1)
        with mock.patch.object(SourceMarks, "renew_pause", autospec=True) as renew:
            await self.move("two")
        renew.assert_awaited()
        self.assertEqual(self.sql("two", "SELECT condemned_at FROM bodies"), [(None,)])
        while PushSubscribed(self.account) not in [
            decode_notice(*notice) for sent in listener.notifies for notice in parse_notices(sent.payload)
        ]:
            await aio.sleep(aio.get_reactor(), 0.01)
            listener.poll()
        self.assertEqual(len(await self.two.push_subscriptions.claim_due([self.account], limit=9, lease=60)), 1)

    async def test_refusal_is_recorded_in_the_cell_of_its_address_by_a_node_of_another_cell(self) -> None:
        lookups = AllCellsLookup(CellQueries(self.cells.stores, "two", self.two, aio.get_reactor()))
        tracer = AdmissionTracer(lookups.add_deliveries, Clock(), refusals_max=10)
        tracer.record_refusal("", f"x{ADDRESS}", NoSuchAccount("no"), peer="", protocol="", holder=None)
        await tracer.stop()
        found = [await cell.deliveries.list_deliveries(DeliveryQuery(), limit=9) for cell in (self.one, self.two)]
        self.assertEqual([len(rows) for rows in found], [1, 0])

    async def test_sender_checks_and_the_rate_limit_still_apply_after_an_account_moves_to_another_cell(self) -> None:
        await self.one.accounts.add_alias(self.account, ALIAS)
        await self.one.accounts.create(BOB, HASH, FIRST)
        lookups = AllCellsLookup(CellQueries(self.cells.stores, "one", self.one, aio.get_reactor()))
        gate = OutgoingGate(lookups, lookups, lookups, hostname="mail.example.org", rate_limit=3)

        async def send(login: str, author: str, recipients: int = 1) -> str:
            return await gate.admit_submitted(
                await gate.find_submitter(login),
                author,
                read_originators(f"From: {author}\r\n".encode()),
                [RoutedRecipient("zoe@example.net")] * recipients,
            )

        await send(ADDRESS, ADDRESS, 2)
        await self.move("two")
        await self.assert_fails(NotPermitted, send(ADDRESS, BOB))
        await self.assert_fails(NotPermitted, send(BOB, ALIAS))
        self.assertEqual(await send(ADDRESS, ALIAS), "example.net")
        await self.assert_fails(LimitReached, send(ADDRESS, ADDRESS))

    async def test_moving_a_domain_to_another_cell_also_moves_its_groups(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two", BOB)
        await self.two.second_factors.set_required(DOMAIN, is_required=True)
        await self.move("two")
        self.assertTrue(await self.two.second_factors.is_required(DOMAIN))
        await self.one.accounts.create("carol@example.com", HASH, FIRST)
        await self.one.grants.create_group("$staff@example.com")
        self.sql("one", "UPDATE groups SET directory_id = 'a', directory_members = ARRAY[gen_random_uuid()]")
        rows = self.sql("one", "TABLE groups")
        await self.move("two", "example.com")
        self.assertEqual([self.sql(cell, "TABLE groups") for cell in ("one", "two")], [[], rows])
