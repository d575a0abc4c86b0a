"""Tests of the status headers that mail programs add: they become flags and are removed from the message."""

import plistlib
from datetime import UTC, datetime

from twisted.trial.unittest import SynchronousTestCase

from sora.core.mailbox.flags import ANSWERED, DRAFT, FLAGGED, SEEN
from sora.migration.mail_files import gmail_labels, header_notes

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def read(data: bytes) -> header_notes.MessageWithNotes:
    """Parse the status headers of a message."""
    found = header_notes.read_notes(data, {})
    assert found is not None
    return found


class NoteTests(SynchronousTestCase):
    """Flags, keywords and labels."""

    def test_thunderbird_status_headers_become_flags_and_keywords(self) -> None:
        found = read(
            b"X-Mozilla-Status: 1007\r\nX-Mozilla-Status2: 00000000\r\nX-Mozilla-Keys: $label1  Work   \r\n"
            b"Subject: a\r\n\r\nStatus: x\r\n"
        )
        self.assertEqual((found.raw, found.flags), (b"Subject: a\r\n\r\nStatus: x\r\n", SEEN | ANSWERED | FLAGGED))
        self.assertEqual((found.keywords, found.is_deleted), (("$label1", "Work", "$Forwarded"), False))
        self.assertTrue(read(b"X-Mozilla-Status: 0009\n\n").is_deleted)

    def test_import_converts_mbox_headers_such_as_status_and_x_keywords_to_flags(self) -> None:
        found = read(b"Status: RO\nX-Status: AFT\nX-Keywords: Work, NonJunk\nA: b\n\n")
        self.assertEqual((found.raw, found.flags), (b"A: b\n\n", SEEN | ANSWERED | FLAGGED | DRAFT))
        self.assertEqual(found.keywords, ("Work", "NonJunk"))

    def test_gmail_labels_are_mapped_to_mailboxes_and_flags(self) -> None:
        for labels, places, bits in (
            (b"Inbox,Unread,Important,Category Personal", ("INBOX",), 0),
            (b"Archived,Work/2024,Starred,Opened", ("Work/2024",), SEEN | FLAGGED),
            (b"=?UTF-8?Q?Posteingang,Ge=C3=B6ffnet,Gr=C3=BC=C3=9Fe?=", ("INBOX", "Grüße"), SEEN),
            (b"KUKA,Opened", ("KUKA",), SEEN),
            (b"KUKA", ("KUKA",), SEEN),
            (b"Kuka,Archiviert,Bin", ("Kuka", "Bin"), SEEN),
            (b"Kuka,Olvasatlan", ("\\Trash",), 0),
            (b"Opened", ("\\Archive",), SEEN),
            (b"Drafts", ("\\Drafts",), SEEN | DRAFT),
            (b"Work,\r\n Sent", ("Work", "\\Sent"), SEEN),
        ):
            found = read(b"X-GM-THRID: 7\r\nX-Gmail-Labels: " + labels + b"\r\nA: b\r\n\r\n")
            self.assertEqual((found.mailboxes, found.flags, found.raw), (places, bits, b"A: b\r\n\r\n"), labels)

    def test_import_falls_back_to_header_dates_if_the_mbox_separator_gives_no_arrival_time(self) -> None:
        data = (
            b"Received: from x\r\n by y; Tue, 2 Jan 2024 10:00:00 +0100\r\nDate: Wed, 3 Jan 2024 10:00:00 +0000\r\n\r\n"
        )
        received, sent = datetime(2024, 1, 2, 9, tzinfo=UTC), datetime(2024, 1, 3, 10, tzinfo=UTC)
        line = b"Mon Jan  1 10:00:00 2024"
        self.assertEqual(
            header_notes.find_arrival(data, line, delivered=True, otherwise=NOW), datetime(2024, 1, 1, 10, tzinfo=UTC)
        )
        self.assertEqual(header_notes.find_arrival(data, line, delivered=False, otherwise=NOW), received)
        self.assertEqual(
            header_notes.find_arrival(data.partition(b"+0100\r\n")[2], b"", delivered=False, otherwise=NOW), sent
        )
        self.assertEqual(header_notes.find_arrival(b"A: b\n\nDate: x", b"", delivered=False, otherwise=NOW), NOW)

    def test_import_converts_the_x_evolution_header_to_flags(self) -> None:
        found = read(b"X-Evolution: 0000002a-0019\nA: b\n\n")
        self.assertEqual((found.raw, found.flags), (b"A: b\n\n", SEEN | ANSWERED | FLAGGED))
        self.assertTrue(read(b"X-Evolution: 0000002a-0012\nA: b\n\n").is_deleted)

    def test_import_strips_the_mbox_separator_line_but_keeps_the_from_header(self) -> None:
        for line in (
            b">From - Sat Apr 12 2025 15:59:28\n",
            b"From a@b.example Sat Apr 12 15:59:28 2025\n",
            b">>From \n",
        ):
            self.assertEqual(read(line + b"From: a\nB: c\n\nText\n").raw, b"From: a\nB: c\n\nText\n")
        self.assertEqual(read(b"A: b\n>From: a\n\n>From: b\n").raw, b"A: b\nFrom: a\n\n>From: b\n")
        self.assertEqual(read(b"From : a@b.example\n\n").raw, b"From : a@b.example\n\n")

    def test_import_skips_the_internal_data_message_of_a_pine_folder(self) -> None:
        data = b"Subject: DON'T DELETE THIS MESSAGE -- FOLDER INTERNAL DATA\nX-IMAP: 12 3\nStatus: RO\n\nThis text\n"
        self.assertIsNone(header_notes.read_notes(data, {}))
        self.assertIsNotNone(header_notes.read_notes(data.replace(b"X-IMAP: 12 3\n", b""), {}))

    def test_import_reads_flags_and_arrival_time_from_an_apple_emlx_file(self) -> None:
        message = b"Subject: a\n\nText\n"
        facts = plistlib.dumps({"flags": 1 | 1 << 4 | 1 << 8 | 2 << 10, "date-received": 1_767_603_600})
        for data in (
            b"%-10d\n" % len(message) + message + facts,
            (b"%-10d\n" % len(message) + message + facts).replace(b"\n", b"\r\n"),
        ):
            found, arrived = header_notes.read_emlx(data)
            self.assertEqual(found.raw.replace(b"\r\n", b"\n"), message)
            self.assertEqual((found.flags, found.keywords, found.is_deleted), (SEEN | FLAGGED, ("$Forwarded",), False))
            self.assertEqual(arrived, datetime(2026, 1, 5, 9, tzinfo=UTC))
        deleted, _ = header_notes.read_emlx(b"%d\n" % len(message) + message + plistlib.dumps({"flags": 3}))
        self.assertTrue(deleted.is_deleted)
        found, arrived = header_notes.read_emlx(b"%d\n" % len(message) + message + b"<?xml cut off")
        self.assertEqual((found.raw, found.flags, arrived), (message, SEEN, None))


class GmailLabelTests(SynchronousTestCase):
    """Labels in the languages of Gmail."""

    def test_gmail_import_recognises_the_labels_for_inbox_and_unread_in_many_languages(self) -> None:
        for unread_inbox in (
            "Doručené,Nepřečtené",
            "Odebrane,Nieprzeczytane",
            "Входящие,Непрочитанные",
            "受信トレイ,未読",
            "Gelen Kutusu,Okunmamış",
            "Boîte de réception,Non lus",
        ):
            found = read(f"X-Gmail-Labels: {unread_inbox}\nA: b\n\n".encode())
            self.assertEqual((found.mailboxes, found.flags, found.foreign_labels), (("INBOX",), 0, ()), unread_inbox)

    def test_gmail_labels_match_regardless_of_case_and_unicode_normalization(self) -> None:
        self.assertEqual(read("X-Gmail-Labels: Entwu\u0308rfe\nA: b\n\n".encode()).mailboxes, ("\\Drafts",))
        self.assertEqual(read(b"X-Gmail-Labels: GELEN KUTUSU,Kategori Sosyal\nA: b\n\n").mailboxes, ("INBOX",))

    def test_import_does_not_split_a_quoted_gmail_label_at_its_comma(self) -> None:
        self.assertEqual(read(b'X-Gmail-Labels: "Bob, Ann",Inbox\nA: b\n\n').mailboxes, ("Bob, Ann", "INBOX"))
        self.assertEqual(read(b"X-Gmail-Labels: Categories\nA: b\n\n").mailboxes, ("Categories",))

    def test_operator_can_map_translated_gmail_labels_to_standard_labels_such_as_inbox(self) -> None:
        data = b"X-Gmail-Labels: Innhold,Ulestur\nA: b\n\n"
        self.assertEqual(read(data).foreign_labels, ("Innhold", "Ulestur"))
        found = header_notes.read_notes(
            data, gmail_labels.make_label_meanings([("innhold", "inbox"), ("Ulestur", "unread")])
        )
        assert found is not None
        self.assertEqual((found.mailboxes, found.flags), (("INBOX",), 0))

    def test_import_puts_a_gmail_message_without_labels_into_the_archive(self) -> None:
        found = read(b"X-GM-THRID: 7\nA: b\n\n")
        self.assertEqual((found.raw, found.mailboxes, found.flags), (b"A: b\n\n", ("\\Archive",), SEEN))
