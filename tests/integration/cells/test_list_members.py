"""Lists whose members are in another cell."""

import contextlib
from typing import Any

from twisted.internet.task import Clock

from sora.admin.move.placement import place_domain
from sora.app.wiring.forwards import make_member_cells
from sora.app.wiring.services import ParsingInThreads, ProcessServices
from sora.core.accounts.account_states import AccountKind
from sora.core.accounts.organisation_states import OrganisationState
from sora.core.errors import AccountMoved, ListWithoutMembers, OverQuota
from sora.core.mailbox.quota import QuotaLimits
from sora.jobs.hand_overs import HandOverReceiver
from sora.mail.address_directory import find_sendable_addresses
from sora.mail.delivery.forward_review import ForwardReviewer
from sora.mail.delivery.forwards import ForwardEditor, ForwardRules
from sora.mail.delivery.member_copies import MemberCourier
from sora.mail.filing_decision import DeliveryEnvelope, HandledWithoutFiling
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.postgres.cells import hand_overs
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration.cells.move_case import BOB, DOMAIN, MoveTestCase
from tests.support.long import long_test

INFO, NEW, GROUP = f"info@{DOMAIN}", f"new@{DOMAIN}", f"$team@{DOMAIN}"
MAIL = b"From: zoe@example.net\r\nSubject: Lunch?\r\n\r\ntext\r\n"


async def run_here(function: Any, *arguments: Any) -> Any:
    return function(*arguments)


# Covers P13 of docs/develop/test-cases.md.
class ListMemberTests(MoveTestCase):
    """The list is in the cell `one`, and there is no relay."""

    async def make_list(self, *targets: ForwardTarget, **options: bool) -> None:
        self.patch(hand_overs, "PIECE_SIZE", 20)
        self.list = await self.one.accounts.create(INFO, None, FIRST)
        await self.one.accounts.set_forward(self.list, ForwardRow(targets=targets, is_list=True, **options))
        self.deliverers, self.couriers, self.receivers = {}, {}, {}
        for name in ("one", "two"):
            storage: Any = await self.cells.open_cell(name)
            configuration, accounts = self.cells.configuration.select_cell(name), storage.store.accounts
            services = ProcessServices(configuration, storage, Clock(), ParsingInThreads(run_here))
            cells: Any = make_member_cells(storage.store)
            self.deliverers[name] = services.make_deliverer("mx")
            self.couriers[name] = MemberCourier(self.deliverers[name], accounts, cells)
            self.receivers[name] = HandOverReceiver(
                cells, self.couriers[name], accounts, storage.store.domains, clock=Clock(), interval=1
            )

    async def find_target(self, address: str = ADDRESS) -> ForwardTarget:
        found = await self.one.accounts.locate_address(address)
        return ForwardTarget(address, found and found.permanent_id)

    async def send(self, raw: bytes = MAIL) -> Any:
        deliverer = self.deliverers["one"]
        targets: Any = await deliverer.resolve([INFO])
        return (await deliverer.deliver(DeliveryEnvelope("zoe@example.net", "mx", "", "LMTP"), targets, raw))[0]

    async def answer_offers(self) -> None:
        for receiver in self.receivers.values():
            while await receiver.step():
                pass

    async def send_queued(self, cell: str, raw: bytes = MAIL) -> None:
        """Send a cell's queued copies as its job does, and keep them in the queue."""
        for mail in await (await self.cells.open_cell(cell)).store.outbox.list_messages():
            assert mail.member_copy is not None
            with contextlib.suppress(AccountMoved):
                await self.couriers[cell].send_copy(mail.member_copy, raw)
            await self.answer_offers()
            await self.couriers[cell].send_copy(mail.member_copy, raw)

    async def rename(self, old: str, new: str) -> None:
        accounts = self.two.accounts
        account = (await accounts.read_account(old)).id
        await accounts.add_alias(account, new)
        await accounts.make_primary(account, new)
        await accounts.remove_alias(account, old)

    async def count(self, address: str) -> int:
        found = await self.one.accounts.locate_address(address)
        assert found is not None
        return (await (self.two if found.cell else self.one).accounts.read_account(address)).messages

    @long_test
    async def test_renamed_member_of_a_suspended_list_gets_one_copy_even_if_it_is_offered_again(
        self,
    ) -> None:
        target = await self.find_target()
        await self.make_list(target, members_may_send=True)
        await self.move("two")
        await self.rename(ADDRESS, NEW)
        await self.one.accounts.create(ADDRESS, HASH, FIRST)
        own = await find_sendable_addresses(self.one.accounts, self.account, [INFO], permanent_id=target.permanent_id)
        self.assertEqual(set(own), {INFO})
        shown = await ForwardEditor(self.one.accounts, ForwardRules()).read_forward(self.list)
        self.assertEqual(shown and shown.targets, (ForwardTarget(NEW, target.permanent_id),))
        await self.one.accounts.set_status(self.list, AccountStatus.SUSPENDED)
        self.assertIsInstance(await self.send(), HandledWithoutFiling)
        await self.send_queued("one")
        self.assertEqual(self.sql("directory", "TABLE hand_overs"), [])
        await self.rename(NEW, BOB)
        await self.send_queued("one")
        self.assertEqual([await self.count(address) for address in (BOB, ADDRESS, INFO)], [1, 0, 0])
        await self.two.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertIsInstance(await self.send(MAIL + b"more\r\n"), ListWithoutMembers)

    async def try_queued(self) -> None:
        """Try each queued copy twice, and delete those that are done."""
        for name, store in (("one", self.one), ("two", self.two)) * 2:
            for mail in await store.outbox.list_messages():
                assert mail.member_copy is not None
                with contextlib.suppress(AccountMoved):
                    await self.couriers[name].send_copy(mail.member_copy, MAIL)
                    await store.outbox.delete([mail.id])
            await self.answer_offers()

    @long_test
    async def test_copy_for_a_given_up_address_of_another_cell_waits_alone_and_follows_the_address(self) -> None:
        heir, member = NEW, "carl@two.example"
        await self.move("two")
        await self.two.accounts.create(member, HASH, FIRST)
        await self.two.accounts.add_alias(self.account, "sales@two.example")
        await self.two.accounts.mark_given_up(self.account, "sales@two.example")
        await self.make_list(ForwardTarget("sales@two.example"), await self.find_target(member))
        await self.send()
        await self.try_queued()
        self.assertEqual([await self.count(address) for address in (ADDRESS, member)], [0, 1])
        await self.two.accounts.remove_alias(self.account, "sales@two.example")
        await self.try_queued()
        account = await self.one.accounts.create(heir, HASH, FIRST, aliases=["sales@two.example"])
        await self.one.accounts.mark_given_up(account, "sales@two.example")
        await self.try_queued()
        self.assertEqual(await self.count(heir), 0)
        await self.one.accounts.confirm_address(account, "sales@two.example")
        await self.try_queued()
        self.assertEqual([await self.count(address) for address in (ADDRESS, member, heir)], [0, 1, 1])

    @long_test
    async def test_full_member_of_a_group_in_another_cell_gets_its_copy_from_that_cells_queue(self) -> None:
        await self.one.grants.create_group(GROUP)
        group = ForwardTarget(GROUP, await self.one.grants.read_group_id(GROUP))
        await self.make_list(group)
        await place_domain(self.cells, DOMAIN, "two")
        bob = await self.two.accounts.create(BOB, HASH, FIRST)
        await self.two.grants.create_group(GROUP, permanent_id=group.permanent_id)

        async def list_stores(_: str) -> Any:
            return [self.one.accounts, self.two.accounts]

        reviewer, row = (
            ForwardReviewer(self.one.accounts, ForwardRules(), list_stores),
            ForwardRow(targets=(group,), is_list=True),
        )
        self.assertTrue((await reviewer.review_forward(row)).reaches_nobody)
        await self.send()
        await self.assert_fails(ListWithoutMembers, self.send_queued("one"))
        await self.one.outbox.delete([mail.id for mail in await self.one.outbox.list_messages()])

        await self.two.grants.set_group_membership(GROUP, BOB, member=True)
        await self.one.grants.set_group_membership(GROUP, ADDRESS, member=True)
        await self.two.quotas.set_limits(bob, QuotaLimits(storage=1))
        raw = MAIL + b"more\r\n"
        await self.send(raw)
        (queued,) = await self.one.outbox.list_messages()
        assert queued.member_copy is not None
        self.assertFalse(queued.member_copy.is_only_copy)
        await self.assert_fails(AccountMoved, self.couriers["one"].send_copy(queued.member_copy, raw))
        self.assertEqual(self.sql("directory", "SELECT cell FROM hand_overs"), [("two",)])
        await self.send_queued("one", raw)
        await self.assert_fails(OverQuota, self.send_queued("two", raw))
        await self.two.quotas.set_limits(bob, QuotaLimits())
        await self.send_queued("two", raw)
        self.assertEqual([await self.count(address) for address in (ADDRESS, BOB)], [1, 1])

    @long_test
    async def test_member_without_an_id_gets_mail_only_if_its_number_and_address_agree(self) -> None:
        await self.make_list()
        await place_domain(self.cells, DOMAIN, "two")
        bob, other = [await self.two.accounts.create(address, HASH, FIRST) for address in (BOB, NEW)]
        right, wrong = ForwardTarget(BOB, unverified_account=bob), ForwardTarget(NEW, unverified_account=other + 1)
        await self.one.accounts.set_forward(self.list, ForwardRow(targets=(right, wrong), is_list=True))
        await self.send()
        for _ in range(2):
            await self.answer_offers()
        forward = await self.one.accounts.find_forward(self.list)
        self.assertEqual(forward and forward.targets, (await self.find_target(BOB), wrong))
        await self.send_queued("one")
        self.assertEqual([await self.count(address) for address in (BOB, NEW)], [1, 0])

    @long_test
    async def test_address_of_a_catch_all_in_another_cell_needs_no_relay(self) -> None:
        await self.make_list(ForwardTarget("any@two.example"))
        await self.two.accounts.create("eve@two.example", HASH, FIRST, aliases=["*@two.example"])
        await self.send()
        await self.send_queued("one")
        self.assertEqual(await self.count("eve@two.example"), 1)

    @long_test
    async def test_loop_through_two_cells_ends_in_the_last_account(self) -> None:
        await self.make_list(await self.find_target())
        await self.one.accounts.set_forward(self.account, ForwardRow(targets=(await self.find_target(INFO),)))
        await self.move("two")
        await self.send()
        await self.send_queued("one")
        self.assertEqual((await self.count(ADDRESS), await self.two.outbox.list_messages()), (1, []))

    @long_test
    async def test_leaver_in_another_cell_gets_a_copy_only_from_another_organisation(self) -> None:
        await self.move("two")
        carl = await self.two.accounts.create("carl@two.example", HASH, FIRST)
        await self.two.domains.set_owner("two.example", is_customer=True)
        await self.make_list(ForwardTarget("carl@two.example"), await self.find_target())
        for account in (carl, self.account):
            await self.two.accounts.set_kind(account, AccountKind.LEAVER)
        await self.send()
        await self.send_queued("one")
        self.assertEqual([await self.count(address) for address in ("carl@two.example", ADDRESS)], [1, 0])

    @long_test
    async def test_prepared_domain_of_another_cell_gets_no_copy_directly(self) -> None:
        await self.two.accounts.create("carl@two.example", HASH, FIRST)
        await self.two.domains.set_terms("two.example", {"state": OrganisationState.PREPARED})
        await self.make_list(ForwardTarget("carl@two.example"), await self.find_target())
        await self.send()
        self.assertEqual([one for one in await self.one.outbox.list_messages() if one.member_copy], [])

    @long_test
    async def test_member_in_another_cell_becomes_its_present_address_when_its_domain_is_a_customer(self) -> None:
        await self.move("two")
        await self.two.accounts.create("old@two.example", HASH, FIRST)
        foreign = await self.find_target("old@two.example")
        colleague = await self.find_target()
        await self.make_list(foreign, colleague)
        await self.two.domains.set_owner("two.example", is_customer=True)
        await self.rename("old@two.example", "new@two.example")
        await self.two.accounts.create("old@two.example", HASH, FIRST)
        await self.answer_offers()
        forward = await self.one.accounts.find_forward(self.list)
        self.assertEqual(forward and forward.targets, (ForwardTarget("new@two.example"), colleague))

    @long_test
    async def test_person_in_an_ended_domain_of_another_cell_gets_no_copy_directly(self) -> None:
        await self.two.accounts.create("carl@two.example", HASH, FIRST)
        await self.make_list(await self.find_target("carl@two.example"), await self.find_target())
        await self.two.domains.set_terms("two.example", {"state": OrganisationState.ENDED})
        await self.send()
        self.assertEqual([one for one in await self.one.outbox.list_messages() if one.member_copy], [])
