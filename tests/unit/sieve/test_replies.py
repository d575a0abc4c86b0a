"""Tests of `mailto` recipients and of the `:from` addresses in scripts."""

from twisted.trial import unittest

from sora.sieve.replies import parse_mailto
from tests.unit.sieve.scripts import ScriptTests


class MailtoTests(unittest.TestCase):
    """URIs of notifications (RFC 2368, RFC 5436, RFC 6068)."""

    def recipients(self, uri: str) -> tuple[str, ...] | None:
        found = parse_mailto(uri)
        return None if found is None else found.recipients

    def test_mailto_parser_returns_each_recipient_of_the_uri_once(self) -> None:
        for uri, found in {
            "mailto:a@x.org%2Cb@x.org": ("a@x.org", "b@x.org"),
            "mailto:a@x.org,%20b@x.org": ("a@x.org", "b@x.org"),
            "mailto:a@x.org?cc=b@x.org&subject=Hi&CC=c@x.org%2C%20a@x.org": ("a@x.org", "b@x.org", "c@x.org"),
            "MAILTO:?to=a@x.org": ("a@x.org",),
            "mailto:%22a%2Cb%22@x.org": ('"a,b"@x.org',),
            "mailto:a+b@x.org": ("a+b@x.org",),
        }.items():
            self.assertEqual(self.recipients(uri), found, uri)

    def test_mailto_parser_rejects_a_uri_with_missing_or_invalid_recipients(self) -> None:
        for uri in (
            "mailto:",
            "mailto:?subject=x",
            "mailto:nobody",
            "mailto:a@x.org,b",
            "mailto:a@x.org?cc=b",
            "tel:1",
        ):
            self.assertIsNone(parse_mailto(uri), uri)


class SenderTests(ScriptTests):
    """`:from`."""

    requires = "vacation enotify replace variables"

    def test_sieve_compiler_extracts_the_sender_address_of_a_notify_action(self) -> None:
        program = self.compile(
            'set "x" "y";\nnotify :from "Ann <a@example.org>" "mailto:b@example.org";\n'
            'replace :from "c@example.org" "x";\nvacation :from "d@example.org, ${x}@example.org" "x";'
        )
        self.assertEqual(program.senders, ((2, "a@example.org"),))

    def test_sieve_vacation_refuses_an_invalid_address_in_its_from_argument(self) -> None:
        self.assertEqual(len(self.compile('vacation :from "a@example.org, b@example.org" "x";').senders), 2)
        for text in ("", "Ann", "a@example.org, Bob"):
            self.assertIn("is not a valid address", self.mistake(f'vacation :from "{text}" "x";'))
