"""Messages from Email/set are valid, and both sora and Python's email package parse them back to the input."""

import json
import random
import unicodedata
from datetime import UTC, datetime
from email import message_from_bytes, policy
from typing import Any

from twisted.trial import unittest

from sora.protocols.jmap.email_creation import write_email
from sora.protocols.jmap.email_properties import select_properties, show_parsed
from sora.protocols.jmap.errors import SetError

CASES = 150
PIECES = (
    *(
        "a",
        "Bob",
        "word word",
        " ",
        "  ",
        '"',
        "\\",
        ",",
        ";",
        ":",
        "(",
        ")",
        "<",
        ">",
        "@",
        "[",
        "]",
        ".",
        "'",
        "%41",
        "*",
    ),
    *("=", "=?utf-8?q?x?=", "ü", "年度报告", "\u0639\u0644\u06cc\u200c\u0631", "\U0001f469\u200d\U0001f4bb"),
)
TEXT_PIECES = (*PIECES, "\n", "\n", "\n.\n", " \n", "\t", "\n--", "From ", "x" * 1_200)
ADDRESSES = ("bob@example.net", "o'brien+a@example.net", "john doe@example.net", "a..b@example.net", "a@[127.0.0.1]")
ID_PIECES = ("a", "1", ".", ",", ";", ":", "$", "%", "(", "[", '"', "\\", "ü")
SELECTION = select_properties(
    ("subject", "to", "cc", "references", "textBody", "bodyValues", "attachments"),
    None,
    fetches_text=True,
    fetches_html=False,
    fetches_all=False,
    value_size_max=0,
)


def make_text(chance: random.Random, pieces: tuple[str, ...] = PIECES) -> str:
    """Return a short or a long text that begins and ends with a letter."""
    middle = "".join(chance.choices(pieces, k=chance.choice((0, 2, 5, 12, 200))))
    return unicodedata.normalize("NFC", f"a{middle}z")


def make_file_name(chance: random.Random) -> str:
    """Return a name that is shown in full: without a path, and not too long."""
    return make_text(chance).replace("\\", "")[:200] + ".pdf"


def make_email(chance: random.Random) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return an Email object and its blobs."""
    blobs = {f"U{number}": chance.randbytes(chance.randrange(200)) for number in range(chance.randrange(3))}
    unfinished = make_text(chance, tuple(piece for piece in PIECES if piece.isascii() and "=" not in piece))[
        :80
    ].strip()
    email = {
        "subject": make_text(chance),
        "to": [{"name": chance.choice((None, make_text(chance))), "email": chance.choice(ADDRESSES)} for _ in range(3)],
        "cc": [{"name": None, "email": unfinished}, {"name": None, "email": ADDRESSES[0]}],
        "references": [f"{make_text(chance, ID_PIECES)}@{make_text(chance, ID_PIECES)}" for _ in range(2)],
        "textBody": [{"partId": "t"}],
        "bodyValues": {"t": {"value": make_text(chance, TEXT_PIECES)}},
        "attachments": [{"blobId": id, "type": "application/pdf", "name": make_file_name(chance)} for id in blobs],
    }
    return email, blobs


def without_spaces(text: str | None) -> str:
    return (text or "").replace(" ", "")


class EmailCreationTests(unittest.SynchronousTestCase):
    """Seeded Email objects with awkward texts."""

    def setUp(self) -> None:
        self.cases = []
        for seed in range(CASES):
            email, blobs = make_email(random.Random(seed))  # noqa: S311
            raw = write_email(json.dumps(email).encode(), blobs, datetime(2026, 1, 5, tzinfo=UTC), "1@example.org")
            self.cases.append((seed, email, blobs, raw))

    def test_message_created_by_jmap_has_crlf_lines_of_at_most_998_octets(self) -> None:
        for seed, _, _, raw in self.cases:
            for line in raw.split(b"\r\n"):
                self.assertLessEqual(len(line), 998, seed)
                self.assertNotRegex(line, rb"[\0\r\n]", seed)

    def test_message_created_by_jmap_parses_back_to_the_original_email_object(self) -> None:
        for seed, email, _, raw in self.cases:
            shown = show_parsed(raw, SELECTION, "U1")
            for name in ("to", "cc", "references"):
                self.assertEqual(shown[name], email[name], seed)
            self.assertEqual(shown["subject"].split(), email["subject"].split(), seed)
            self.assertEqual(
                [text["value"] for text in shown["bodyValues"].values()], [email["bodyValues"]["t"]["value"]]
            )
            self.assertEqual([file["name"] for file in shown["attachments"]], [f["name"] for f in email["attachments"]])

    def test_message_created_by_jmap_is_parsed_correctly_by_the_python_email_package(self) -> None:
        for seed, email, blobs, raw in self.cases:
            read: Any = message_from_bytes(raw, policy=policy.default)
            self.assertEqual([defect for part in read.walk() for defect in part.defects], [], seed)
            self.assertEqual(str(read["Subject"]).split(), email["subject"].split(), seed)
            # The package puts a space between the encoded words of a name, against RFC 2047 6.2.
            to = [(without_spaces(one.display_name), f"{one.username}@{one.domain}") for one in read["To"].addresses]
            self.assertEqual(to, [(without_spaces(one["name"]), one["email"]) for one in email["to"]], seed)
            self.assertEqual([one.addr_spec for one in read["Cc"].addresses][1:], [ADDRESSES[0]], seed)
            self.assertEqual(
                read.get_body().get_content().replace("\r\n", "\n"), email["bodyValues"]["t"]["value"], seed
            )
            files = [(part.get_filename(), part.get_content()) for part in read.iter_attachments()]
            self.assertEqual(files, [(file["name"], blobs[file["blobId"]]) for file in email["attachments"]], seed)


class MailRuleTests(unittest.SynchronousTestCase):
    """Email objects that would break a rule of RFC 5322 or MIME."""

    def write(self, email: dict[str, Any], blob: bytes = b"") -> Any:
        raw = write_email(json.dumps(email).encode(), {"U1": blob}, datetime(2026, 1, 5, tzinfo=UTC), "1@example.org")
        return message_from_bytes(raw)

    def test_jmap_refuses_two_values_for_a_single_value_header(self) -> None:
        emails: list[dict[str, Any]] = [
            {"header:Subject:asText:all": ["a", "b"]},
            {"header:FROM:all": [" a@example.org", " b@example.org"]},
            {"attachments": [{"blobId": "U1", "header:Content-ID:all": [" <a@b>", " <c@d>"]}]},
        ]
        for email in emails:
            self.assertRaises(SetError, self.write, email)

    def test_jmap_email_creation_accepts_several_values_for_a_repeatable_header(self) -> None:
        read = self.write({"header:Subject:asText:all": ["a"], "header:Comments:asText:all": ["b", "c"]})
        self.assertEqual((read.get_all("Subject"), read.get_all("Comments")), (["a"], ["b", "c"]))

    def test_jmap_relabels_a_message_fragment_with_8bit_data_as_a_binary_attachment(self) -> None:
        blob = "Subject: a\r\n\r\nü\r\n".encode()
        for type in ("message/partial", "message/external-body"):
            email = {"bodyStructure": {"blobId": "U1", "type": type}}
            read = self.write(email, blob)
            self.assertEqual(read.get_content_type(), "application/octet-stream")
            self.assertEqual(read.get_payload(decode=True), blob)
            self.assertEqual(self.write(email, b"Subject: a\r\n\r\nb\r\n").get_content_type(), type)
