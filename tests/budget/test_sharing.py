"""Round trips with sharing, quotas and annotations: no more for own mailboxes, one more for a shared mailbox."""

from typing import ClassVar

from sora.core.mailbox.quota import QuotaLimits
from sora.core.mailbox.rights import ALL_RIGHTS, RightsEdit
from sora.storage.interfaces.model import NewMailbox, NewMessage
from sora.storage.postgres.store import PostgresStore
from tests.budget.counting import PASSWORD, USER, CountedTests
from tests.budget.round_trip_case import BudgetTests, append
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import TcpDialogServer
from tests.support.long import long_test
from tests.support.prepared_body import prepare_body

OWNER = "bert@example.org"
WORK = '"Other Users/bert/Work"'


class SharingTests(BudgetTests):
    """A server where mailboxes are shared, and another user who shares one."""

    sharing: ClassVar = {"sharing": "yes"}

    async def serve(self, store: PostgresStore) -> TcpDialogServer:
        from twisted.internet import reactor
        from twisted.internet.defer import Deferred

        accounts = [
            Account(USER, PASSWORD, [], mailboxes=[("Archive", None, False)]),
            Account(OWNER, PASSWORD, [], mailboxes=[("Work", None, False)]),
        ]
        world = TcpDialogServer(store, Dialog("budget", accounts, self.sharing, (), []), reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(world.tear_down()))
        return world

    async def _set_up(self) -> None:
        await super()._set_up()
        work = (await self.store.mailboxes.find(self.world.ids[OWNER], "Work")).id
        await self.store.grants.change_rights(work, USER, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)

    @long_test
    async def test_imap_commands_on_the_users_own_mailboxes_make_no_extra_query_for_acl_rights(self) -> None:
        client = await self.signed_in()
        await self.assert_round_trips(
            client,
            [
                (1, "STATUS Archive (MESSAGES)"),
                (1, "SELECT INBOX"),
                (1, "STORE 1 +FLAGS.SILENT (\\Flagged)"),
                (1, append(9_001, "Archive")),
                (1, "COPY 1 Archive"),
                (0, "FETCH 1:5 FLAGS"),
                (1, "GETQUOTAROOT INBOX"),
                (2, 'LIST "" "*"'),
            ],
        )

    @long_test
    async def test_imap_commands_on_a_shared_mailbox_take_one_extra_database_query(self) -> None:
        client = await self.signed_in()
        await self.assert_round_trips(
            client,
            [
                (2, f"STATUS {WORK} (MESSAGES)"),
                (2, append(9_002, WORK)),
                (1, f"MYRIGHTS {WORK}"),
                (2, f"GETMETADATA {WORK} /shared/comment"),
                (2, f"SELECT {WORK}"),
                (1, "FETCH 1 FLAGS"),
                (2, "STORE 1 +FLAGS.SILENT (\\Flagged)"),
            ],
        )

    # Covers P7, Z1 of docs/develop/test-cases.md.
    @long_test
    async def test_forbidden_and_missing_mailboxes_cost_the_same_number_of_database_queries(self) -> None:
        await self.store.mailboxes.create(self.world.ids[OWNER], NewMailbox("Secret"))
        client = await self.signed_in("SELECT INBOX")
        for template in (
            "STATUS {} (MESSAGES)",
            "MYRIGHTS {}",
            "GETACL {}",
            "DELETE {}",
            "COPY 1 {}",
            "GETMETADATA {} /shared/comment",
        ):
            costs = [
                await client.cost(template.format(f'"Other Users/bert/{name}"'), ending=b"NO")
                for name in ("Secret", "Nowhere")
            ]
            self.assertEqual(len(set(costs)), 1, (template, costs))

    async def test_imap_commands_need_few_database_queries_in_a_mailbox_with_private_seen_flags(self) -> None:
        work = (await self.store.mailboxes.find(self.world.ids[OWNER], "Work")).id
        body = await prepare_body(
            self.world.appender, b"a: b\r\n\r\nc", account=self.world.ids[OWNER], address="a@example.org"
        )
        await self.store.messages.insert([NewMessage(work, body)] * 3)
        client = await self.signed_in()
        await self.assert_round_trips(
            client,
            [
                (2, f"STATUS {WORK} (UNSEEN)"),
                (2, 'LIST "" "*" RETURN (STATUS (UNSEEN))'),
                (2, f"SELECT {WORK}"),
                (2, "STORE 1 +FLAGS.SILENT (\\Seen)"),
                (2, "STORE 1:2 -FLAGS.SILENT (\\Seen \\Flagged)"),
                (4, "FETCH 1 BODY[]"),
                (1, "SEARCH UNSEEN"),
                (2, "SEARCH UNSEEN TEXT nothing"),
                (2, "COPY 1 Archive"),
                (1, "FETCH 1:3 FLAGS"),
            ],
        )


@long_test
class OwnSeenTests(SharingTests):
    """The same tests with a private \\Seen for each user: the round trips are equal."""

    sharing: ClassVar = {"sharing": "yes", "seen_per_user": "yes"}


class QuotaTests(CountedTests):
    """The same number of round trips with a quota as without."""

    @long_test
    async def test_quota_check_adds_no_database_query_to_append_and_copy(self) -> None:
        await self.store.quotas.set_limits(
            self.world.ids[USER], QuotaLimits(messages=1_000_000, storage=2**40, mailboxes=100)
        )
        client = await self.signed_in("SELECT INBOX")
        for command in (append(9_003, "Archive"), "COPY 1 Archive", "GETQUOTAROOT INBOX"):
            self.assertEqual(await client.cost(command), 1, command)
