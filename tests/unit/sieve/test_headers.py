"""Tests of header fields and addresses as messages really have them."""

from tests.unit.sieve.scripts import ScriptTests

UNUSUAL_MESSAGE = b"""\
From: boss@
To: root, "a b"@example.org, someone@[192.0.2.1], crew: tim@example.net;
Cc: @example.org
Sender: dots..many@docomo.example
Reply-To: x@example..org, a@b@example.org, y@example.org.
Subject: The monthly
\treport of
 all
For-Approval: editor@example.org

text
""".replace(b"\n", b"\r\n")
NUMBER = ':comparator "i;ascii-numeric"'


class NameTests(ScriptTests):
    """Names of fields."""

    requires = "date index mime editheader variables"

    def test_sieve_condition_never_matches_if_the_header_name_is_invalid(self) -> None:
        for name in ("Subject:", "Sub ject", "", "Größe", "Subject "):
            self.assert_false(f'header :contains "{name}" ""', f'exists "{name}"', f'date "{name}" "year" "1997"')
            self.assert_false(f'exists ["Subject", "{name}"]', f'address :contains "{name}" ""')
        self.assert_true('not header :contains "Subject:" ""', 'header :contains ["Subject:", "Subject"] "present"')

    def test_invalid_header_name_in_a_sieve_test_gives_a_warning(self) -> None:
        result = self.compile('if header "Subject:" "x" { discard; }')
        self.assertEqual(
            result.warnings, ("line 1: 'Subject:' is not a valid header field name, so this test never matches it",)
        )

    def test_sieve_header_test_is_false_if_a_variable_holds_an_invalid_header_name(self) -> None:
        self.assertEqual(self.mailboxes('set "n" "Subject:"; if header :contains "${n}" "" { discard; }'), ["INBOX"])

    def test_sieve_addheader_and_deleteheader_refuse_an_invalid_header_name(self) -> None:
        self.assertIn("is not a valid header field name", self.mistake('addheader "X-A:" "x";'))
        self.assertIn("is not a valid header field name", self.mistake('deleteheader "X A";'))


class NewFieldTests(ScriptTests):
    """Values of fields that scripts add (RFC 5293 4)."""

    requires = "editheader encoded-character variables"

    def test_sieve_addheader_with_a_control_character_in_a_constant_value_does_not_compile(self) -> None:
        for code in ("00", "1b", "7f"):
            self.assertIn(
                "must not contain control characters", self.mistake(f'addheader "X-Note" "a${{hex:{code}}}b";')
            )

    def test_sieve_addheader_drops_control_characters_from_a_value_copied_from_the_subject(self) -> None:
        script = 'if header :matches "subject" "*" { set "s" "${1}"; } addheader "X-Old" "${s}";'
        result = self.run_script(script, b"Subject: =?utf-8?q?a=00b=1B=C3=BC?=\r\n\r\n")
        self.assertEqual(result.failures, ())
        self.assertTrue(result.actions[0].changed_message.startswith(b"X-Old: =?utf-8?b?YWLDvA==?=\r\n"))

    def test_sieve_addheader_turns_line_breaks_into_spaces(self) -> None:
        result = self.run_script('addheader "X-Note" "a${hex:0d 0a}Bcc: b";')
        self.assertTrue(result.actions[0].changed_message.startswith(b"X-Note: a Bcc: b\r\n"))


class AddressTests(ScriptTests):
    """The test `address`."""

    requires = "subaddress relational comparator-i;ascii-numeric"
    message = UNUSUAL_MESSAGE

    def test_sieve_address_test_finds_no_localpart_or_domain_in_a_malformed_address(self) -> None:
        self.assert_false(
            'address :localpart "From" "boss"',
            'address :domain "Cc" "example.org"',
            'address :user "From" "boss"',
            'address :detail :contains "From" ""',
            'address :localpart "To" "root"',
            'address :domain :contains "Reply-To" ""',
            'address :localpart :contains ["From", "Cc"] ""',
        )

    def test_sieve_address_test_compares_a_malformed_address_verbatim(self) -> None:
        self.assert_true('address "From" "boss@"', 'address "Cc" "@example.org"', 'address "To" "root"')

    def test_sieve_extracts_the_local_part_and_domain_of_unusual_addresses(self) -> None:
        self.assert_true(
            'address :localpart "To" "a b"',
            'address :domain "To" "[192.0.2.1]"',
            'address :localpart "To" "tim"',
            'address :localpart "Sender" "dots..many"',
            f'address :count "eq" {NUMBER} "To" "3"',
        )

    def test_sieve_address_test_accepts_uncommon_address_headers(self) -> None:
        self.assert_true('address :domain "For-Approval" "example.org"')
        for name in [
            "Read-Receipt-To",
            "For-Handling",
            "For-Comment",
            "Return-Receipt-Requested",
            "Mail-Copies-To",
            "Resent-Bcc",
            "Author",
            "Complaints-To",
            "Original-Sender",
            "X-BeenThere",
            "Registered-Mail-Reply-Requested-By",
        ]:
            self.assert_false(f'address "{name}" "nosy@example.net"')

    def test_sieve_compiler_refuses_to_look_for_an_address_in_headers_such_as_subject(self) -> None:
        for name in ("Subject", "In-Reply-To", "Date", "Followup-To"):
            self.assertIn("has no addresses", self.mistake(f'if address "{name}" "x" {{ discard; }}'))


class ValueTests(ScriptTests):
    """The values that tests compare."""

    requires = "index relational comparator-i;ascii-numeric envelope variables editheader mime"
    message = UNUSUAL_MESSAGE

    def test_sieve_header_test_treats_a_line_fold_as_one_space(self) -> None:
        self.assert_true(
            'header :contains "subject" "monthly report of all"',
            'header :matches "subject" "*monthly report*"',
            'header :mime "subject" "The monthly report of all"',
            'header :index 1 "subject" "The monthly report of all"',
        )
        result = self.run_script('deleteheader "subject" "The monthly report of all"; keep;')
        self.assertNotIn(b"monthly", result.actions[0].changed_message)

    def test_sieve_distinguishes_a_tab_from_a_space_when_it_compares_a_subject(self) -> None:
        message = b"Subject: a\tb\r\n\r\n"
        self.assertFalse(self.holds('header "subject" "a b"', message))
        self.assertTrue(self.holds('header "subject" "a\tb"', message))

    def test_sieve_index_option_treats_the_fields_of_several_header_names_as_one_list(self) -> None:
        message = b"A: 1\r\nB: 2\r\nA: 3\r\n\r\n"
        for place, value in ((":index 1", 1), (":index 2", 3), (":index 3", 2), (":index 1 :last", 2)):
            self.assertTrue(self.holds(f'header {place} ["A", "B"] "{value}"', message), place)
            self.assertFalse(self.holds(f'header {place} ["A", "B"] "{value % 3 + 1}"', message), place)

    def test_sieve_envelope_test_counts_a_null_sender_as_zero_addresses(self) -> None:
        test = f'envelope :count "eq" {NUMBER} "from" "%d"'
        self.assert_true(test % 1)
        self.assert_true(test % 0, 'envelope "from" ""', envelope={"from": [""], "to": ["a@example.org"]})
