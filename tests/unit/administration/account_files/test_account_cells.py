"""Tables of users as other services export them. The people in `exports` are invented."""

import hashlib
from pathlib import Path
from typing import Any

import attrs
from twisted.trial.unittest import SynchronousTestCase

from sora.administration.account_files.account_table import read_account_table
from sora.protocols.sasl.passwords import verify_password

EXPORTS = Path(__file__).with_name("exports")
SERVICES = ("postfixadmin", "google", "microsoft")
DIGEST = hashlib.md5(b"lantern", usedforsecurity=False).hexdigest()


def read_rows(content: bytes) -> list[Any]:
    return [attrs.evolve(row, line=0) for row in read_account_table(content).rows]


def read_export(service: str) -> list[Any]:
    return read_rows((EXPORTS / f"{service}.csv").read_bytes())


def read_row(headings: str, cells: str) -> Any:
    return read_rows(f"email;{headings}\nann@example.org;{cells}\n".encode())[0]


class ExportTests(SynchronousTestCase):
    def test_exports_give_names_and_states_but_no_plain_passwords(self) -> None:
        for service in SERVICES:
            self.assertEqual(
                [(row.email, row.name, row.suspended, row.password) for row in read_export(service)],
                [("ann@example.org", "Ann Müller", False, None), ("bob@example.org", "Bob Berg", True, None)],
            )

    def test_exports_give_their_hashes_quotas_and_aliases(self) -> None:
        for row in read_export("postfixadmin"):
            self.assertTrue(verify_password(b"lantern", row.password_hash))
        for service in ("postfixadmin", "google"):
            self.assertEqual([row.quota for row in read_export(service)], [3 * 2**29, None])
        self.assertEqual(read_export("microsoft")[0].aliases, ("info@example.org",))

    def test_exports_are_the_same_with_semicolons_in_utf16_and_below_a_title(self) -> None:
        for service in SERVICES:
            text = (EXPORTS / f"{service}.csv").read_text("utf-8")
            for content in (text.replace(",", ";").encode(), text.encode("utf-16"), f"Mail,,\n\n{text}".encode()):
                self.assertEqual(read_rows(content), read_export(service))

    def test_quota_may_have_the_number_formats_of_spreadsheets(self) -> None:
        for text in (
            "1,024E+11",
            "102400000000.0",
            "102,400,000,000.00",
            *(mark.join(("102", "400", "000", "000")) for mark in ",. '\u202f"),
        ):
            self.assertEqual(read_row("quota", text).quota, 102_400_000_000)

    def test_status_may_be_a_number_with_decimals(self) -> None:
        self.assertEqual([read_row("active", text).suspended for text in ("0.0", "1,00")], [True, False])

    def test_heading_gives_the_unit_of_a_quota_without_one(self) -> None:
        for heading, text in (
            ("Quota (MB)", "1536"),
            ("Quota (MB)", "1.5 GB"),
            ("Storage limit in GiB", "1,5"),
            ("quota_bytes", "1610612736"),
        ):
            self.assertEqual(read_row(heading, text).quota, 3 * 2**29)
        self.assertIsNone(read_row("Quota (MB)", "-1").quota)

    def test_placeholder_is_no_password(self) -> None:
        for text in ("****", "x", "!", "NULL", "\\N", "<hidden>", "{PLAIN}"):
            self.assertIsNone(read_row("password", text).password, text)

    def test_password_that_only_resembles_a_hash_is_kept(self) -> None:
        for text in ("$2 for a coffee", "thirteenchars", "{PLAIN}" + DIGEST):
            self.assertEqual(read_row("password", text).password, text.removeprefix("{PLAIN}"))

    def test_hash_function_names_the_scheme(self) -> None:
        row = read_row("password;Password Hash Function", f"{DIGEST};MD5")
        self.assertTrue(verify_password(b"lantern", row.password_hash))

    def test_each_column_can_suspend_an_account(self) -> None:
        for headings, cells in (
            ("status;active", "active;f"),
            ("Actief", "nee"),
            ("Soft deletion time stamp", "2026-01-01"),
            ("deletedDateTime", "2026-01-01"),
        ):
            self.assertTrue(read_row(headings, cells).suspended)

    def test_two_columns_for_the_same_state_are_refused(self) -> None:
        with self.assertRaisesRegex(ValueError, "both disabled and locked"):
            read_row("disabled;locked", "0;1")

    def test_ambiguous_cells_are_refused_with_the_reason(self) -> None:
        for headings, cells, reason in (
            ("password", DIGEST, "may be a hash"),
            ("password;maildir", "thirteenchars;ann/", "may be a hash"),
            ("password", "{CRAM-MD5}" + DIGEST, "cannot be used"),
            ("password", "!$1$salt$" + "a" * 22, "cannot be used"),
            ("active", "", "must be 1 or 0"),
            ("quota", "1,024 MB", "thousands or a fraction"),
            ("userPrincipalName", "ann_example.org#EXT#@firm.onmicrosoft.com", "guest"),
            ("name", "n" * 201, "more than 200"),
        ):
            self.assertIn(reason, read_row(headings, cells).reason)


class RestrictionTests(SynchronousTestCase):
    def test_switches_of_the_panels_become_protocols_that_are_off(self) -> None:
        for headings, cells, off in (
            ("disableimap;disablepop3;disablesmtp;disablesieve;postfix;access", "n;n;n;n;y;y", ""),
            ("disableimap;disablepop3;disablesmtp;disablesieve", "y;n;;y", "imap managesieve http"),
            ("enablepop3;enablepop3tls;enablesmtpsecured;allow_nets", "1;0;0;NULL", "pop3 smtp"),
            ("enable_imap;enable_pop", "True;False", "pop3"),
            ("attributes", '{"imap_access": "1", "sieve_access": "0", "smtp_access": 0}', "managesieve smtp"),
            ("protocols_off", "IMAP smtp", "imap smtp"),
            ("postfix;access;attributes", "Jr.;none;tall", ""),
        ):
            row = read_row(headings, cells)
            self.assertEqual((row.protocols_off, row.suspended), (tuple(off.split()), False), headings)

    def test_account_that_a_panel_has_closed_is_suspended(self) -> None:
        self.assertTrue(read_row("disableimap;disablepop3;postfix", "y;y;n").suspended)

    def test_old_mailbox_of_ispconfig_stays_open_despite_its_unused_column(self) -> None:
        self.assertFalse(read_row("disableimap;disablepop3;postfix;access", "n;n;y;n").suspended)

    def test_account_of_iredmail_that_must_use_tls_keeps_its_protocols(self) -> None:
        headings = "enableimap;enableimapsecured;enablepop3;enablepop3secured;enablesmtp;enablesmtpsecured"
        for cells, off in (("0;1;0;1;1;1", ()), ("0;1;0;0;0;1", ("pop3", "smtp")), ("1;0;1;1;1;1", ("imap", "http"))):
            self.assertEqual(read_row(headings, cells).protocols_off, off)

    def test_restriction_that_sora_lacks_or_cannot_read_refuses_the_line(self) -> None:
        for headings, cells, reason in (
            ("allow_nets", "192.0.2.0/24", "some networks"),
            ("disableimap;postfix", "n;n", "gets no new mail"),
            ("enabledeliver", "0", "gets no new mail"),
            ("enableimap", "perhaps", "must be 1 or 0"),
            ("protocols_off", "webmail", "none of the protocols"),
        ):
            self.assertIn(reason, read_row(headings, cells).reason)

    def test_addresses_of_exchange_become_aliases_and_its_nickname_does_not(self) -> None:
        row = read_row("Alias;EmailAddresses", "annb;SMTP:ann@example.org X500:/o=Firm/cn=Ann Berg smtp:ab@example.org")
        self.assertEqual((row.email, row.aliases), ("ann@example.org", ("ab@example.org",)))
        self.assertIn("type", read_row("EmailAddresses", "System.Collections.ArrayList").reason)
        self.assertEqual(
            read_row("Alias;Email addresses", "ab@example.org;home@example.net").aliases, ("ab@example.org",)
        )
