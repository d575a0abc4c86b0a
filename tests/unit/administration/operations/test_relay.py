"""Tests of the operations on the outgoing queue."""

from sora.storage.interfaces.outbox import NewOutgoing, OutgoingReason
from tests.unit.administration.operations.mail_case import MailApiTestCase

RAW = b"From: eve@example.net\r\nTo: Ann <ann@example.org>, bob@example.org\r\nMessage-ID: <1@x>\r\n\r\n\xff\r\n"


class RelayApiTests(MailApiTestCase):
    def test_admin_api_can_retry_and_delete_a_message_in_the_outgoing_queue(self) -> None:
        head = b"Subject: x\r\n\r\nhello\r\n"
        mails = [
            NewOutgoing(
                account=None, reason=OutgoingReason.REDIRECT, sender="", recipient=f"{n}@example.net", head=head
            )
            for n in "ab"
        ]
        self.successResultOf(self.store.outbox.add(mails))
        queue = self.call_ok("GET", "/relay/queue?limit=1")
        [one] = queue["messages"]
        self.assertEqual((one["recipient"], one["state"], queue["next_after"]), ("a@example.net", "pending", one["id"]))
        path = f"/relay/queue/{one['id']}"
        answer = self.call("GET", f"{path}/content")
        self.assertEqual((answer.body, answer.headers["content-type"]), (head, "message/rfc822"))
        self.successResultOf(self.store.outbox.give_up(one["id"], "no such host"))
        self.assertEqual(self.call_ok("GET", "/relay/queue?status=failed")["messages"][0]["error"], "no such host")
        self.assertEqual(self.call_ok("GET", "/relay/stats")["failed"], 1)
        self.assertEqual(self.call_ok("POST", f"{path}/retry")["state"], "pending")
        self.assertEqual(self.call_ok("POST", "/relay/retry"), {"messages": 0})
        self.call_ok("DELETE", path)
        for method, more in (("GET", ""), ("GET", "/content"), ("POST", "/retry"), ("DELETE", "")):
            self.refused(404, method, path + more)

    def test_deleting_a_message_that_is_being_sent_says_that_it_may_arrive(self) -> None:
        mail = NewOutgoing(account=None, reason=OutgoingReason.REDIRECT, sender="", recipient="a@example.net", head=RAW)
        self.successResultOf(self.store.outbox.add([mail]))
        [claimed] = self.successResultOf(self.store.outbox.claim(1, 60))
        self.assertIn("arrive", self.call("DELETE", f"/relay/queue/{claimed.id}").headers["sora-notice"])
