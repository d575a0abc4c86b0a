"""Tests of restoring deleted messages, mailboxes and accounts by the admin API."""

from sora.core.ids import MailboxId
from tests.contract.mail import message, new_message
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "/accounts/ann@example.org"


class RecoveryApiTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": "ann@example.org"})
        self.call_ok("POST", f"{ANN}/mailboxes", {"name": "Old"})
        for number in range(3):
            mail = {
                "message": f"Subject: m{number}\r\n\r\nhello\r\n",
                "recipients": ["ann@example.org"],
                "mailbox": "Old",
            }
            self.call_ok("POST", "/mail/deliver", mail)
        self.call_ok("DELETE", f"{ANN}/mailboxes/Old")

    # Covers U3 of docs/develop/test-cases.md.
    def test_admin_api_lists_deleted_messages_and_restores_each_only_once(self) -> None:
        listed = self.call_ok("GET", f"{ANN}/messages/deleted?limit=2&mailbox=Old")
        self.assertEqual((len(listed["messages"]), listed["more"]), (2, True))
        one = listed["messages"][0]
        self.assertEqual((one["mailbox"], one["deleted_by"], one["protocol"]), ("Old", "(configured)", "http"))
        wanted = {"ids": [one["id"]], "into": "INBOX"}
        self.assertEqual(self.call_ok("POST", f"{ANN}/messages/restore", {**wanted, "dry_run": True})["messages"], 1)
        self.assertEqual([self.call_ok("POST", f"{ANN}/messages/restore", wanted)["messages"] for _ in "ab"], [1, 0])
        part = self.call_ok("POST", f"{ANN}/messages/restore", {"since": "2020-01-01"})["parts"][0]
        self.assertEqual((part["into"], part["made"], part["messages"]), ("Old", True, 2))
        for wrong in ({}, {"ids": ["1"]}, {"ids": ["x.1"]}):
            self.refused(422, "POST", f"{ANN}/messages/restore", wrong)

    # Covers U3 of docs/develop/test-cases.md.
    def test_admin_api_restores_a_deleted_mailbox_with_its_messages(self) -> None:
        [old] = self.call_ok("GET", f"{ANN}/deleted-mailboxes")["mailboxes"]
        self.assertEqual((old["mailbox"], old["messages"]), ("Old", 3))
        restored = self.call_ok("POST", f"{ANN}/deleted-mailboxes/restore", {"mailbox": "Old"})
        self.assertEqual((restored["into"], restored["messages"]), ("Old", 3))
        self.refused(404, "POST", f"{ANN}/deleted-mailboxes/restore", {"mailbox": "Old"})

    # Covers U3 of docs/develop/test-cases.md.
    def test_restored_account_has_its_former_quota_usage(self) -> None:
        had = self.call_ok("GET", f"{ANN}/quota")
        self.call_ok("POST", f"{ANN}/deleted-mailboxes/restore", {"mailbox": "Old"})
        back = self.call_ok("GET", f"{ANN}/quota")
        self.assertEqual((had["messages"], back["messages"]), (0, 3))
        self.call_ok("DELETE", ANN)
        self.call_ok("POST", f"{ANN}/restore")
        self.assertEqual(self.call_ok("GET", f"{ANN}/quota"), back)

    def test_mail_that_only_a_hold_has_stored_is_hidden_from_the_administrator_of_a_domain(self) -> None:
        account = self.successResultOf(self.store.accounts.read_account("ann@example.org")).id
        body = new_message(MailboxId(0), message("Discarded")).body
        self.successResultOf(self.store.outbox.keep_for_hold(account, body, b""))
        self.key("tenant", domain="example.org")
        for path in (f"{ANN}/messages/deleted", f"{ANN}/deleted-mailboxes"):
            self.assertIn("Not stored", str(self.call_ok("GET", path)))
            self.assertNotIn("Not stored", str(self.call_ok("GET", path, key="tenant")))
        self.refused(404, "POST", f"{ANN}/deleted-mailboxes/restore", {"mailbox": "Not stored"}, key="tenant")
        restored = self.call_ok("POST", f"{ANN}/deleted-mailboxes/restore", {"mailbox": "Not stored"})
        self.assertEqual(restored["messages"], 1)

    def test_admin_api_sets_and_releases_a_legal_hold_on_an_account(self) -> None:
        nothing = {"since": None, "reason": None}
        self.assertEqual(self.call_ok("GET", f"{ANN}/hold"), nothing)
        self.assertEqual(self.call_ok("PUT", f"{ANN}/hold", {"reason": "case 7"})["reason"], "case 7")
        self.assertIsNotNone(self.call_ok("GET", f"{ANN}/hold")["since"])
        self.call_ok("DELETE", f"{ANN}/hold")
        self.assertEqual(self.call_ok("GET", f"{ANN}/hold"), nothing)
