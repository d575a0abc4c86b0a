"""JMAP: messages that are linked by their ids are one thread, and clients learn of merges."""

from tests.unit.servers.jmap.jmap_case import JmapTestCase


class ThreadTests(JmapTestCase):
    def receive(self, own: int, parent: int | None = None, mailbox: str = "INBOX") -> str:
        before = self.emails()
        reply = "" if parent is None else f"In-Reply-To: <{parent}@example.net>\r\n"
        self.upload(f"Message-ID: <{own}@example.net>\r\n{reply}Subject: Plan\r\n\r\nText\r\n".encode(), mailbox)
        [new] = set(self.emails()) - set(before)
        return new

    def find_thread(self, email: str) -> str:
        return str(self.email(email, "threadId")["threadId"])

    def test_reply_without_a_references_header_still_joins_the_thread_of_the_original(self) -> None:
        first = self.receive(1)
        thread = self.find_thread(first)
        emails = [first, self.receive(2, 1, "Sent"), self.receive(3, 2)]
        self.assertEqual(self.method("Thread/get", ids=[thread])["list"], [{"id": thread, "emailIds": emails}])

    def test_jmap_reports_a_thread_as_destroyed_when_a_new_message_merges_it_into_another(self) -> None:
        first, third = self.receive(1), self.receive(3, 2, "Archive")
        kept, ended = self.find_thread(first), self.find_thread(third)
        state = self.method("Thread/get", ids=[])["state"]
        collapsed = self.method("Email/query", collapseThreads=True)
        second = self.receive(2, 1)
        self.assertEqual({self.find_thread(email) for email in (first, second, third)}, {kept})
        threads, emails = (self.method(f"{type}/changes", sinceState=state) for type in ("Thread", "Email"))
        self.assertEqual((threads["created"], threads["updated"], threads["destroyed"]), ([], [kept], [ended]))
        self.assertEqual((emails["created"], emails["updated"]), ([second], [third]))
        changes = self.method("Email/queryChanges", collapseThreads=True, sinceQueryState=collapsed["queryState"])
        followed = [id for id in collapsed["ids"] if id not in changes["removed"]] + [
            row["id"] for row in changes["added"]
        ]
        self.assertEqual(followed, self.method("Email/query", collapseThreads=True)["ids"])
        self.assertEqual(len(followed), 1)

    def test_restored_email_rejoins_its_thread_after_a_thread_merge(self) -> None:
        first, third = self.receive(1), self.receive(3, 2)
        self.method("Email/set", destroy=[third])
        self.receive(2, 1)
        self.method("DeletedEmail/restore", ids=self.method("DeletedEmail/query")["ids"])
        self.assertEqual(self.find_thread(third), self.find_thread(first))

    def test_restored_email_joins_its_thread_even_if_the_thread_has_been_merged_with_another(self) -> None:
        box = self.method("Mailbox/set", create={"k": {"name": "Work"}})["created"]["k"]["id"]
        first, third = self.receive(1), self.receive(3, 2, "Work")
        self.method("Mailbox/set", destroy=[box], onDestroyRemoveEmails=True)
        self.method("Email/set", destroy=[self.receive(2, 1)])
        self.method("DeletedMailbox/restore", ids=[self.method("DeletedMailbox/get")["list"][0]["id"]])
        self.assertEqual(self.find_thread(third), self.find_thread(first))
