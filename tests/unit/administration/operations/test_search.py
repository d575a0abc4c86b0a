"""Messages of an account are found over HTTP."""

from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "/accounts/ann@example.org"


class SearchingApiTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": "ann@example.org"})
        for subject, mailbox in (("lunch", "INBOX"), ("plan", "Archive"), ("lunch again", "Archive")):
            mail = {
                "message": f"From: Bob <bob@example.net>\r\nSubject: {subject}\r\n\r\nhello {subject}\r\n",
                "recipients": ["ann@example.org"],
                "mailbox": mailbox,
            }
            self.call_ok("POST", "/mail/deliver", mail)
            self.clock.advance(60)

    def list_matches(self, query: str = "") -> list[tuple[str, str]]:
        messages = self.call_ok("GET", f"{ANN}/messages{query}")["messages"]
        return [(one["mailbox_path"], one["subject"]) for one in messages]

    def test_admin_api_finds_messages_by_criteria_such_as_subject_or_sender(self) -> None:
        again, plan, lunch = ("Archive", "lunch again"), ("Archive", "plan"), ("INBOX", "lunch")
        self.assertEqual(self.list_matches(), [again, plan, lunch])
        self.assertEqual(self.list_matches("?subject=LUNCH&from=bob@"), [again, lunch])
        self.assertEqual(self.list_matches("?mailbox=Archive&q=plan"), [plan])
        self.assertEqual(self.list_matches("?limit=1&offset=1"), [plan])
        self.assertEqual(self.list_matches("?q=nothing"), [])
        self.refused(404, "GET", f"{ANN}/messages?mailbox=No")
        self.refused(422, "GET", f"{ANN}/messages?since=yesterday")
