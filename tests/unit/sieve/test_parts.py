"""Tests of which text the `body` test and `extracttext` read (RFC 5173, RFC 5703)."""

from sora.core import limits
from sora.sieve import match
from tests.unit.sieve.scripts import ScriptTests

PARTS = b"""\
From: ann@example.net
Content-Type: multipart/mixed; boundary=fence

Words before.

--fence

The only text.

--fence
Content-Type: multipart/alternative; boundary=inner

Within.
--inner
Content-Type: text/plain
--inner--
Behind the inner one.

--fence--

Words behind.
""".replace(b"\n", b"\r\n")


class BodyTests(ScriptTests):
    """Messages without a body, and the preamble and epilogue of multiparts."""

    requires = "body relational comparator-i;ascii-numeric"
    message = PARTS

    def test_sieve_body_test_is_false_for_a_message_without_a_body(self) -> None:
        for test in (
            'body :raw :contains ""',
            'body :contains ""',
            'body :content "text" :is ""',
            'body :raw :matches "*"',
            'body :count "eq" :comparator "i;ascii-numeric" "0"',
        ):
            self.assertFalse(self.holds(test, b"Subject: x\r\n"), test)

    def test_sieve_body_test_matches_an_empty_body_with_the_empty_string(self) -> None:
        for test in ('body :raw ""', 'body :contains ""', 'body :content "text" ""'):
            self.assertTrue(self.holds(test, b"Subject: x\r\n\r\n"), test)

    def test_sieve_treats_only_the_preamble_and_epilogue_as_the_content_of_a_multipart(self) -> None:
        self.assert_true(
            'body :content "multipart" :contains "Words before."',
            'body :content "multipart/mixed" :matches "*behind.*"',
            'body :content "multipart/alternative" :contains "Within."',
            'body :content "multipart/alternative" :contains "Behind the inner one."',
        )
        self.assert_false(
            'body :content "multipart" :contains "--"',
            'body :content "multipart" :matches "*before*behind*"',
            'body :content "multipart" :contains "The only text"',
            'body :content "multipart/alternative" :contains "Words"',
        )

    def test_sieve_finds_the_empty_string_in_a_multipart_body_even_if_the_preamble_is_missing(self) -> None:
        bare = b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nx\r\n--b--\r\n"
        self.assertTrue(self.holds('body :content "multipart" :contains ""', bare))
        self.assertFalse(self.holds('body :content "multipart" :contains "b"', bare))
        self.assertTrue(self.holds('body :content "multipart" :contains "text"', bare.partition(b"--b")[0] + b"text"))

    def test_sieve_decodes_a_body_only_once_even_if_the_script_searches_it_200_times(self) -> None:
        test = 'body :contains "fence"'
        self.assertFalse(self.holds(f"anyof({', '.join([test] * 200)})", b"Subject: x\r\n\r\n" + b"x" * 200_000))
        self.assertTrue(self.holds(f'anyof({test}, body :contains "z")', b"Subject: x\r\n\r\n" + b"x" * 200_000 + b"z"))

    def test_sieve_body_test_sees_the_header_of_an_attached_message(self) -> None:
        for end in (b"\r\n", b"\n"):
            raw = b"Content-Type: message/rfc822\n\nX-Ticket: 41\n\nText\n".replace(b"\n", end)
            self.assertTrue(self.holds(f'body :content "message/rfc822" :matches "X-Ticket: 41{"?" * len(end)}"', raw))

    def test_sieve_ignores_xhtml_tags_when_it_searches_the_body(self) -> None:
        raw = b"Content-Type: application/xhtml+xml\r\n\r\n<p>Two <b>words</b></p>"
        self.assertEqual([self.holds(f'body :contains "{key}"', raw) for key in ("Two words", "<b>")], [True, False])


class ExtractedTextTests(ScriptTests):
    """`extracttext` (RFC 5703 7)."""

    requires = "extracttext foreverypart variables fileinto"

    def test_sieve_extracttext_strips_the_tags_from_html(self) -> None:
        raw = b"Content-Type: text/html\r\n\r\n<meta charset=koi8-r><b>\xe4\xc1</b>"
        self.assertEqual(self.mailboxes('foreverypart { extracttext :first 2 "t"; fileinto "${t}"; }', raw), ["Да"])


class LargeTextTests(ScriptTests):
    """Texts near the limit of what a test reads."""

    requires = "body comparator-i;unicode-casemap"

    def test_end_of_a_part_of_five_megabytes_is_seen(self) -> None:
        self.assertTrue(self.holds('body :contains "last"', b"Subject: log\r\n\r\n" + b"line\r\n" * 900_000 + b"last"))

    def test_beginning_of_a_part_above_the_limit_is_seen_although_the_cut_divides_a_character(self) -> None:
        self.patch(limits, "SIEVE_BODY_MAX", 1_000)
        message = "Subject: log\r\n\r\nGrüße!x!".encode() + b"x" + "ü".encode() * 1_000 + b"last"
        for transform in (":text", ':content "text"'):
            self.assertTrue(self.holds(f'body {transform} :contains "Grüße"', message))
            self.assertFalse(self.holds(f'body {transform} :contains "last"', message))

    def test_each_test_sees_as_much_whatever_other_tests_have_read(self) -> None:
        self.patch(limits, "SIEVE_BODY_MAX", 1_000)
        message = b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\n" + b"x" * 900 + b"last\r\n--b--\r\n"
        tests = [f'body {transform} :contains "last"' for transform in (":text", ':content "text"', ':content ""')]
        self.assertTrue(self.holds(f"allof ({', '.join(tests)})", message))

    def test_long_text_is_folded_once_for_all_rules(self) -> None:
        message = b"Subject: log\r\n\r\n" + "Grüße\r\n".encode() * 20_000
        folded: list[str] = []

        def fold(text: str) -> str:
            folded.append(text)
            return match.ASCII_CASEMAP.fold(text)

        self.patch(match, "COMPARATORS", {"i;octet": match.Comparator("i;octet", fold, fold)})
        tests = [
            f'body {transform} :comparator "i;octet" {kind} "absent"'
            for transform in (":text", ":raw")
            for kind in (":contains", ":matches", ":is")
        ]
        self.assertFalse(self.holds(f"anyof ({', '.join(tests)})", message))
        self.assertEqual(len([text for text in folded if len(text) > 1_000]), 1)

    def test_comparators_fold_texts_beyond_ascii(self) -> None:
        message = "Subject: x\r\n\r\nviele Grüße, ǆ und ﬁx".encode()
        self.assertTrue(self.holds('body :contains "VIELE GRüßE"', message))
        self.assertFalse(self.holds('body :contains "GRÜ"', message))
        self.assertTrue(self.holds('body :comparator "i;unicode-casemap" :contains "GRÜSSE, Ǆ UND FIX"', message))
