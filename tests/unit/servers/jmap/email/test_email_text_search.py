"""JMAP: the text conditions of Email/query (RFC 8621 4.4.1)."""

import json
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.storage.interfaces.model import FlagChange
from tests.unit.servers.jmap.jmap_case import CORE, MAIL, JmapTestCase, basic
from tests.unit.servers.user_api.moved_message import move_before_search
from tests.unit.servers.user_api.user_api_case import ANN

LETTER = (
    "Subject: Müller\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n"
    "--b\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n> the annual\r\n> report 請求\r\n書\r\n"
    "--b\r\nContent-Type: image/png; name*=UTF-8''K%C3%BCndigung.png\r\n\r\nx\r\n--b--\r\n"
).encode()


class TextSearchTests(JmapTestCase):
    def test_reply_to_invitations_and_file_names_in_the_charset_of_the_text_are_searched(self) -> None:
        self.upload(
            "Reply-To: customer@example.com\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n"
            "--b\r\nContent-Type: text/calendar; charset=windows-1251\r\n\r\n"
            "BEGIN:VCALENDAR\r\nPRIORITY:5\r\nSUMMARY:Refinanc\r\n ing\r\nEND:VCALENDAR\r\n"
            '--b\r\nContent-Type: image/png; name="Договор.png"\r\n\r\nx\r\n--b--\r\n'.encode("cp1251")
        )
        texts = ("customer@example.com", '"refinancing"', "договор", "priority")
        self.assertEqual([len(self.emails(filter={"text": text})) for text in texts], [1, 1, 1, 0])

    def test_message_that_is_moved_during_the_search_is_found(self) -> None:
        self.call_ok("POST", "/mailboxes/Sent/messages", b"Subject: lunch")
        with move_before_search(
            self.store, self.store.sql("SELECT account_id FROM mailboxes WHERE messages > 0")[0][0]
        ):
            self.assertEqual(len(self.emails(filter={"text": "lunch"})), 1)

    def test_conditions_find_what_a_reader_sees(self) -> None:
        self.upload(LETTER)
        for condition, count in (
            ({"subject": "muller"}, 1),
            ({"text": "„annual report“"}, 1),
            ({"text": '"annual report'}, 1),
            ({"text": "«report annual»"}, 0),
            ({"text": "\u2018annual report\u2019"}, 1),
            ({"text": "「請求書」『annual report』"}, 1),
            ({"text": "「report annual」"}, 0),
            ({"text": '"「report」 annual"'}, 0),
            ({"text": "kundigung"}, 1),
            ({"attachmentName": "kundigung.png"}, 1),
            ({"attachmentName": "annual"}, 0),
            ({"body": "kundigung"}, 0),
            ({"text": "\u200b"}, 0),
            ({"header": ["FILES"]}, 0),
        ):
            self.assertEqual(len(self.emails(filter=condition)), count, condition)

    def test_snippet_marks_the_text_as_it_was_written(self) -> None:
        self.upload(LETTER)
        filter = {"text": 'muller "annual report" 請求書'}
        [snippet] = self.method("SearchSnippet/get", filter=filter, emailIds=self.emails(filter=filter))["list"]
        self.assertEqual(snippet["subject"], "<mark>Müller</mark>")
        self.assertIn("<mark>annual report</mark> <mark>請求 書</mark>", snippet["preview"])

    def test_a_message_that_is_marked_as_deleted_is_not_found(self) -> None:
        self.upload(LETTER)
        inbox = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "INBOX"))
        self.successResultOf(
            self.store.messages.store_flags(inbox.id, [FlagChange((1,), FlagChangeMode.ADD, DELETED, ())])
        )
        self.assertEqual(self.emails(filter={"operator": "OR", "conditions": [{"text": "annual"}]}), [])

    def test_preview_of_html_leaves_out_the_title(self) -> None:
        self.upload(b"Content-Type: text/html\r\n\r\n<title>*|SUBJECT|*</title><p>Hello</p>")
        self.assertEqual([email["preview"] for email in self.method("Email/get", ids=None)["list"]], ["Hello"])

    def test_a_late_match_changes_the_query_state_and_is_not_passed_over(self) -> None:
        self.upload(LETTER)
        found, excluded = {"text": "mooring"}, {"operator": "NOT", "conditions": [{"text": "mooring"}]}
        before = [(filter, self.method("Email/query", filter=filter)["queryState"]) for filter in (found, excluded)]
        self.store.sql("UPDATE body_texts SET body_text = body_text || 'mooring'")
        self.services.searcher.forget(None)
        for filter, state in before:
            self.assertNotEqual(self.method("Email/query", filter=filter)["queryState"], state)
        self.upload(b"Subject: mooring\r\n\r\n")
        for filter, state in before:
            for since in (state, state.partition(":")[0], state + "x"):
                error = self.error("Email/queryChanges", filter=filter, sinceQueryState=since)
                self.assertEqual(error["type"], "cannotCalculateChanges")

    def test_changes_of_emails_are_reported_for_a_search(self) -> None:
        for number in range(3):
            self.upload(b"Subject: word %d\r\n\r\n" % number)
        filter = {"text": "word"}
        before = self.method("Email/query", filter=filter)
        gone, flagged, _ = before["ids"]
        self.method("Email/set", destroy=[gone], update={flagged: {"keywords/$flagged": True}})
        self.upload(b"Subject: word\r\n\r\n")
        self.upload(b"Subject: other\r\n\r\n")
        changes = self.method("Email/queryChanges", filter=filter, sinceQueryState=before["queryState"])
        ids = [id for id in before["ids"] if id not in changes["removed"]]
        for added in changes["added"]:
            ids.insert(added["index"], added["id"])
        after = self.method("Email/query", filter=filter)
        self.assertEqual((ids, changes["newQueryState"]), (after["ids"], after["queryState"]))

    def test_search_is_cancelled_when_its_client_closes_the_connection(self) -> None:
        self.upload(LETTER)
        cancelled: list[object] = []
        self.patch(self.store.messages, "search", lambda *_, **__: Deferred(cancelled.append))
        call = ["Email/query", {"accountId": self.account_id, "filter": {"text": "annual"}}, "c"]
        body = json.dumps({"using": [CORE, MAIL], "methodCalls": [call]}).encode()
        protocol, _ = self.connect()
        head = f"POST /jmap/api HTTP/1.1\r\nHost: x\r\nAuthorization: {basic()}\r\nContent-Type: application/json\r\n"
        protocol.dataReceived(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        self.assertEqual(cancelled, [])
        protocol.connectionLost(Failure(ConnectionDone()))
        self.assertEqual(len(cancelled), 1)

    def test_only_the_messages_that_cheap_conditions_leave_are_searched(self) -> None:
        for number in range(4):
            self.upload(b"Subject: %d\r\n\r\nword%b\r\n" % (number, b" long" * 500 * (number == 2)))
        self.upload(b"Subject: other\r\n\r\nword\r\n", "Archive")
        search, asked = self.store.messages.search, []

        def record(*arguments: Any, among: Any, **more: Any) -> Any:
            asked.append(among)
            return search(*arguments, among=among, **more)

        self.patch(self.store.messages, "search", record)
        conditions = [{"minSize": 1_000}, {"text": "word"}]
        for ordered in (conditions, conditions[::-1]):
            self.assertEqual(len(self.emails(filter={"operator": "AND", "conditions": ordered})), 1)
        self.assertEqual(asked, [[3], [3]])
        self.assertEqual(len(self.emails(filter={"operator": "OR", "conditions": conditions})), 5)
        self.assertEqual(self.emails(filter={"operator": "NOT", "conditions": conditions}), [])
