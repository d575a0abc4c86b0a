"""An account with thousands of folders: neither JMAP nor the expiry does work for each folder again and again."""

from typing import Any, Final

from bench.servers.sora_database import ROWS_READ

from sora.core.ids import MailboxId
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.mail.emails import account_view_cache
from sora.mail.emails.account_view import AccountView
from sora.storage.interfaces.model import FetchWant, FlagChange
from sora.storage.postgres.mail.retention import MessageAgeLimits
from tests.budget.counting import USER
from tests.budget.jmap_budget_case import JmapBudgetTestCase
from tests.contract.mail import new_message
from tests.support.long import long_test

FOLDERS: Final = 3_000
FIRST: Final = MailboxId(1_000_000)
FILL: Final = """
INSERT INTO mailboxes (id, account_id, name, uid_next, highest_modseq, messages, unseen, size)
SELECT n, %(account)s, 'Folder ' || n, 3, 2, 2, 2, 2000 FROM generate_series(%(first)s, %(last)s) AS n;
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
SELECT n, number, body_id, number, 2 * n + number, thread_id, now(), 1000, 0, ''
  FROM (SELECT * FROM messages LIMIT 1) AS one, generate_series(%(first)s, %(last)s) AS n,
       generate_series(1, 2) AS number;
ANALYZE mailboxes, messages
"""


def describe_view(view: AccountView) -> dict[int, tuple[Any, ...]]:
    """Return what JMAP's states and answers are made of."""
    return {
        id: (
            (box.row.name, box.position, box.version.flags, box.version.modseqs, dict(box.version.keywords)),
            (box.columns.uids, box.columns.emails, box.columns.threads, box.columns.arrived, box.columns.sizes),
        )
        for id, box in view.mailboxes.items()
    }


class ManyFoldersTests(JmapBudgetTestCase):
    # With one connection, its statistics cover all statements.
    pool_max = 1
    reuses_connections = False
    needs_new_database = True

    def add_folders(self, count: int) -> None:
        self.account = self.world.ids[USER]
        self.load_rows(FILL, {"account": self.account, "first": FIRST, "last": FIRST + count - 1})
        # Later tests reuse this database, so its rows and its planner statistics are reset.
        self.addCleanup(self.sql, "TRUNCATE accounts, bodies CASCADE; ANALYZE")

    async def count_mailbox_rows(self) -> int:
        await self.flush_statistics()
        return int(dict(self.sql(ROWS_READ))["mailboxes"])

    async def mark_seen(self, mailbox: MailboxId) -> None:
        await self.store.messages.store_flags(mailbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ("word",))])

    async def settle_view(self) -> None:
        """Let the threads be linked, and the listing be cached."""
        for _ in range(3):
            await self.call(("Email/get", {"ids": []}))

    @long_test
    async def test_first_visit_takes_few_statements_and_a_later_flag_reads_few_rows(self) -> None:
        self.add_folders(FOLDERS)
        cost, _ = await self.call(("Mailbox/get", {"ids": []}))
        await self.settle_view()
        _, [answer] = await self.call(("Email/get", {"ids": []}))
        before = await self.count_mailbox_rows()
        await self.mark_seen(FIRST)
        _, [changes] = await self.call(("Email/changes", {"sinceState": answer["state"]}))
        self.assertEqual(len(changes["updated"]), 1)
        self.assertLess(await self.count_mailbox_rows() - before, 20)
        self.assertLess(cost, FOLDERS // 15)

    @long_test
    async def test_view_is_the_same_as_if_each_mailbox_had_been_opened(self) -> None:
        self.add_folders(210)
        await self.mark_seen(FIRST)
        await self.settle_view()
        await self.store.mailboxes.rename(self.account, f"Folder {FIRST + 1}", "Renamed")
        await self.settle_view()
        await self.mark_seen(MailboxId(FIRST + 2))
        empty = await self.store.mailboxes.find(self.account, "Archive")
        await self.store.messages.insert([new_message(empty.id), new_message(MailboxId(FIRST + 3))])
        batched = describe_view(await self.jmap.views.read_view(self.account))
        self.patch(account_view_cache, "_OPENED_MAX", FOLDERS)
        self.jmap.views._columns.clear()
        self.assertEqual(batched, describe_view(await self.jmap.views.read_view(self.account)))

    @long_test
    async def test_batch_leaves_out_a_mailbox_that_has_changed_since_the_listing(self) -> None:
        self.add_folders(2)
        rows = [await self.store.mailboxes.find(self.account, f"Folder {id}") for id in (FIRST, FIRST + 1)]
        await self.mark_seen(FIRST)
        self.assertEqual(list(await self.store.mailbox_contents.read_contents(rows, FetchWant.SIZE)), [FIRST + 1])

    @long_test
    async def test_expiry_reads_each_folder_only_a_few_times(self) -> None:
        self.add_folders(FOLDERS)
        before = await self.count_mailbox_rows()
        ages = MessageAgeLimits(None, ((f"Folder {FIRST}", 0.0), ("Trash", 86_400.0)))
        result = await self.store.retention.expire(ages, after=MailboxId(0), limit=100)
        self.assertEqual(result.messages, 2)
        self.assertLess(await self.count_mailbox_rows() - before, 10 * FOLDERS)

    @long_test
    async def test_mailbox_set_reads_the_account_once_for_each_level_and_not_for_each_object(self) -> None:
        readings: list[object] = []
        read_view = self.jmap.views.read_view
        self.patch(self.jmap.views, "read_view", lambda *key: readings.append(key) or read_view(*key))

        async def change(**objects: Any) -> dict[str, Any]:
            readings.clear()
            _, [answer] = await self.call(("Mailbox/set", objects))
            self.assertLessEqual(len(readings), 4)
            return answer

        create: dict[str, Any] = {}
        for at in range(20):
            create |= {f"p{at}": {"name": f"P{at}"}, f"c{at}": {"name": "Child", "parentId": f"#p{at}"}}
        created = (await change(create=create))["created"]
        self.assertEqual([one["myRights"]["mayRename"] for one in created.values()], [True] * 40)
        ids = [created[key]["id"] for key in create]
        again = await change(create={key: value for key, value in create.items() if key.startswith("p")})
        self.assertEqual(len(again["notCreated"]), 20)
        renamed = await change(update={id: {"name": f"N{at}"} for at, id in enumerate(ids)})
        self.assertEqual(renamed["updated"], dict.fromkeys(ids))
        expected = [(name,) for at in range(0, 40, 2) for name in (f"N{at}", f"N{at}/N{at + 1}")]
        self.assertCountEqual(self.sql("SELECT name FROM subscriptions WHERE name ~ '^[NP][0-9]'"), expected)
        self.assertCountEqual((await change(destroy=ids))["destroyed"], ids)

    async def test_mailbox_set_moves_the_subscription_of_a_mailbox_that_it_has_just_created(self) -> None:
        _, [first] = await self.call(("Mailbox/set", {"create": {"p": {"name": "Old"}}}))
        parent = first["created"]["p"]["id"]
        changes = {"create": {"c": {"name": "Child", "parentId": parent}}, "update": {parent: {"name": "New"}}}
        _, [answer] = await self.call(("Mailbox/set", changes))
        self.assertEqual((answer["oldState"], answer["updated"]), (first["newState"], {parent: None}))
        names = self.sql("SELECT name FROM subscriptions WHERE name ~ '^(Old|New)' ORDER BY 1")
        self.assertEqual(names, [("New",), ("New/Child",)])
