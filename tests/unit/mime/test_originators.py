"""The strict reading of From, Sender and Resent-From."""

import contextlib
import email.header
import email.utils
import random

from twisted.trial.unittest import SynchronousTestCase

from sora.core import limits
from sora.mime.compose import write_group_field
from sora.mime.decode import decode_words
from sora.mime.originators import OriginatorsInvalid, read_originators, rewrite_originators, split_sent_header
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText

ANN = "ann@example.org"


# Covers P12 of docs/develop/test-cases.md.
class OriginatorTests(SynchronousTestCase):
    def test_author_address_is_extracted_from_unusually_formatted_from_headers(self) -> None:
        for value in (
            ANN,
            f"<{ANN}>",
            f"Ann Q. Public <{ANN}>",
            f'"Public, Ann \\"Q\\"" <{ANN}>',
            f'"Public, Ann boss@example.org" <{ANN}>',
            f"=?utf-8?Q?Zo=C3=AB?=\r\n\t<{ANN}> ",
            f"Zoë 山田<{ANN}>",
            f"{ANN} (Cron Daemon)",
            f"{ANN} <{ANN}>",
            f"{ANN} ({ANN})",
            f'{ANN} (Ann "Nan" Public,,, \\(Sales\\))',
            f'"{ANN} (boss@example.org)" <{ANN}>',
            f'Ann\u00a0Public "[Sales]" <{ANN}>',
            f"Ann < {ANN}\t>",
            f"{ANN} (Ann (at work (London)) Q. Public)",
            f"Ann (Sales (North)) <{ANN}>",
            f'=?utf-8?Q?"Zo=C3=AB"_(Sales)?= <{ANN}>',
            f'"=?utf-8?B?Wm/Dqw==?=" <{ANN}>',
        ):
            found = read_originators(f"Subject: x\r\nFROM : {value}\r\n\r\nFrom: boss@example.org\r\n".encode())
            self.assertEqual(found.addresses, {ANN}, value)

    def test_malformed_or_ambiguous_author_address_in_a_message_header_is_refused(self) -> None:
        for value in (
            "",
            "Ann",
            f"<{ANN}> boss@example.org",
            f"<boss@example.org> <{ANN}>",
            f"boss@example.org:;, {ANN}",
            f"Team: {ANN};",
            f"{ANN},",
            f"<@example.net:{ANN}>",
            f'"open <{ANN}>',
            f"boss@example.org <{ANN}>",
            f"ann+{'a' * 986}@example.org",
            f"{ANN} (a (b)",
            "<boss ann@example.org>",
            '"ann+boss@example.net"@example.org',
            "ann+=?utf-8?q?=00boss=40example.net?=@example.org",
            f"A\x0bB <{ANN}>",
        ):
            with self.subTest(value), self.assertRaises(OriginatorsInvalid):
                read_originators(f"From: {value}\r\n\r\n".encode())

    def test_author_address_is_refused_if_it_contains_invisible_or_ambiguous_characters(self) -> None:
        for local in ("ann+\u00a0boss", "ann+\u2028boss", "ann+\ufeffboss", "\u202eann", '"ann+ boss"', '"ann+<boss"'):
            with self.subTest(local), self.assertRaises(OriginatorsInvalid):
                read_originators(f"From: <{local}@example.org>\r\n\r\n".encode())

    def test_outgoing_mail_is_refused_if_the_from_header_is_ambiguous(self) -> None:
        own = f"From: {ANN}\r\n"
        for header in (
            f"Subject: x\rFrom: boss@example.org\r\r\n{own}",
            f"Subject: x\nFrom: boss@example.org\r\n{own}",
            f"Subject: x\n\n{own}",
            f"Subject: x\0\r\n{own}",
            f"no field\r\n{own}",
            f" From: boss@example.org\r\n{own}",
            f"\r\n{own}",
            f"\ufeffFrom: boss@example.org\r\n{own}",
            f"{own}From\t: boss@example.org\r\n",
            f"{own}Sender: {ANN}\r\nSender: {ANN}\r\n",
            f"From: {ANN}, a@example.org\r\n",
            own + f"Resent-From: {ANN}\r\n" * limits.ORIGINATOR_FIELDS_MAX,
            own + "X: y\r\n" * (limits.SENT_HEADER_MAX // 6),
        ):
            with self.subTest(header[:60]), self.assertRaises(OriginatorsInvalid):
                read_originators(f"{header}\r\nText".encode())

    def test_mime_parser_reads_the_originator_fields_such_as_sender_and_resent_from(self) -> None:
        found = read_originators(b"Resent-From: a@x\r\nResent-Sender: b@x\r\nFrom: c@x, D <d@x>\r\nSender: e@x")
        self.assertEqual((found.authors, found.sender, found.resenders), (("c@x", "d@x"), "e@x", ("a@x", "b@x")))

    def test_bare_line_feeds_in_the_header_of_outgoing_mail_become_crlf(self) -> None:
        self.assertEqual(split_sent_header(b"A: b\n c\r\n\nText\n"), (b"A: b\r\n c\r\n\r\n", 10))

    def test_hostile_from_header_is_refused_in_linear_time(self) -> None:
        def read(text: str) -> None:
            self.assertRaises(OriginatorsInvalid, read_originators, text.encode())

        for piece in ("a.", "(a) ", "(a (b) ", "=?a?q?", '"', "a@b,", "\r\n ", "\r\nX: y"):
            self.assertIsNone(measure_growth(read, HostileText("From: ", (piece,), "")), piece)


class PlainFormTests(SynchronousTestCase):
    """A field leaves only in a form that all programs read alike."""

    def rewrite(self, value: str) -> str:
        header = f"From: {value}\r\n\r\n".encode()
        self.assertEqual(read_originators(header).addresses, {ANN}, value)
        return rewrite_originators(header).decode().removeprefix("From: ").removesuffix("\r\n\r\n")

    def assert_plain(self, value: str) -> None:
        written = self.rewrite(value)
        self.assertEqual(read_originators(f"From: {written}\r\n\r\n".encode()).rewritten, (), value)
        self.assertNotRegex(decode_words(written.encode()).replace(f"<{ANN}>", "").replace(ANN, ""), "[@<>]", value)
        self.assertLessEqual(max(map(len, written.encode().split(b"\n"))), 900)
        self.assertEqual([address for _, address in email.utils.getaddresses([written.replace("\r\n", "")])], [ANN])
        self.assertEqual(email.utils.parseaddr(written)[1], ANN, value)

    def test_name_with_an_unquoted_comma_gets_quotes(self) -> None:
        self.assertEqual(self.rewrite(f"Stone, Ann <{ANN}>"), f'"Stone, Ann" <{ANN}>')

    def test_normalizing_a_from_header_leaves_ordinary_display_names_unchanged(self) -> None:
        for name in (
            "Ann O'Public",
            '"Public, Ann Q. (Sales)"',
            f'"{ANN}"',
            "Zoë 山田",
            "=?UTF-8?Q?Zo=C3=AB_M=C3=BCller?=",
            "=?iso-8859-1?Q?M=FCller=2C_Zo=EB?=\r\n\t=?utf-8?B?Wm/Dqw==?=\r\n",
        ):
            self.assertEqual(self.rewrite(f"{name} <{ANN}>"), f"{name} <{ANN}>")
        composed = write_group_field("From", [(None, [("山田 " * 60, ANN)])])
        self.assertEqual(rewrite_originators(composed), composed)

    def test_normalizing_an_unusual_from_header_keeps_the_display_name(self) -> None:
        for value, expected in (
            (f"{ANN} (Cron\r\n Daemon)", f"Cron Daemon <{ANN}>"),
            (f"Ann Q. Public [Sales] <{ANN}> (home)", f'"Ann Q. Public [Sales] (home)" <{ANN}>'),
            (f'"Ann \\"Nan\\" @ Work" < {ANN} >', f"Ann 'Nan' at Work <{ANN}>"),
            (f'"boss@example.org" <{ANN}>', f'"boss at example.org" <{ANN}>'),
            (f"Ann@Example.org <{ANN}>", ANN),
            ('"ann"@example.org', ANN),
            (f"=?koi8-r?b?4c7OwQ==?= <{ANN}>", f"=?utf-8?b?0JDQvdC90LA=?= <{ANN}>"),
        ):
            self.assertEqual(self.rewrite(value), expected)

    def test_display_name_of_the_sender_is_rewritten_if_it_contains_the_address_of_someone_else(self) -> None:
        for name in (
            '=?utf-8?q?"?= <boss@example.org> =?utf-8?q?"?=',
            "=?utf-8?Q?a (?= <boss@example.org> )",
            '("a")"<boss@example.org>"',
            '("<boss@example.org>)',
            '."ann+,boss@example.org"',
            '"a\r\n <boss@example.org>"',
            f'"\r\n <jo(x){ANN}>"',
            f'"{"a" * 990}\\" <boss@example.org> ("',
            "=?utf-8?q?boss=40?=example.org",
            "=?utf-8?q?boss=81=40example=2Eorg?=",
            "=?cp037?b?gpaionyFp4GUl5OFS5aZhw==?=",
            "=?utf-8?q?=3D=3Futf-8=3Fq=3Fboss=3D40example=2Eorg=3F=3D?=",
        ):
            self.assertNotEqual(self.rewrite(f"{name} <{ANN}>"), f"{name} <{ANN}>")
            self.assert_plain(f"{name} <{ANN}>")

    def test_normalizing_the_from_header_leaves_no_address_inside_an_encoded_word(self) -> None:
        for name in (
            "=?iso-8859-1?q?=FF=FE_=3Cboss=40example=2Eorg=3E_?=",
            "=?UTF-8?B?/v8gPGJvc3NAZXhhbXBsZS5vcmc+IA==?=",
            "=?us-ascii?q?=1B=24B=3Cboss=40example=2Eorg=3E?=",
            "=?utf-8?q?=FF=FE=3D?=\r\n =?utf-8?q?=3Futf-8=3Fq=3Fboss=3D40x=3F=3D?=",
            "=?utf-7?q?=3D+2AA-utf-8=3Fq=3Fboss=3D40example.org=3F=3D?=",
        ):
            self.assert_plain(f"{name} <{ANN}>")
            words = email.header.decode_header(self.rewrite(f"{name} <{ANN}>"))
            self.assertNotRegex(b"".join(octets for octets, charset in words if charset), rb"[@<>]|=\?", name)

    def test_outgoing_mail_is_refused_if_the_from_and_sender_headers_have_too_many_addresses(self) -> None:
        most = b"Sender: a@b\r\nFrom: " + b",".join([b"a@b"] * (limits.ORIGINATORS_MAX - 1))
        self.assertEqual(len(read_originators(most).authors), limits.ORIGINATORS_MAX - 1)
        for more in (b",a@b", b",a@b" * 3_000, b"\r\nResent-From: a@b"):
            self.assertIn("addresses", str(self.assertRaises(OriginatorsInvalid, read_originators, most + more)))

    def test_random_display_names_never_make_the_from_header_ambiguous(self) -> None:
        pieces = [*'"()<>\\,:;.@ é', "\r\n ", "boss@example.org", "=?utf-8?q?", "?=", "=40", "=22", "a b " * 30]
        generator = random.Random(37)  # noqa: S311
        for _ in range(1_500):
            text = "".join(generator.choices(pieces, k=generator.randint(1, 6)))
            value = generator.choice(('"{}" <{}>', "{} <{}>", "{1} ({0})", "=?utf-8?q?{}?= <{}>")).format(text, ANN)
            with contextlib.suppress(OriginatorsInvalid):
                if read_originators(f"From: {value}\r\n\r\n".encode()).addresses == {ANN}:
                    self.assert_plain(value)

    def test_from_and_sender_headers_of_outgoing_mail_are_normalized_but_other_headers_are_not(self) -> None:
        header = b"From : a@b (A),c@d\r\nTo: a@b (A)\r\nSender:a@b (A)\r\nResent-From: a@b\r\n\r\n"
        expected = b"From: A <a@b>, c@d\r\nTo: a@b (A)\r\nSender: A <a@b>\r\nResent-From: a@b\r\n\r\n"
        self.assertEqual(rewrite_originators(header), expected)

    def test_field_names_count_towards_the_size_limit_for_headers_that_name_the_sender(self) -> None:
        header = b"From: a@b\r\n" + b"Resent-From:%b@b\r\n" % (b"a" * (limits.ORIGINATOR_FIELDS_MAX // 80 - 8)) * 80
        self.assertIn("bytes", str(self.assertRaises(OriginatorsInvalid, read_originators, header)))
