"""Tests that encrypted Dovecot files and files that are not mail are refused with advice."""

import bz2
import gzip
from collections.abc import Callable

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.maildir.compressed import is_mail, unpack_message
from sora.migration.safe_files import PathUnreadable

MAIL = b"Subject: x\r\n\r\nText\r\n"


class EncryptedTests(SynchronousTestCase):
    """What Dovecot's plugins have encrypted."""

    def test_maildir_import_refuses_an_encrypted_file_and_suggests_other_import_commands(self) -> None:
        packs: tuple[Callable[[bytes], bytes], ...] = (bytes, gzip.compress, bz2.compress)
        for start, plugin in ((b"CRYPTED\x03\x07\x02", "mail_crypt"), (b"\xee\xff\xcc\x01", "scrambler")):
            for pack in packs:
                with self.assertRaises(PathUnreadable) as caught:
                    unpack_message(pack(start + b"\0\x12" * 50), 10_000)
                for expected in (plugin, "migrate-dovecot", "sora-admin pull"):
                    self.assertIn(expected, str(caught.exception))

    def test_maildir_import_accepts_mail_that_only_resembles_an_encrypted_file(self) -> None:
        for raw in (b"Subject: CRYPTED\x03\x07\r\n\r\n", b"CRYPTED: yes\r\n\r\n", b"CRYPTED\r\n"):
            self.assertEqual(unpack_message(raw, 10_000), raw)


class NoMailTests(SynchronousTestCase):
    """Files that came into a Maildir by mistake."""

    def test_maildir_import_refuses_binary_files(self) -> None:
        for data in (
            b"SQLite format 3\0\x10\0",
            b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR",
            b"\0" * 100,
            b"2 M3e C65f00000\n\x01\x02N      0000000000000020\nSubject: in a dbox file\n\n",
        ):
            with self.assertRaisesRegex(PathUnreadable, "it is not a mail message"):
                unpack_message(data, 10_000)

    def test_maildir_import_accepts_a_message_with_nul_bytes_or_without_a_header(self) -> None:
        for data in (
            MAIL,
            b"Subject: NUL\r\n\r\nA\0B\r\n",
            b"no header at all",
            b"\r\n\r\n",
            b"From bob@example.net Mon Jan  5 09:00:00 2026\nSubject: x\n\n\0",
            b"\xef\xbb\xbfSubject: x\n\n\0",
            b"Text in ISO-2022-JP \x1b$B$3\x1b(B\r\n",
            b"\xff\xfe text in no encoding\r\n",
        ):
            self.assertTrue(is_mail(data), data)
