"""Tests of Sieve actions at delivery: filing, redirects, vacation replies and rejection."""

from email import message_from_bytes, policy
from pathlib import Path
from textwrap import dedent

from sora.core.errors import DatabaseUnavailable, Rejected
from sora.mail.filing_decision import HandledWithoutFiling
from sora.mail.filtering.automatic_messages import DEFAULT_REPLY
from sora.mail.passed_on import SUPPLIED_MARK
from sora.mail.storing import append
from sora.storage.interfaces.model import InsertedMessage
from sora.storage.interfaces.outbox import OutgoingReason
from sora.storage.interfaces.vacations import VacationRow
from tests.unit.mail.filtering.filing_case import ANN, MAIL, FilingCase

ROOT = Path(__file__).parents[4]


class FilingTests(FilingCase):
    """What becomes of deliveries."""

    # ------------------------------------------------------------ filing

    def test_sieve_fileinto_uses_inbox_if_the_mailbox_does_not_exist(self) -> None:
        self.make_mailbox("Lunch")
        self.script(
            'require "fileinto"; if header :contains "subject" "lunch" { fileinto "Lunch"; } else { fileinto "None"; }'
        )
        self.assertIsInstance(self.send(), InsertedMessage)
        self.send(b"Subject: other\r\n\r\n")
        self.assertEqual(self.counts(), {"INBOX": 1, "Lunch": 1})

    def test_redirect_counts_as_supplied_if_the_script_changes_more_than_x_fields(self) -> None:
        for number, change in enumerate(
            ('addheader "X-A" "1";', 'addheader "Reply-To" "x@y.example";', 'replace "Pay";')
        ):
            self.script(f'require ["editheader", "replace"]; {change} redirect "to{number}@example.net";')
            self.send()
        self.assertEqual([mail.head.startswith(SUPPLIED_MARK) for mail in self.queue()], [False, True, True])

    def test_each_fileinto_copy_gets_its_own_flags_and_header_edits(self) -> None:
        self.script(
            'require ["fileinto", "mailbox", "imap4flags", "editheader"];'
            r'fileinto :create :flags ["\\Seen", "Work"] "A/B"; addheader "X-New" "1"; fileinto :create "C"; keep;'
        )
        self.assertIsInstance(self.send(), InsertedMessage)
        self.assertEqual(self.counts(), {"A/B": 1, "C": 1, "INBOX": 1})
        self.assertNotIn(b"X-New", self.contents("A/B")[0])
        self.assertIn(b"X-New: 1\r\n", self.contents("C")[0])
        opened = self.successResultOf(self.store.mailboxes.open(self.owner, "A/B", claim_recent=False))
        self.assertEqual((list(opened.columns.flags), opened.columns.keywords), ([1], {1: ("Work",)}))
        self.send()
        self.assertEqual(self.counts(), {"A/B": 1, "C": 1, "INBOX": 1})

    def test_sieve_stores_one_copy_in_inbox_if_several_target_mailboxes_are_missing(self) -> None:
        self.make_mailbox("A")
        self.script('require "fileinto"; fileinto "A"; fileinto "None"; fileinto "Neither"; keep;')
        self.assertIsInstance(self.send(), InsertedMessage)
        self.assertEqual(self.counts(), {"A": 1, "INBOX": 1})

    def test_sieve_example_from_the_docs_files_mail_by_subaddress(self) -> None:
        manual = (
            (ROOT / "docs/reference/sieve.md")
            .read_text("utf-8")
            .partition("## Plus addressing")[2]
            .partition("\n## ")[0]
        )
        self.script(dedent("".join(line + "\n" for line in manual.splitlines() if line.startswith("    "))))
        self.make_mailbox("work")
        self.send(to="a+work@example.org")
        self.send(to="a+play@example.org")
        self.send(b"Subject: none\r\n\r\n")
        self.assertEqual(self.counts(), {"work": 1, "INBOX": 2})

    def test_delivery_sets_hasattachment_or_hasnoattachment_keyword_if_configured(self) -> None:
        self.build(marks_attachments=True)
        self.patch(self.appender, "_describe", append.describe_body)
        attached = b'Content-Type: application/pdf\r\nContent-Disposition: attachment; filename="a.pdf"\r\n\r\nx'
        for raw in (attached, b'Subject: ("attachment" here\r\n\r\n'):
            self.send(raw)
        opened = self.successResultOf(self.store.mailboxes.open(self.owner, "INBOX", claim_recent=False))
        self.assertEqual(opened.columns.keywords, {1: ("$HasAttachment",), 2: ("$HasNoAttachment",)})

    def test_mail_discarded_by_sieve_is_accepted_but_not_stored(self) -> None:
        self.script("discard;")
        self.assertIsInstance(self.send(), HandledWithoutFiling)
        self.assertEqual(self.counts(), {})

    def test_failing_or_invalid_sieve_script_keeps_the_mail_and_records_the_error(self) -> None:
        self.script('require "ihave";\nerror "not today";')
        self.assertIsInstance(self.send(), InsertedMessage)
        self.assertEqual((self.counts(), self.failure()), ({"INBOX": 1}, "line 2: not today"))
        self.script("beam;")
        self.send(b"two")
        self.assertEqual((self.counts(), self.failure()), ({"INBOX": 2}, "line 1, column 1: beam is not a command"))

    def test_delivery_fails_temporarily_if_the_sieve_script_cannot_be_loaded(self) -> None:
        self.script("discard;")

        def raise_unavailable(*_: object) -> None:
            raise DatabaseUnavailable("away")

        self.patch(self.store.scripts, "read_scripts", raise_unavailable)
        self.assertIsInstance(self.send(), DatabaseUnavailable)
        self.assertEqual(self.counts(), {})

    def test_global_sieve_script_runs_after_the_users_script_only_if_the_implicit_keep_applies(self) -> None:
        spam = 'require ["fileinto", "mailbox", "special-use"]; if header "x-spam" "yes" { fileinto :create "Junk"; }'
        self.build(after=spam)
        marked = b"X-Spam: Yes\r\nSubject: %b\r\n\r\n"
        self.send(marked % b"one")
        self.script('if header "subject" "two" { keep; }')
        self.send(marked % b"two")
        self.send(marked % b"three")
        self.assertEqual(self.counts(), {"Junk": 2, "INBOX": 1})

    def test_sieve_can_check_during_delivery_whether_a_mailbox_exists(self) -> None:
        self.make_mailbox("News")
        self.script(
            'require ["mailbox", "fileinto", "subaddress", "envelope", "variables", "duplicate"];'
            'if duplicate { discard; stop; } if envelope :matches :detail "to" "*" { set "d" "${1}"; }'
            'if mailboxexists "${d}" { fileinto "${d}"; }'
        )
        self.send(to="a+News@example.org")
        self.send(to="a+Other@example.org", raw=MAIL.replace(b"<1@", b"<2@"))
        self.assertIsInstance(self.send(raw=MAIL.replace(b"text", b"again")), HandledWithoutFiling)
        self.assertEqual(self.counts(), {"INBOX": 1, "News": 1})

    def test_sieve_matches_the_subaddress_even_if_the_local_part_is_quoted(self) -> None:
        self.make_mailbox("Two words")
        self.script(
            'require ["fileinto", "subaddress", "envelope"];'
            'if envelope :is :detail "to" "two words" { fileinto "Two words"; }'
        )
        self.send(to='"a+Two words"@example.org')
        self.assertEqual(self.counts(), {"Two words": 1})

    # ------------------------------------------------------------ sending

    def test_redelivery_does_not_repeat_a_sieve_redirect(self) -> None:
        self.script('require "copy"; redirect :copy "c@example.com"; redirect "d@example.com";')
        for _ in range(2):
            self.send()
        first, second = self.queue()
        self.assertEqual(
            (first.recipient, second.recipient, first.sender), ("c@example.com", "d@example.com", "bob@example.net")
        )
        self.assertEqual((first.reason, first.body.size), (OutgoingReason.REDIRECT, len(MAIL)))
        lines = first.head.split(b"\r\n")
        self.assertTrue(lines[0].startswith(b"Received: from client.example.net"))
        self.assertEqual(lines[-3:], [b"Delivered-To: a@example.org", b"X-Sora-Loop: 1", b""])
        self.assertEqual(self.counts(), {})

    def test_message_delivered_twice_is_redirected_twice_if_duplicate_detection_is_off(self) -> None:
        self.build(duplicate_window=0.0)
        for script in ('redirect "c@example.com";', 'redirect "c@example.com"; keep;'):
            self.script(script)
            for _ in range(2):
                self.send()
        self.assertEqual(
            ([one.recipient for one in self.queue()], self.counts()), (["c@example.com"] * 4, {"INBOX": 2})
        )

    def test_sieve_redirects_a_message_only_once_whichever_address_it_came_for(self) -> None:
        self.script('redirect "c@example.com";')
        for recipient in (ANN, "alias@example.org", "a+list@example.org", ANN):
            self.send(to=recipient)
        self.assertEqual(len(self.queue()), 1)

    def test_retried_delivery_sends_no_second_sieve_notification(self) -> None:
        notify = 'notify :message "%s" "mailto:c@example.com";'
        self.script(f'require "enotify"; {notify % "one"} {notify % "two"} discard;')
        for _ in range(2):
            self.send()
        subjects = [message_from_bytes(one.head)["subject"] for one in self.queue()]
        self.assertEqual(subjects, ["one", "two"])

    def test_sieve_vacation_does_not_reply_twice_to_a_retried_delivery(self) -> None:
        self.script('require "vacation-seconds"; vacation :seconds 0 "x"; discard;')
        for raw in (MAIL, MAIL, MAIL + b"again"):
            self.send(raw)
        self.assertEqual(len(self.queue()), 2)

    def test_sieve_keeps_mail_in_inbox_instead_of_redirecting_it_in_a_loop(self) -> None:
        self.script('redirect "c@example.com";')
        self.send(b"Delivered-To: a@example.org\r\nX-Sora-Loop: 1\r\n" + MAIL)
        self.send(b"Delivered-To: x@example.org\r\nX-Sora-Loop: 5\r\n" + MAIL)
        self.send(b"X-Original-Delivered-To: a@example.org\r\nX-Sora-Loop: 2\r\n" + MAIL)
        self.assertEqual((len(self.queue()), self.counts()), (0, {"INBOX": 3}))

    def test_sieve_redirect_rate_limit_is_checked_with_one_small_database_lookup(self) -> None:
        asked: list[int] = []
        known = self.store.scripts.find_remembered_keys
        self.patch(
            self.store.scripts,
            "find_remembered_keys",
            lambda owner, keys: (asked.append(len(keys)), known(owner, keys))[1],
        )
        self.build(redirects={"redirect_rate_limit": 40})
        self.script('redirect "c@example.com";')
        self.send()
        self.assertEqual(len(asked), 1)
        self.assertLess(asked[0], 10)
        for number in range(50):
            self.send(MAIL + b"%d" % number)
        self.assertEqual((len(self.queue()), self.counts()), (40, {"INBOX": 11}))

    def test_sieve_keeps_mail_in_inbox_if_it_cannot_be_redirected(self) -> None:
        self.build(redirects={"redirect_rate_limit": 2})
        self.script('redirect "c@example.com";')
        for number in range(4):
            self.send(MAIL + b"%d" % number)
        self.assertEqual((len(self.queue()), self.counts()), (2, {"INBOX": 2}))
        self.clock.advance(3601)
        self.send(MAIL + b"later")
        self.assertEqual(len(self.queue()), 3)
        self.build(sends=False)
        self.send(MAIL + b"no relay")
        self.assertEqual((len(self.queue()), self.counts()), (3, {"INBOX": 3}))

    def test_sieve_vacation_answers_each_sender_only_once_within_the_given_days(self) -> None:
        self.script('require "vacation"; vacation :days 3 :subject "Aw\u00e4y" "Back on Monday";')
        self.send()
        self.send(MAIL + b"again")
        self.send(MAIL + b"once more", sender="Bob@Example.net")
        self.send(MAIL + b"hello", sender="carol@example.net")
        answers = self.queue()
        self.assertEqual([one.recipient for one in answers], ["bob@example.net", "carol@example.net"])
        self.assertEqual((answers[0].sender, answers[0].reason), ("", OutgoingReason.VACATION))
        letter = message_from_bytes(answers[0].head, policy=policy.default)
        self.assertEqual(
            (letter["from"], letter["to"], letter["subject"], letter["in-reply-to"], letter["auto-submitted"]),
            (ANN, "Bob <bob@example.net>", "Awäy", "<1@example.net>", "auto-replied (vacation)"),
        )
        self.assertEqual(letter.get_content().strip(), "Back on Monday")
        self.clock.advance(3 * 86_400 + 1)
        self.send(MAIL + b"later")
        self.assertEqual(len(self.queue()), 3)
        self.assertEqual(self.counts(), {"INBOX": 5})

    def test_sieve_vacation_does_not_reply_to_automated_mail_or_to_mailing_lists(self) -> None:
        self.script('require "vacation"; vacation "x";')
        for sender, line in (
            ("", b""),
            ("MAILER-DAEMON@example.net", b""),
            ("owner-list@example.net", b""),
            ("no-reply@example.net", b""),
            ("a+x@example.org", b""),
            ("bob@example.net", b"List-Id: <l.example.net>\r\n"),
            ("bob@example.net", b"Precedence: bulk\r\n"),
            ("bob@example.net", b"Auto-Submitted: auto-replied\r\n"),
            ("bob@example.net", b"X-Auto-Response-Suppress: DR, OOF\r\n"),
        ):
            self.send(line + MAIL, sender=sender)
        self.send(MAIL.replace(b"To: a@", b"To: everybody@"))
        self.assertEqual(self.queue(), [])
        self.send(b"Auto-Submitted: no\r\n" + MAIL)
        self.assertEqual(len(self.queue()), 1)

    def test_vacation_setting_of_an_account_sends_replies_without_a_sieve_script(self) -> None:
        self.successResultOf(
            self.store.vacations.set_vacation(self.owner, VacationRow(text="Back on Monday", subject="Awäy"))
        )
        self.send()
        self.send(MAIL + b"again")
        (told,) = self.queue()
        letter = message_from_bytes(told.head, policy=policy.default)
        self.assertEqual((letter["subject"], letter.get_content().strip()), ("Awäy", "Back on Monday"))
        self.assertEqual(self.counts(), {"INBOX": 2})

    def test_html_vacation_reply_has_a_plain_text_alternative(self) -> None:
        for number, (vacation, text, markup) in enumerate(
            (
                (VacationRow(text="Back soon", html="<b>Zurück</b>"), "Back soon", "<b>Zurück</b>"),
                (VacationRow(html="<p>Back<br>soon</p>"), "Back\r\nsoon", "<p>Back<br>soon</p>"),
                (VacationRow(), DEFAULT_REPLY, None),
            )
        ):
            self.successResultOf(self.store.vacations.set_vacation(self.owner, vacation))
            self.send(MAIL + b"%d" % number, sender=f"bob{number}@example.net")
            letter = message_from_bytes(self.queue()[-1].head, policy=policy.default)
            parts = {kind: letter.get_body((kind,)) for kind in ("plain", "html")}
            shown = {kind: None if part is None else part.get_content().strip() for kind, part in parts.items()}
            self.assertEqual(shown, {"plain": text, "html": markup})

    def test_vacation_reply_is_sent_only_if_the_message_is_kept_and_is_not_junk(self) -> None:
        self.make_mailbox("Work")
        self.successResultOf(self.store.vacations.set_vacation(self.owner, VacationRow(text="form")))
        for number, (script, answered) in enumerate(
            {
                'require "fileinto"; fileinto "Work";': True,
                "discard;": False,
                'require "reject"; reject "no";': False,
                'require ["fileinto", "mailbox"]; fileinto :create "Junk";': False,
                "keep;": True,
            }.items()
        ):
            before = len(self.queue())
            self.script(script)
            self.send(MAIL + b"%d" % number, sender=f"bob{number}@example.net")
            self.assertEqual(len(self.queue()) - before, answered, script)
        self.script('require "vacation"; vacation "script";')
        self.send(MAIL + b"last", sender="carol@example.net")
        letter = message_from_bytes(self.queue()[-1].head, policy=policy.default)
        self.assertEqual(letter.get_content().strip(), "script")

    def test_sieve_vacation_with_mime_option_sends_the_given_content_type_and_body(self) -> None:
        self.script(
            'require "vacation"; vacation :mime text:\nContent-Type: text/html; charset=utf-8\n\n<b>Grüße</b>\n.\n;'
        )
        self.send()
        letter = message_from_bytes(self.queue()[0].head, policy=policy.default)
        self.assertEqual((letter.get_content_type(), letter.get_content().strip()), ("text/html", "<b>Grüße</b>"))

    def test_line_breaks_in_vacation_values_cannot_inject_headers(self) -> None:
        self.script(
            'require ["vacation", "variables", "encoded-character"]; set "n" "${unicode:0d 0a}Bcc: x@example.com";'
            'vacation :subject "a${n}" :from "A${n} <a@example.org>" "x";'
        )
        self.send(MAIL.replace(b"<1@example.net>", b"<1@example.net>\r\n\tBcc: y@example.com"))
        for one in self.queue():
            letter = message_from_bytes(one.head, policy=policy.default)
            self.assertNotIn("bcc", letter)

    def test_sieve_vacation_files_a_copy_of_the_reply_only_if_the_reply_is_sent(self) -> None:
        self.make_mailbox("Sent")
        self.script('require ["vacation", "fcc"]; vacation :fcc "Sent" "x";')
        self.send()
        self.send(MAIL + b"again")
        self.assertEqual((self.counts(), len(self.queue())), ({"INBOX": 2, "Sent": 1}, 1))

    def test_sieve_notify_sends_mail_except_for_auto_submitted_messages(self) -> None:
        self.script('require "enotify"; notify :message "New!" "mailto:pager@example.com?body=Look";')
        self.send()
        self.send(b"Auto-Submitted: auto-notified\r\n" + MAIL)
        (told,) = self.queue()
        letter = message_from_bytes(told.head, policy=policy.default)
        self.assertEqual(
            (told.recipient, letter["subject"], letter.get_content().strip()), ("pager@example.com", "New!", "Look")
        )
        self.assertTrue(letter["auto-submitted"].startswith("auto-notified"))

    def test_sieve_reject_sends_a_non_ascii_reason_as_an_mdn(self) -> None:
        self.script('require "reject"; reject "No\r\n thanks";')
        answer = self.send()
        self.assertEqual((type(answer), str(answer)), (Rejected, "No thanks"))
        self.script('require "reject"; reject "Nein, schönen Dank";')
        self.assertIsInstance(self.send(), HandledWithoutFiling)
        (told,) = self.queue()
        report = message_from_bytes(told.head, policy=policy.default)
        text, disposition, header = report.iter_parts()
        self.assertIn("schönen", text.get_content())
        self.assertEqual(
            (report.get_content_type(), disposition.get_content_type(), header.get_content_type()),
            ("multipart/report", "message/disposition-notification", "text/rfc822-headers"),
        )
        self.assertIn(b"Disposition: automatic-action/MDN-sent-automatically; deleted", told.head)
        self.assertIn(b"Subject: Lunch?", told.head)
        self.assertIsInstance(self.send(sender=""), Rejected)
        self.assertEqual(self.counts(), {})
