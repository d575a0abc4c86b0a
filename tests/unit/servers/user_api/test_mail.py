"""Tests of listing, searching, reading and changing mail by the user API."""

from typing import Any
from urllib.parse import quote

from sora.core.mailbox.quota import QuotaLimits
from tests.unit.servers.user_api.moved_message import move_before_search
from tests.unit.servers.user_api.user_api_case import ANN, BOB, SHARED, UserApiTestCase

HELLO = (
    b"From: =?utf-8?q?J=C3=B6rg?= <joerg@example.net>\r\nTo: Ann <ann@example.org>, team: ;\r\n"
    b"Subject: =?utf-8?q?Gr=C3=BC=C3=9Fe?=\r\nDate: Wed, 4 Mar 2026 23:30:00 +0100\r\nMessage-ID: <1@example.net>\r\n"
    b"\r\nBis morgen.\r\n"
)
MIXED = b"""\
Subject: parts\r
MIME-Version: 1.0\r
Content-Type: multipart/mixed; boundary=a\r
\r
--a\r
Content-Type: multipart/alternative; boundary=b\r
\r
--b\r
Content-Type: text/plain; charset=iso-8859-1\r
Content-Transfer-Encoding: quoted-printable\r
\r
Gr=FC=DFe\r
--b\r
Content-Type: text/html\r
\r
<p>Hello <script>alert(1)</script></p>\r
--b--\r
--a\r
Content-Type: image/svg+xml\r
Content-Disposition: inline; filename*=utf-8''..%2Fb%C3%B6se.svg\r
\r
<svg xmlns="http://www.w3.org/2000/svg"><script>alert(1)</script></svg>\r
--a\r
Content-Type: image/png; name="a.png"\r
Content-Transfer-Encoding: base64\r
\r
iVBORw==\r
--a\r
Content-Type: text/html; charset=utf-8\r
Content-Disposition: attachment; filename="page.html"\r
\r
<script>alert(1)</script>\r
--a--\r
"""


class MailTests(UserApiTestCase):
    def listed(self, query: str = "", mailbox: str = "INBOX", **given: Any) -> list[str]:
        found = self.call_ok("GET", f"/mailboxes/{quote(mailbox, safe='')}/messages{query}", **given)["messages"]
        return [one["subject"] for one in found]

    def upload_simple(self, subject: str, more: str = "", **given: Any) -> str:
        return self.upload(f"From: bob@example.net\r\nSubject: {subject}\r\n{more}\r\n{subject}\r\n".encode(), **given)

    def test_user_api_runs_a_call_only_once_if_its_idempotency_key_is_repeated(self) -> None:
        named = {"Idempotency-Key": "one"}
        first = self.call("POST", "/mailboxes/INBOX/messages", HELLO, headers=named)
        again = self.call("POST", "/mailboxes/INBOX/messages", HELLO, headers=named)
        self.assertEqual((again.status, again.body), (first.status, first.body))
        self.assertEqual(len(self.listed()), 1)
        self.assertEqual(self.refused(422, "POST", "/mailboxes", {"name": "x"}, headers=named)["code"], "KeyReused")
        self.call_ok("POST", "/mailboxes", {"name": "x"}, headers=named, token=self.sign_in(BOB))
        made = {"name": "phone"}
        self.assertIn("password", self.call_ok("POST", "/app-passwords", made, headers={"Idempotency-Key": "two"}))
        told = self.refused(409, "POST", "/app-passwords", made, headers={"Idempotency-Key": "two"})
        self.assertEqual(told["code"], "ShownOnce")

    # ------------------------------------------------------------ mailboxes

    def test_user_api_can_create_and_rename_and_delete_a_mailbox(self) -> None:
        made = self.call_ok("POST", "/mailboxes", {"name": "Work/2026"})
        self.assertEqual((made["name"], made["total"], made["subscribed"]), ("Work/2026", 0, True))
        self.refused(409, "POST", "/mailboxes", {"name": "Work/2026/"})
        self.assertEqual(self.call_ok("GET", "/mailboxes/Work%2F2026%2F"), made)
        renamed = self.call_ok("POST", "/mailboxes/Work%2F2026/rename", {"name": "Old/2026"})
        self.assertEqual(renamed["id"], made["id"])
        self.call_ok("POST", "/mailboxes/Old%2F2026/unsubscribe")
        names = {one["name"] for one in self.call_ok("GET", "/mailboxes?subscribed=true")["mailboxes"]}
        self.assertNotIn("Old/2026", names)
        self.call_ok("POST", "/mailboxes/Old%2F2026/subscribe")
        self.call_ok("DELETE", "/mailboxes/Old%2F2026")
        self.refused(404, "GET", "/mailboxes/Old%2F2026")
        self.refused(409, "DELETE", "/mailboxes/INBOX")
        self.refused(422, "POST", "/mailboxes", {"name": "a\nb"})

    def test_user_api_reports_the_message_counts_and_the_uidnext_of_a_mailbox(self) -> None:
        self.upload_simple("one")
        self.upload_simple("two", query="?flags=%5CSeen")
        found = self.call_ok("GET", "/mailboxes/inbox")
        self.assertEqual((found["total"], found["unseen"], found["uid_next"]), (2, 1, 3))

    # ------------------------------------------------------------ finding

    def test_message_list_of_the_user_api_includes_details_such_as_subject_and_flags(self) -> None:
        id = self.upload(HELLO, query="?flags=%5CFlagged,work")
        [shown] = self.call_ok("GET", "/mailboxes/INBOX/messages")["messages"]
        self.assertEqual(shown["id"], id)
        self.assertEqual(shown["subject"], "Grüße")
        self.assertEqual(shown["from"], [{"name": "Jörg", "email": "joerg@example.net"}])
        self.assertEqual(shown["to"], [{"name": "Ann", "email": ANN}])
        self.assertEqual(shown["date"], "2026-03-04T22:30:00Z")
        self.assertEqual((shown["flags"], shown["preview"]), (["\\Flagged", "work"], "Bis morgen."))
        self.assertEqual((shown["message_id"], shown["mailbox_path"]), ("1@example.net", "INBOX"))

    def test_user_api_sorts_and_paginates_the_message_list(self) -> None:
        for number in range(5):
            self.upload_simple(f"number {number}", query=f"?internal_date=2026-01-0{9 - number}")
        self.assertEqual(self.listed(), [f"number {number}" for number in range(5)])
        self.assertEqual(self.listed("?order=asc&limit=2&offset=1"), ["number 3", "number 2"])
        self.assertEqual(self.listed("?sort=subject&order=desc&limit=1"), ["number 4"])
        told = self.call_ok("GET", "/mailboxes/INBOX/messages?limit=2&offset=4")
        self.assertEqual((told["total"], len(told["messages"])), (5, 1))
        self.assertEqual(self.listed("?offset=9"), [])

    def test_user_api_filters_messages_by_each_search_parameter(self) -> None:
        self.upload(HELLO)
        self.upload_simple("Lunch 100%", "To: Carol <carol@example.com>\r\n", query="?flags=%5CSeen,work")
        for query, subjects in {
            "?q=morgen+gr%C3%BCsse": ["Grüße"],
            "?from=J%C3%B6rg": ["Grüße"],
            "?to=carol%40": ["Lunch 100%"],
            "?subject=100%25": ["Lunch 100%"],
            "?subject=1_0": [],
            "?body=BIS": ["Grüße"],
            "?unseen=true": ["Grüße"],
            "?unseen=false": ["Lunch 100%"],
            "?keyword=WORK": ["Lunch 100%"],
            "?flagged=true": [],
            "?since=2027-01-15&before=2027-01-16&unseen=true": ["Grüße"],
            "?before=2027-01-15": [],
            "?larger=150": ["Grüße"],
            "?smaller=0": [],
        }.items():
            self.assertEqual(self.listed(query), subjects, query)
        self.assertEqual(self.call_ok("GET", "/mailboxes/INBOX/search?q=lunch")["total"], 1)
        told = self.refused(422, "GET", "/mailboxes/INBOX/messages?limit=0&since=soon&keyword=%28&colour=red")
        self.assertEqual({one["field"] for one in told["errors"]}, {"limit", "since", "keyword", "colour"})

    def test_user_api_lists_only_the_messages_of_the_requested_thread(self) -> None:
        self.upload(HELLO)
        self.upload_simple("Re: Gruss", "In-Reply-To: <1@example.net>\r\n")
        self.upload_simple("other")
        [thread] = {one["thread"] for one in self.list_messages() if one["subject"] != "other"}
        self.assertEqual(len(self.listed(f"?thread={thread}")), 2)

    def test_user_api_searches_all_readable_mailboxes_at_once(self) -> None:
        for number, mailbox in enumerate(("INBOX", "Archive", "INBOX", "Sent")):
            self.upload_simple(f"lunch {number}", mailbox=mailbox, query=f"?internal_date=2026-01-0{number + 1}")
        self.upload_simple("dinner", mailbox="Sent")
        self.share("lr")
        his = self.sign_in(BOB)
        self.call_ok("POST", "/mailboxes/Plans/messages?internal_date=2026-01-09", b"Subject: lunch 9", token=his)
        self.call_ok("POST", "/mailboxes/INBOX/messages", b"Subject: lunch secret", token=his)
        told = self.call_ok("GET", "/search?q=lunch")
        shown = [(one["subject"], one["mailbox_path"]) for one in told["messages"]]
        self.assertEqual(shown[:3], [("lunch 9", SHARED), ("lunch 3", "Sent"), ("lunch 2", "INBOX")])
        self.assertEqual((told["total"], len(shown)), (5, 5))
        page = self.call_ok("GET", "/search?q=lunch&limit=2&offset=3")["messages"]
        self.assertEqual([one["subject"] for one in page], ["lunch 1", "lunch 0"])
        self.assertEqual(self.call_ok("GET", "/search")["total"], 6)

    def test_search_of_all_mailboxes_finds_a_message_that_is_moved_meanwhile(self) -> None:
        self.call_ok("POST", "/mailboxes/Sent/messages", b"Subject: lunch")
        with move_before_search(
            self.store, self.store.sql("SELECT account_id FROM mailboxes WHERE messages > 0")[0][0]
        ):
            found = self.call_ok("GET", "/search?q=lunch")["messages"]
        self.assertEqual([one["mailbox_path"] for one in found], ["INBOX"])

    # ------------------------------------------------------------ reading

    def test_user_api_returns_a_message_with_its_text_and_mime_parts(self) -> None:
        told = self.call_ok("GET", f"/messages/{self.upload(MIXED)}")
        self.assertEqual(told["text"].strip(), "Grüße")
        self.assertEqual(told["headers"][0], {"name": "Subject", "value": "parts"})
        shown = [(one["number"], one["type"], one["name"], one["attachment"]) for one in told["parts"]]
        self.assertEqual(
            shown,
            [
                ("1.1", "text/plain", "", False),
                ("1.2", "text/html", "", False),
                ("2", "image/svg+xml", "böse.svg", True),
                ("3", "image/png", "a.png", True),
                ("4", "text/html", "page.html", True),
            ],
        )

    def test_user_api_serves_mime_parts_with_safe_content_types_and_a_csp_sandbox(self) -> None:
        id = self.upload(MIXED)
        for part, type, shown, body in (
            ("1.1", "text/plain; charset=utf-8", "inline", "Grüße".encode()),
            ("1.2", "text/plain; charset=utf-8", "inline", b"<p>Hello <script>alert(1)</script></p>"),
            ("2", "application/octet-stream", "attachment", b"<svg"),
            ("3", "image/png", "inline", b"\x89PNG"),
            ("4", "application/octet-stream", "attachment", b"<script>"),
            ("1.2?download=true", "application/octet-stream", "attachment", b"<p>"),
            ("1.1?download=true", "application/octet-stream", "attachment", b"Gr\xfc\xdfe"),
        ):
            answer = self.call("GET", f"/messages/{id}/parts/{part}")
            headers = answer.headers
            self.assertEqual((answer.status, headers["content-type"]), (200, type), part)
            self.assertEqual(headers["content-disposition"].partition(";")[0], shown, part)
            self.assertEqual(headers["x-content-type-options"], "nosniff")
            self.assertRegex(headers["content-security-policy"], "default-src 'none'.*sandbox$")
            self.assertTrue(answer.body.startswith(body), answer.body)
        named = self.call("GET", f"/messages/{id}/parts/2").headers["content-disposition"]
        self.assertEqual(named, "attachment; filename=\"b_se.svg\"; filename*=UTF-8''b%C3%B6se.svg")
        for part in ("9", "1", "0", "1.1.1", "one", "1.", "-1"):
            self.refused(404, "GET", f"/messages/{id}/parts/{part}")

    def test_user_api_download_of_a_raw_message_returns_the_original_octets(self) -> None:
        large = MIXED + b"x" * 300_000
        answer = self.call("GET", f"/messages/{self.upload(large)}/raw")
        self.assertEqual((answer.body, answer.headers["content-type"]), (large, "message/rfc822"))
        self.assertRegex(answer.headers["content-disposition"], r'^attachment; filename="message-\d+\.1\.eml"')
        self.assertEqual(self.services.message_memory.octets, 0)
        text = self.call("GET", f"/messages/{self.upload(HELLO)}/body")
        self.assertEqual((text.body, text.headers["content-type"]), (b"Bis morgen.\n", "text/plain; charset=utf-8"))

    def test_slow_downloads_of_one_account_do_not_block_other_accounts(self) -> None:
        large, small = self.upload(MIXED + b"x" * 300_000), self.upload_simple("small")
        bob = self.sign_in(BOB)
        theirs = self.call_ok("POST", "/mailboxes/INBOX/messages", MIXED + b"y" * 300_000, token=bob)["id"]
        memory = self.services.message_memory
        memory.octets_max = 400_000
        slow, transport = self.connect()
        write = transport.write

        def write_and_pause(data: bytes) -> None:
            write(data)
            slow.pauseProducing()

        self.patch(transport, "write", write_and_pause)
        head = f"GET /user/v1/messages/{large}/raw HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {self.token}\r\n\r\n"
        slow.dataReceived(head.encode())
        self.assertGreater(memory.octets, 300_000)
        self.call_ok("GET", f"/messages/{small}")
        self.assertEqual(self.call("GET", f"/messages/{theirs}/raw", token=bob).status, 200)
        self.assertEqual(memory.octets, 0)
        self.patch(transport, "write", write)
        slow.resumeProducing()
        self.assertTrue(transport.value().endswith(MIXED + b"x" * 300_000))
        self.assertEqual(memory.spool.block_count, 0)

    def test_user_api_answers_404_for_an_unknown_message_id_and_422_for_a_malformed_one(self) -> None:
        id = self.upload_simple("one")
        mailbox = id.partition(".")[0]
        for other in (f"{mailbox}.9", "999.1", f"{10**18 - 1}.1"):
            for method, more in (("GET", ""), ("GET", "/raw"), ("DELETE", "")):
                self.refused(404, method, f"/messages/{other}{more}")
        for wrong in ("1", "a.b", f"{10**18}.1", f"1.{10**10}"):
            self.refused(422, "GET", f"/messages/{wrong}")

    # ------------------------------------------------------------ changing

    def test_flags_of_messages_can_be_added_and_removed_through_the_user_api(self) -> None:
        one, two = self.upload_simple("one"), self.upload_simple("two")
        shown = self.call_ok("PATCH", f"/messages/{one}", {"add_flags": ["\\Seen", "Later"]})
        self.assertEqual(shown["flags"], ["\\Seen", "Later"])
        body = {"ids": [one, two, "999.1"], "add_flags": ["\\Flagged"], "remove_flags": ["later", "\\Seen"]}
        self.assertEqual(self.call_ok("POST", "/messages/flags", body), {"messages": 2})
        self.assertEqual({tuple(row["flags"]) for row in self.list_messages()}, {("\\Flagged",)})
        for wrong in ("\\Recent", "two words", "", "x" * 101):
            told = self.refused(422, "PATCH", f"/messages/{one}", {"add_flags": [wrong]})
            self.assertEqual(told["errors"][0]["field"], "add_flags")

    def list_messages(self, mailbox: str = "INBOX") -> list[dict[str, Any]]:
        return list(self.call_ok("GET", f"/mailboxes/{mailbox}/messages")["messages"])

    def test_user_api_lists_the_mailboxes_only_once_when_it_flags_many_messages(self) -> None:
        id = self.upload_simple("one")
        asked = []
        listing = self.services.mailboxes.list_mailboxes
        self.patch(self.services.mailboxes, "list_mailboxes", lambda account: asked.append(account) or listing(account))
        body = {"ids": [id, *(f"{number}.1" for number in range(1_000, 3_000))], "add_flags": ["x"]}
        self.assertEqual(self.call_ok("POST", "/messages/flags", body), {"messages": 1})
        self.assertEqual(len(asked), 1)

    def test_user_api_moves_and_copies_messages(self) -> None:
        one, two = self.upload_simple("one"), self.upload_simple("two")
        [moved] = self.call_ok("POST", "/messages/move", {"ids": [one], "mailbox": "Archive"})["messages"]
        self.assertEqual(moved["id"], one)
        self.assertEqual(self.call_ok("GET", f"/messages/{moved['new_id']}")["summary"]["mailbox_path"], "Archive")
        self.refused(404, "GET", f"/messages/{one}")
        both = {"ids": [two, moved["new_id"]], "mailbox": "Sent"}
        self.assertEqual(len(self.call_ok("POST", "/messages/copy", both)["messages"]), 2)
        self.assertEqual(sorted(self.listed(mailbox="Sent")), ["one", "two"])
        self.refused(404, "POST", "/messages/move", {"ids": [two], "mailbox": "Nowhere"})
        self.assertEqual(self.listed(), ["two"])

    def test_user_api_moves_a_deleted_message_to_trash_by_default(self) -> None:
        one, two = self.upload_simple("one"), self.upload_simple("two")
        self.call_ok("DELETE", f"/messages/{one}")
        [trashed] = self.list_messages("Trash")
        self.assertEqual(trashed["subject"], "one")
        self.call_ok("POST", "/messages/delete", {"ids": [trashed["id"], two], "permanently": True})
        self.assertEqual((self.list_messages("Trash"), self.list_messages()), ([], []))

    def test_deleting_a_message_through_the_user_api_creates_the_trash_mailbox_if_it_is_missing(self) -> None:
        self.call_ok("DELETE", "/mailboxes/Trash")
        self.call_ok("DELETE", f"/messages/{self.upload_simple('one')}")
        self.assertEqual(self.listed(mailbox="Trash"), ["one"])
        self.assertEqual(self.call_ok("GET", "/mailboxes/Trash")["special_use"], "\\Trash")
        self.call_ok("DELETE", f"/messages/{self.list_messages('Trash')[0]['id']}")
        self.assertEqual(self.listed(mailbox="Trash"), [])

    def test_user_api_stores_an_uploaded_message_with_crlf_line_ends(self) -> None:
        told = self.call_ok("POST", "/mailboxes/Drafts/messages?flags=%5CDraft", b"Subject: a\n\nb\n")
        self.assertEqual(self.call("GET", f"/messages/{told['id']}/raw").body, b"Subject: a\r\n\r\nb\r\n")
        self.refused(422, "POST", "/mailboxes/Drafts/messages")
        self.refused(404, "POST", "/mailboxes/Nowhere/messages", b"Subject: a\n\nb\n")
        self.refused(413, "POST", "/mailboxes/Drafts/messages", b"x" * 1_000_001)

    def test_user_api_removes_the_old_draft_when_an_upload_replaces_it(self) -> None:
        old = self.upload(b"Subject: one\n\n.\n", "Drafts")
        new = self.upload(b"Subject: two\n\n.\n", "Drafts", f"?replaces={old}&flags=%5CDraft")
        self.assertEqual([one["id"] for one in self.list_messages("Drafts")], [new])
        self.refused(404, "POST", f"/mailboxes/Drafts/messages?replaces={old}", b"Subject: three\n\n.\n")
        self.assertEqual(self.listed(mailbox="Drafts"), ["two"])

    def test_user_api_reports_quota_usage_and_limits_of_the_account(self) -> None:
        self.successResultOf(self.store.quotas.set_limits(self.ids[ANN], QuotaLimits(storage=1_000)))
        self.upload(HELLO)
        told = self.call_ok("GET", "/account")
        self.assertEqual((told["email"], told["storage"], told["storage_max"]), (ANN, len(HELLO), 1_000))
        self.assertEqual((told["messages"], told["messages_max"]), (1, None))
        self.assertEqual(self.refused(409, "POST", "/mailboxes/INBOX/messages", 2 * MIXED)["code"], "OverQuota")

    # ------------------------------------------------------------ others

    def test_user_api_can_neither_read_nor_change_messages_of_another_user(self) -> None:
        his = self.sign_in(BOB)
        id = self.call_ok("POST", "/mailboxes/Plans/messages", b"Subject: secret\n\n.\n", token=his)["id"]
        for method, path in (
            ("GET", f"/messages/{id}"),
            ("GET", f"/messages/{id}/raw"),
            ("GET", f"/messages/{id}/parts/1"),
            ("PATCH", f"/messages/{id}"),
            ("DELETE", f"/messages/{id}"),
            ("GET", f"/mailboxes/{quote(SHARED, safe='')}/messages"),
        ):
            self.assertNotIn("secret", str(self.refused(404, method, path)))
        self.assertEqual(self.call_ok("POST", "/messages/flags", {"ids": [id], "add_flags": ["x"]}), {"messages": 0})
        self.assertEqual(self.call_ok("POST", "/messages/move", {"ids": [id], "mailbox": "INBOX"}), {"messages": []})
        self.assertEqual(self.call_ok("GET", f"/messages/{id}", token=his)["summary"]["flags"], [])

    def test_user_api_enforces_acl_rights_on_a_shared_mailbox(self) -> None:
        his = self.sign_in(BOB)
        id = self.call_ok("POST", "/mailboxes/Plans/messages", b"Subject: plan\n\n.\n", token=his)["id"]
        self.share("lrs")
        self.assertEqual(self.listed(mailbox=SHARED), ["plan"])
        self.assertEqual(self.call_ok("GET", f"/messages/{id}")["summary"]["mailbox_path"], SHARED)
        self.call_ok("PATCH", f"/messages/{id}", {"add_flags": ["\\Seen"]})
        for method, path, body in (
            ("PATCH", f"/messages/{id}", {"add_flags": ["\\Flagged"]}),
            ("DELETE", f"/messages/{id}", None),
            ("POST", "/messages/move", {"ids": [id], "mailbox": "INBOX"}),
            ("POST", f"/mailboxes/{quote(SHARED, safe='')}/messages", b"Subject: mine\n\n.\n"),
        ):
            self.refused(403, method, path, body)
        self.share("")
        self.refused(404, "GET", f"/messages/{id}")
