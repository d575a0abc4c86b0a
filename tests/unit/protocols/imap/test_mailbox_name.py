"""Mailbox names on the wire and as text."""

from twisted.trial import unittest

from sora.core.errors import MailboxNameInvalid
from sora.core.mailbox.names import capitalize_inbox
from sora.protocols.imap.mailbox_name import decode, encode


class MailboxNameTests(unittest.SynchronousTestCase):
    def test_mailbox_names_round_trip_through_modified_utf7(self) -> None:
        for wire, name in (
            (b"INBOX", "INBOX"),
            (b"~peter/mail/&U,BTFw-/&ZeVnLIqe-", "~peter/mail/台北/日本語"),
            (b"a&-b", "a&b"),
            (b"&-&-", "&&"),
            (b"&2D3eAA-", "\U0001f600"),
            (b"&AOQ-&-&AOQ-", "ä&ä"),
            (b"", ""),
        ):
            self.assertEqual(decode(wire), name)
            self.assertEqual(encode(name), wire)

    def test_mailbox_name_in_raw_utf8_is_accepted_and_normalized_to_nfc(self) -> None:
        self.assertEqual(decode("Entwürfe".encode()), "Entwürfe")
        self.assertEqual(decode("Entwu\u0308rfe".encode()), "Entwürfe")

    def test_mailbox_names_with_invalid_utf7_or_control_characters_are_refused(self) -> None:
        for wire in (
            b"&",
            b"a&b",
            b"&AOQ",
            b"&AOQ=-",
            b"&A-",
            b"&AGE-",  # hides a printable letter
            b"&AOQ-&AOQ-",  # two shifts where one would do
            b"&AOR-",  # bits left over
            b"&2D0-",  # half a surrogate pair
            b"\xff",
            b"a\r\nb",
            b"a\0b",
            b"a\x7fb",
            b"&AAA-",  # a NUL in disguise
            b"&AA0ACg-",  # CR LF in disguise
            "a\u2028b".encode(),
        ):
            with self.assertRaises(MailboxNameInvalid, msg=wire):
                decode(wire)

    def test_imap_converts_inbox_to_upper_case_only_at_the_top_level_of_a_mailbox_name(self) -> None:
        self.assertEqual(capitalize_inbox("inBox"), "INBOX")
        self.assertEqual(capitalize_inbox("inbox/Sub"), "INBOX/Sub")
        self.assertEqual(capitalize_inbox("inboxes"), "inboxes")
        self.assertEqual(capitalize_inbox("a/inbox"), "a/inbox")
