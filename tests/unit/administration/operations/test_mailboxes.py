"""Tests of the operations on mailboxes, their rights and subscriptions."""

from tests.unit.administration.operations.mail_case import ANN, BOB, MailApiTestCase


class MailboxesApiTests(MailApiTestCase):
    def names(self) -> list[str]:
        return [row["name"] for row in self.call_ok("GET", f"{ANN}/mailboxes")["mailboxes"]]

    def test_admin_api_can_create_and_rename_and_delete_a_mailbox(self) -> None:
        path = f"{ANN}/mailboxes"
        made = self.call_ok("POST", path, {"name": "Work/2026"})
        self.assertEqual((made["name"], made["subscribed"], made["messages"]), ("Work/2026", True, 0))
        self.assertIn("Work", self.names())
        self.refused(409, "POST", path, {"name": "Work"})
        self.refused(409, "POST", path, {"name": "More", "special_use": "\\Sent"})
        self.refused(422, "POST", path, {"name": "More", "special_use": "\\All"})
        self.refused(422, "POST", path, {"name": "a//b"})
        self.assertEqual(self.call_ok("POST", f"{path}/Work%2F2026/rename", {"name": "Old"})["name"], "Old")
        self.refused(404, "DELETE", f"{path}/Work%2F2026")
        self.call_ok("DELETE", f"{path}/Old")
        self.assertNotIn("Old", self.names())
        self.refused(409, "DELETE", f"{path}/INBOX")

    def test_admin_api_grants_and_revokes_acl_rights(self) -> None:
        path = f"{ANN}/mailboxes/INBOX/acl"
        self.assertEqual(self.call_ok("GET", path), {"entries": []})
        given = {"identifier": BOB, "rights": "lrs", "negative": False, "level": None, "origin": None}
        self.assertEqual(self.call_ok("PUT", f"{path}/{BOB}", {"rights": "slr"}), {"entries": [given]})
        self.assertEqual(len(self.call_ok("PUT", f"{path}/{BOB}", {"rights": "s", "negative": True})["entries"]), 2)
        self.assertEqual(self.call_ok("DELETE", f"{path}/{BOB}?negative=true"), {"entries": [given]})
        self.assertEqual(self.call_ok("DELETE", f"{path}/{BOB}"), {"entries": []})
        self.refused(422, "PUT", f"{path}/{BOB}", {"rights": "z"})
        self.refused(404, "PUT", f"{path}/nobody@example.org", {"rights": "l"})

    def test_admin_api_can_grant_and_revoke_acl_rights_on_a_mailbox(self) -> None:
        told = {"mailbox": "INBOX", "owner": "ann@example.org", "acls": []}
        whose = {"owner": "ann@example.org", "mailbox": "inbox", "identifier": BOB}
        self.assertEqual(self.call_ok("GET", "/mailboxes/acl?owner=ann@example.org&mailbox=INBOX"), told)
        given = self.call_ok("POST", "/mailboxes/acl/grant", {**whose, "rights": "lrs"})
        self.assertEqual(given, {**told, "acls": [{"identifier": BOB, "rights": "lrs"}]})
        self.call_ok("PUT", f"{ANN}/mailboxes/INBOX/acl/{BOB}", {"rights": "t", "negative": True})
        self.assertEqual(self.call_ok("POST", "/mailboxes/acl/revoke", whose)["acls"][0]["identifier"], f"-{BOB}")
        self.refused(404, "GET", "/mailboxes/acl?owner=ann@example.org&mailbox=No")

    def test_admin_api_subscribes_and_unsubscribes_a_mailbox(self) -> None:
        path = f"{ANN}/mailboxes/Archive"
        for word, subscribed in (("unsubscribe", False), ("subscribe", True)):
            self.call_ok("POST", f"{path}/{word}")
            rows = self.call_ok("GET", f"{ANN}/mailboxes")["mailboxes"]
            self.assertEqual([row["subscribed"] for row in rows if row["name"] == "Archive"], [subscribed])

    def test_subscription_of_a_shared_mailbox_is_refused_unless_the_user_has_it(self) -> None:
        path = f"{ANN}/mailboxes/Other%20Users%2Fbob%2FINBOX"
        for word in ("unsubscribe", "subscribe"):
            self.refused(404, "POST", f"{path}/{word}")
        share = {"owner": BOB, "mailbox": "INBOX", "identifier": "ann@example.org", "rights": "l"}
        self.call_ok("POST", "/mailboxes/acl/grant", share)
        self.call_ok("POST", f"{path}/unsubscribe")
