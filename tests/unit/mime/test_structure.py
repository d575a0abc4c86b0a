"""Tests of the type that IMAP4rev1 sessions get for message/global parts."""

from twisted.trial.unittest import SynchronousTestCase

from sora.mime.describe import make_description
from sora.mime.structure import may_have_global_part, rename_global_parts

PART = b"Content-Type: message/TYPE\r\n"


class GlobalPartTests(SynchronousTestCase):
    def assert_only_types_change(self, template: bytes, subtype: bytes = b"global") -> list[bytes]:
        structure = make_description(template.replace(b"TYPE", subtype)).structure
        self.assertTrue(may_have_global_part(structure))
        pieces = list(rename_global_parts(structure))
        self.assertEqual(b"".join(pieces), make_description(template.replace(b"TYPE", b"rfc822")).structure)
        return pieces

    def test_nested_and_neighbouring_parts_are_renamed_in_any_spelling(self) -> None:
        part = b"--b\r\nContent-Type: Message/TYPE; name=a\r\n\r\n%b\r\nSubject: a\r\n\r\ntext\r\n" % PART
        for subtype in (b"global", b"GLOBAL"):
            self.assert_only_types_change(b"Content-Type: multipart/mixed; boundary=b\r\n\r\n" + 2 * part, subtype)

    def test_same_words_elsewhere_in_a_structure_stay(self) -> None:
        for header in (
            'Subject: ("message" "global" NIL',
            'Subject: ü ("message" "global" NIL',
            'Content-Disposition: attachment; filename="ü (\\"message\\" \\"global\\" NIL"',
            "Date: message\r\nSubject: global",
            "Content-Type: text/plain; message=global; name=a",
            "Content-Language: message, global",
            "Content-Type: message/global-delivery-status",
        ):
            self.assert_only_types_change(b"%b\r\n%b\r\n\r\ntext\r\n" % (PART, header.encode()))

    def test_structure_with_many_literals_is_renamed_in_small_pieces(self) -> None:
        senders = ",".join(["ü <ü@ü>"] * 1_000).encode()
        pieces = self.assert_only_types_change(b"%b\r\nFrom: %b\r\n%b\r\n\r\n" % (PART, senders, PART))
        self.assertLess(max(map(len, pieces)), sum(map(len, pieces)) // 2)
