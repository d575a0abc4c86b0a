"""L15: a message whose text is undecodable or costly to decode can still be fetched and searched."""

from twisted.trial import unittest

from tests.cost.work import limit_work
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import MemoryDialogServer
from tests.property.imap_client import ImapClient
from tests.support.long import long_test

BUDGET = 2.0
"""Seconds of processor time for storing one message (Promise P6; the message has at most 8 MB)."""
HEAD = b"From: bob@example.net\r\nSubject: needle %d\r\nMIME-Version: 1.0\r\n"


def make_undecodable_bodies(size: int) -> dict[str, tuple[bytes, bytes, bytes]]:
    """Return the type, the encoding and about `size` octets of each body, by its name."""
    return {
        "base64 that is none": (b"text/plain; charset=utf-8", b"base64", b"!=A=\xff" * (size // 5)),
        "base64 with the end missing": (b"text/plain", b"base64", b"QUJD" * (size // 4) + b"Q"),
        "quoted-printable that is none": (b"text/plain", b"quoted-printable", b"=ZZ==\xe9=" * (size // 7)),
        "soft line breaks only": (b"text/plain", b"quoted-printable", b"=\r\n" * (size // 3)),
        "an unknown charset": (b"text/plain; charset=x-nobodys", b"8bit", b"\x80\x81\xff\r\n" * (size // 5)),
        "a charset that is no text": (b"text/plain; charset=base64_codec", b"8bit", b"QUJD\r\n" * (size // 6)),
        "cut UTF-8": (b"text/plain; charset=utf-8", b"8bit", b"\xe2\x82" * (size // 2)),
        "UTF-7 without end": (b"text/plain; charset=utf-7", b"7bit", b"+AGE" * (size // 4)),
        "UTF-16 of odd length": (b"text/plain; charset=utf-16", b"8bit", b"\xff\xfe" + b"\xd8" * (size + 1)),
        "tags that never end": (b"text/html", b"8bit", b"<a <b " * (size // 6)),
        "comments that never end": (b"text/html", b"8bit", b"<!-- <script> " * (size // 14)),
        "entities without end": (b"text/html", b"8bit", b"&#" + b"9" * size),
        "many entities": (b"text/html", b"8bit", b"&NotEqualTilde;&#x10FFFF" * (size // 24)),
        "uuencode without end": (b"text/plain", b"x-uuencode", b"begin 644 a\r\n" + b"M" * size),
        "NUL and nothing else": (b"text/plain", b"binary", b"\0" * size),
        "combining marks": (b"text/plain; charset=utf-8", b"8bit", b"a" + "\u0301".encode() * (size // 2)),
        "letters that grow when folded": (b"text/plain; charset=utf-8", b"8bit", "\ufb03\u0390".encode() * (size // 5)),
    }


class TextTests(unittest.TestCase):
    """A server in memory."""

    # Covers L15 of docs/develop/test-cases.md.
    @long_test
    async def test_message_can_be_appended_and_searched_by_subject_even_if_its_body_is_undecodable(self) -> None:
        await self.append_and_search(40_000)

    # Covers L15 of docs/develop/test-cases.md.
    @long_test
    async def test_message_with_more_undecodable_text_than_is_stored_can_be_appended_and_searched(self) -> None:
        await self.append_and_search(2_000_000)

    async def append_and_search(self, size: int) -> None:
        """Store, search and fetch a message with each of the bodies."""
        world = MemoryDialogServer(Dialog("text", [Account("demo@example.org", "secret", [])], {}, (), []))
        await world.set_up()
        world.factory = world.imap()
        client = ImapClient(await world.connect())
        await client.answer()
        await client.ok(b"LOGIN demo@example.org secret")
        await client.ok(b"SELECT INBOX")
        for uid, (name, (kind, encoding, body)) in enumerate(make_undecodable_bodies(size).items(), 1):
            raw = HEAD % uid + b"Content-Type: %b\r\nContent-Transfer-Encoding: %b\r\n\r\n" % (kind, encoding) + body
            with limit_work(name, lines=50_000 + size // 10, seconds=BUDGET):
                await client.ok(b"APPEND INBOX ~{%d+}\r\n%b" % (len(raw), raw))
            found = await client.ok(b'UID SEARCH UID %d SUBJECT "needle %d" SUBJECT needle' % (uid, uid))
            self.assertIn(b"* SEARCH %d" % uid, found, name)
            self.assertEqual(await world.newest("demo@example.org", "INBOX"), raw, name)
            fetched = await client.fetch(uid, b"RFC822.SIZE BODY.PEEK[HEADER.FIELDS (Subject)]")
            self.assertEqual(fetched[b"RFC822.SIZE"], len(raw), name)
            self.assertIn(b"Subject: needle %d\r\n\r\n" % uid, fetched.values(), name)
        # This decodes the whole of each message whose stored text is incomplete.
        self.assertIn(b"* SEARCH 9", await client.ok(b'UID SEARCH SUBJECT "needle 9"'))
