"""Database round trips of JMAP methods over PostgreSQL. Most methods are answered from caches."""

from typing import Any

from sora.config.sharing import SharedMailboxesSection
from sora.core.mailbox.quota import QuotaLimits
from sora.core.mailbox.rights import ALL_RIGHTS, RightsEdit
from sora.storage.interfaces.model import NewMailbox
from tests.budget.counting import USER
from tests.budget.jmap_budget_case import JmapBudgetTestCase
from tests.support.long import long_test


class JmapBudgetTests(JmapBudgetTestCase):
    """Budgets of round trips for requests."""

    @long_test
    async def test_jmap_reads_of_cached_mailboxes_and_emails_need_no_database_query(self) -> None:
        page = (
            ("Email/query", {"limit": 50}),
            (
                "Email/get",
                {
                    "#ids": {"resultOf": "0", "name": "Email/query", "path": "/ids"},
                    "properties": ["subject", "from", "preview", "hasAttachment", "keywords"],
                },
            ),
        )
        for _ in range(3):
            await self.call(("Mailbox/get", {}), *page[:1])
        cost, [query, got] = await self.call(*page)
        self.assertEqual((cost, len(got["list"])), (1, 50))
        ids = query["ids"]
        for name, given in (
            ("Core/echo", {}),
            ("Mailbox/get", {}),
            ("Email/query", {"limit": 50, "position": 50}),
            ("Email/get", {"ids": ids, "properties": ["keywords", "mailboxIds", "size", "receivedAt", "threadId"]}),
            ("Email/changes", {"sinceState": got["state"]}),
            ("Email/queryChanges", {"sinceQueryState": query["queryState"]}),
            ("Thread/changes", {"sinceState": got["state"]}),
        ):
            cost, _ = await self.call((name, given))
            self.assertEqual((name, cost), (name, 0))

    @long_test
    async def test_jmap_needs_at_most_three_database_queries_to_flag_or_move_500_emails(self) -> None:
        for _ in range(3):
            _, [mailboxes, query] = await self.call(("Mailbox/get", {}), ("Email/query", {"limit": 500}))
        archive = next(one["id"] for one in mailboxes["list"] if one["name"] == "Archive")
        flags, [answer] = await self.call(
            ("Email/set", {"update": {id: {"keywords/$seen": True} for id in query["ids"]}})
        )
        self.assertIsNone(answer["notUpdated"])
        moves, [answer] = await self.call(
            ("Email/set", {"update": {id: {"mailboxIds": {archive: True}} for id in query["ids"]}})
        )
        self.assertIsNone(answer["notUpdated"])
        # After the move, the new flags and ids in the target are read.
        self.assertEqual((flags, moves), (1, 3))

    @long_test
    async def test_jmap_submission_queues_the_mail_and_moves_the_draft_in_one_sql_statement(self) -> None:
        _, [mailboxes, identities] = await self.call(("Mailbox/get", {}), ("Identity/get", {}))
        boxes = {one["name"]: one["id"] for one in mailboxes["list"]}
        people = {"from": [{"email": USER}], "to": [{"email": "zoe@example.net"}]}
        draft = {"mailboxIds": {boxes["INBOX"]: True}, "keywords": {"$draft": True}, **people}
        patch = {f"mailboxIds/{boxes['INBOX']}": None, f"mailboxIds/{boxes['Archive']}": True, "keywords/$draft": None}
        change, changes = self.store.database.change, list[Any]()

        def count(statement: Any, *arguments: Any, **more: Any) -> Any:
            changes.append(statement)
            return change(statement, *arguments, **more)

        for _ in range(3):
            _, [made] = await self.call(("Email/set", {"create": {"d": draft}}))
            submission = {"identityId": identities["list"][0]["id"], "emailId": made["created"]["d"]["id"]}
            given = {"create": {"k": submission}, "onSuccessUpdateEmail": {"#k": patch}}
            changes.clear()
            self.patch(self.store.database, "change", count)
            cost, [sent, filed] = await self.call(("EmailSubmission/set", given))
            self.patch(self.store.database, "change", change)
            self.assertEqual((sent["notCreated"], filed["notUpdated"]), (None, None))
        # States, identities and the header are read before it; the changes and the moved message after it.
        self.assertEqual((len(changes), cost), (1, 7))

    @long_test
    async def test_jmap_methods_for_blobs_and_account_settings_need_few_database_queries(self) -> None:
        for _ in range(2):
            _, [query] = await self.call(("Email/query", {"limit": 20}))
        upload = {"create": {"k": {"data": [{"data:asText": "keep;"}]}}}
        _, [uploaded] = await self.call(("Blob/upload", upload))
        blob = uploaded["created"]["k"]["id"]
        for most, name, given in (
            (3, "SearchSnippet/get", {"emailIds": query["ids"], "filter": {"text": "a"}}),
            (1, "Blob/get", {"ids": [blob]}),
            (0, "Blob/lookup", {"ids": [blob], "typeNames": ["Email"]}),
            (2, "VacationResponse/get", {}),
            (5, "VacationResponse/set", {"update": {"singleton": {"textBody": "x"}}}),
            (2, "SieveScript/get", {}),
            (9, "SieveScript/set", {"create": {"k": {"name": "a", "blobId": blob}}, "onSuccessActivateScript": "#k"}),
            (1, "Quota/get", {}),
            (2, "AppPassword/get", {}),
            (3, "DeletedEmail/query", {"limit": 10}),
        ):
            cost, _ = await self.call((name, given))
            self.assertLessEqual(cost, most, name)


class SharedJmapBudgetTests(JmapBudgetTestCase):
    """Shared accounts are cached like the user's own."""

    sharing = SharedMailboxesSection()

    @long_test
    async def test_jmap_needs_no_database_query_to_read_a_shared_account_again(self) -> None:
        owner = await self.store.accounts.create("bert@example.org", None, [NewMailbox("INBOX"), NewMailbox("Work")])
        work = await self.store.mailboxes.find(owner, "Work")
        await self.store.grants.change_rights(work.id, USER, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)
        there = {"accountId": f"A{owner}"}
        for _ in range(4):
            _, [listed, *_] = await self.call(("Mailbox/get", there), ("Email/query", there), ("Mailbox/get", {}))
        self.assertEqual([one["name"] for one in listed["list"]], ["Work"])
        cost, _ = await self.call(("Mailbox/get", there), ("Email/query", there), ("Mailbox/get", {}))
        self.assertEqual(cost, 0)

    @long_test
    async def test_jmap_update_that_exceeds_the_quota_changes_neither_keywords_nor_mailboxes(self) -> None:
        owner = await self.store.accounts.create("bert@example.org", None, [NewMailbox("INBOX"), NewMailbox("Work")])
        work = await self.store.mailboxes.find(owner, "Work")
        await self.store.grants.change_rights(work.id, USER, RightsEdit.REPLACE, ALL_RIGHTS, negative=False)
        there, parent = {"accountId": f"A{owner}"}, f"F{work.id}"
        create = {name: {"name": name, "parentId": parent, "isSubscribed": True} for name in "ab"}
        _, [made] = await self.call(("Mailbox/set", {**there, "create": create}))
        first, second = (made["created"][name]["id"] for name in "ab")
        _, [swapped] = await self.call(
            ("Mailbox/set", {**there, "update": {first: {"name": "b"}, second: {"name": "a"}}})
        )
        self.assertEqual(swapped["updated"], {first: None, second: None})
        _, [made] = await self.call(
            ("Email/set", {**there, "create": {"k": {"mailboxIds": {parent: True, first: True}}}})
        )
        id, filed = made["created"]["k"]["id"], {"keywords": {"$seen": True}, "mailboxIds": {second: True}}
        cost, [answer] = await self.call(("Email/set", {**there, "update": {id: filed}}))
        self.assertEqual(answer["updated"], {id: None})
        self.assertLessEqual(cost, 30)

        await self.store.quotas.set_limits(owner, QuotaLimits(messages=1))
        _, [answer, got] = await self.call(
            ("Email/set", {**there, "update": {id: {"keywords": {"work": True}, f"mailboxIds/{first}": True}}}),
            ("Email/get", {**there, "ids": [id], "properties": list(filed)}),
        )
        self.assertEqual((answer["notUpdated"][id]["type"], got["list"]), ("overQuota", [{"id": id, **filed}]))
