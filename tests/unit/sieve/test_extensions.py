"""The extensions of the language; most cases are the situations of their RFCs' examples."""

import math
from email import message_from_bytes, policy
from typing import Any

from sora.sieve import actions, match
from sora.sieve.actions import (
    DiscardAction,
    FactsUnanswered,
    FileAction,
    FilingPlace,
    NotifyAction,
    RedirectAction,
    RejectAction,
    RememberedId,
    VacationAction,
)
from sora.sieve.compile import compile_script
from sora.sieve.parse import BudgetExceeded
from sora.sieve.run import execute_scripts
from tests.unit.sieve.scripts import MESSAGE, MIXED, ScriptTests, make_run_context


class EncodedCharacterTests(ScriptTests):
    """RFC 5228 2.4.2.4."""

    requires = "encoded-character fileinto"

    def test_sieve_decodes_only_well_formed_hex_and_unicode_escapes(self) -> None:
        for written, means in (
            ("$${hex:40}", "$@"),
            ("${hex: 40 }", "@"),
            ("${HEX: 40}", "@"),
            ("${hex:40", "${hex:40"),
            ("${hex:400}", "${hex:400}"),
            ("${hex:4${hex:30}}", "${hex:40}"),
            ("${unicode:40}", "@"),
            ("${ unicode:40}", "${ unicode:40}"),
            ("${UNICODE:40}", "@"),
            ("${UnICoDE:0000040}", "@"),
            ("${hex: c3 a4}", "ä"),
        ):
            self.assertEqual(self.mailboxes(f'fileinto "{written}";'), [means])

    def test_sieve_compiler_refuses_an_encoded_character_that_is_not_valid_unicode(self) -> None:
        for written in ("${Unicode:200000}", "${unicode:D801}"):
            self.assertIn("is not a Unicode character", self.mistake(f'fileinto "{written}";'))

    def test_sieve_decodes_no_hex_escapes_without_the_encoded_character_extension(self) -> None:
        self.requires = "fileinto"
        self.assertEqual(self.mailboxes('fileinto "${hex:40}";'), ["${hex:40}"])


class VariablesTests(ScriptTests):
    """RFC 5229."""

    requires = "variables fileinto regex relational comparator-i;ascii-numeric"

    def value(self, text: str, before: str = "", **given: Any) -> str:
        """Return what a string is; empty ones show as a dot."""
        (found,) = self.mailboxes(f'{before} fileinto ".{text}";', **given)
        return found[1:]

    def test_sieve_variables_are_expanded_in_strings(self) -> None:
        before = 'set "Name" "x"; set "a_1" "y";'
        for text, value in (
            ("&%${}!", "&%${}!"),
            ("${name}", "x"),
            ("${NAME}${a_1}", "xy"),
            ("${unknown}", ""),
            ("${bad name}", "${bad name}"),
            ("${name", "${name"),
            ("$${name}", "$x"),
            ("${3a}", "${3a}"),
        ):
            self.assertEqual(self.value(text, before), value)

    def test_sieve_wildcards_set_the_match_variables(self) -> None:
        before = 'if header :matches "subject" "I * a ??e*nt *" {}'
        self.assertEqual(self.value("${1}|${2}|${3}|${4}|${5}|${6}", before), "have|p|r|se|for you|")
        self.assertEqual(self.value("${0}", before), "I have a present for you")

    def test_sieve_star_wildcard_captures_the_shortest_possible_text(self) -> None:
        message = b"Subject: a-b-c\r\n\r\n"
        self.assertEqual(self.value("${1}|${2}", 'if header :matches "subject" "*-*" {}', message=message), "a|b-c")

    def test_sieve_keeps_the_previous_match_variables_if_a_later_pattern_does_not_match(self) -> None:
        before = 'if header :matches "subject" "I *" {} if header :matches "subject" "you *" {}'
        self.assertEqual(self.value("${1}", before), "have a present for you")

    def test_sieve_regex_groups_set_the_match_variables(self) -> None:
        before = 'if header :regex "subject" "^i (h[a-z]+) (x)?a" {}'
        self.assertEqual(self.value("${1}|${2}|${0}", before), "have||I have a")

    def test_sieve_applies_modifiers_such_as_lower_and_upperfirst_in_order_of_precedence(self) -> None:
        for modifiers, text, value in (
            (":length", "jumBlEd lETteRS", "15"),
            (":lower", "jumBlEd lETteRS", "jumbled letters"),
            (":upperfirst", "jumBlEd lETteRS", "JumBlEd lETteRS"),
            (":upperfirst :lower", "jumBlEd lETteRS", "Jumbled letters"),
            (":quotewildcard", "Rock*", "Rock\\*"),
            (":quoteregex", "1+1", "1\\+1"),
            (":length :quotewildcard", "a*b", "4"),
        ):
            self.assertEqual(self.value("${b}", f'set {modifiers} "b" "{text}";'), value)

    def test_sieve_string_test_supports_wildcard_matching_and_counting(self) -> None:
        self.assert_true('string :matches "a-b" "?-?"', 'string :count "eq" ["a", "", "b"] "2"')

    def test_invalid_sieve_variable_name_is_a_compile_error(self) -> None:
        self.assertIn("is not a valid variable name", self.mistake('set "1" "x";'))
        self.assertIn("cannot hold variables", self.mistake('set "${a}" "x";'))
        self.assertIn("no required extension", self.mistake('set "other.x" "x";'))

    def test_sieve_variable_that_is_doubled_repeatedly_stays_bounded_in_size(self) -> None:
        script = 'set "a" "0123456789";' + 'set "a" "${a}${a}";' * 60 + 'fileinto "x";'
        self.assertEqual(self.mailboxes(script), ["x"])


class FlagsTests(ScriptTests):
    """RFC 5232."""

    requires = "imap4flags fileinto variables relational comparator-i;ascii-numeric"

    def flags(self, script: str) -> tuple[str, ...]:
        action = self.run_script(script).actions[0]
        assert isinstance(action, FileAction)
        return action.flags

    def test_sieve_script_can_add_and_remove_message_flags(self) -> None:
        self.assertEqual(self.flags(r'setflag "\\Seen A"; addflag ["B", "a"]; removeflag "b";'), ("\\Seen", "A"))
        self.assertEqual(self.flags(r'addflag "\\Seen"; keep;'), ("\\Seen",))
        self.assertEqual(self.flags(r'addflag "\\Seen"; keep :flags "\\Flagged";'), ("\\Flagged",))

    def test_sieve_setflag_drops_invalid_flags(self) -> None:
        self.assertEqual(self.flags(r'setflag ["\\Recent", "\\Unknown", "a{b", "$Work"];'), ("$Work",))

    def test_sieve_flag_actions_work_on_a_named_variable(self) -> None:
        self.assertEqual(
            self.flags('setflag "f" "A B"; addflag "f" "C"; removeflag "f" "a"; keep :flags "${f}";'), ("B", "C")
        )

    def test_sieve_hasflag_accepts_a_variable_that_holds_several_flags(self) -> None:
        script = 'setflag "A B"; set "f" "%s"; if hasflag "${f}" { discard; }'
        self.assertEqual((self.mailboxes(script % "x b"), self.mailboxes(script % "x y")), ([], ["INBOX"]))

    def test_sieve_hasflag_matches_and_counts_flags(self) -> None:
        before = (
            'setflag "A B"; set "MyVar" "NonJunk Junk gnus-forward $Forwarded NotJunk JunkRecorded $Junk $NotJunk";'
        )
        for test, holds in (
            ('hasflag :is "b A"', True),
            ('hasflag ["b","A"]', True),
            ('hasflag :contains "MyVar" "Junk"', True),
            ('hasflag :contains "MyVar" "forward"', True),
            ('hasflag :contains "MyVar" ["label", "forward"]', True),
            ('hasflag :contains "MyVar" "label"', False),
            ('hasflag :contains "MyVar" ["label1", "label2"]', False),
            ('hasflag :count "ge" "2"', True),
            ('hasflag :count "eq" "MyVar" "8"', True),
        ):
            result = self.run_script(f"{before} if {test} {{ discard; }}")
            self.assertEqual(isinstance(result.actions[-1], DiscardAction), holds, test)


class DateTests(ScriptTests):
    """RFC 5260."""

    requires = "date index relational variables fileinto"

    def test_sieve_extracts_year_month_day_and_the_other_parts_of_a_date_header(self) -> None:
        for part, value in (
            ("year", "1997"), ("month", "04"), ("day", "01"), ("date", "1997-04-01"), ("julian", "50539"),
            ("hour", "09"), ("minute", "06"), ("second", "31"), ("time", "09:06:31"),
            ("iso8601", "1997-04-01T09:06:31-08:00"), ("zone", "-0800"), ("weekday", "2"),
        ):  # fmt: skip
            self.assert_true(f'date :originalzone "date" "{part}" "{value}"')

    def test_sieve_date_and_currentdate_convert_to_the_given_time_zone(self) -> None:
        self.assert_true(
            'date :zone "+0530" "date" "time" "22:36:31"',
            'date "date" "hour" "18"',
            'date :zone "+0000" "date" "iso8601" "1997-04-01T17:06:31Z"',
            'currentdate "hour" "15"',
            'currentdate :zone "-1200" "date" "2026-03-04"',
            'currentdate "weekday" "3"',
        )
        self.assertIn("is not a time zone", self.mistake('if currentdate :zone "CET" "hour" "1" {}'))

    def test_sieve_can_read_the_date_in_a_received_header_field(self) -> None:
        self.assert_true(
            'date :originalzone "received" "hour" "23"',
            'date :index 2 "received" "weekday" "1"',
            'date :index 1 :last "received" "weekday" "1"',
            'header :index 2 :matches "received" "from c *"',
            'header :index 2 :last :matches "received" "from a *"',
        )
        self.assert_false('date :index 3 "received" "year" "2026"', 'date "x-none" "year" "2026"')

    def test_sieve_script_can_use_currentdate_to_file_mail_by_month(self) -> None:
        script = (
            'if currentdate :matches "month" "*" { set "month" "${1}"; }'
            'if currentdate :matches "year" "*" { set "year" "${1}"; } fileinto "${month}-${year}";'
        )
        self.assertEqual(self.mailboxes(script), ["03-2026"])


class BodyTests(ScriptTests):
    """RFC 5173."""

    requires = "body variables"
    message = MIXED

    def test_sieve_can_match_the_decoded_body_or_the_raw_body_or_selected_mime_parts(self) -> None:
        self.assert_true(
            'body :contains "grüne wiese"',
            'body :text :contains "a green meadow"',
            'body :content "text" :contains "<b>green</b>"',
            'body :content "text/html" :contains "green"',
            'body :content "application/pdf" :contains "%PDF-"',
            'body :content "multipart" :contains "behind"',
            'body :raw :contains "gr=FCne"',
        )
        self.assert_false(
            'body :content "text/plain" :contains "green"', 'body :contains "%PDF"', 'body :raw :contains "grüne"'
        )

    def test_wildcards_in_the_sieve_body_test_do_not_change_the_match_variables(self) -> None:
        script = 'if header :matches "subject" "*" {} if body :matches "*" {} if string "${1}" "parts" { discard; }'
        self.assertIsInstance(self.run_script(script).actions[0], DiscardAction)


class PartsTests(ScriptTests):
    """RFC 5703."""

    requires = "foreverypart mime extracttext replace enclose variables fileinto editheader"
    message = MIXED

    def changed(self, script: str, message: bytes | None = None) -> Any:
        """Return the message as the script leaves it."""
        action = self.run_script(script, message).actions[0]
        assert isinstance(action, FileAction)
        assert action.changed_message is not None
        return message_from_bytes(action.changed_message, policy=policy.default)

    def test_sieve_mime_option_lets_a_script_test_the_headers_of_mime_parts(self) -> None:
        self.assert_true(
            'header :mime :type "content-type" "multipart"',
            'header :mime :anychild :contenttype "Content-Type" "text/html"',
            'header :mime :anychild :subtype "Content-Type" "pdf"',
            'header :mime :anychild :param "filename" :matches "Content-Disposition" "wichtigä.*"',
            'header :mime :anychild :param ["name", "x"] "Content-Type" "important.pdf"',
            'exists :mime :anychild "content-md5"',
        )
        self.assert_false('header :mime :contenttype "Content-Type" "text/html"', 'exists :mime "content-md5"')

    def test_sieve_foreverypart_visits_all_parts_and_can_be_nested(self) -> None:
        count = 'foreverypart { set "n" "${n}x"; } fileinto ".${n}";'
        self.assertEqual(self.mailboxes(count), [".xxxxx"])
        inner = (
            'foreverypart { if header :mime :subtype "content-type" "alternative"'
            ' { foreverypart { set "n" "${n}x"; } } } fileinto ".${n}";'
        )
        self.assertEqual(self.mailboxes(inner), [".x"])

    def test_sieve_break_command_can_exit_an_outer_loop_by_name(self) -> None:
        script = (
            'foreverypart :name "o" { set "n" "${n}1"; foreverypart { set "n" "${n}2"; break %s; } } fileinto "${n}";'
        )
        self.assertEqual(self.mailboxes(script % ':name "o"'), ["12"])
        self.assertEqual(self.mailboxes(script % ""), ["1211211"])
        self.assertIn("there is no loop", self.mistake("break;"))

    def test_sieve_extracttext_stores_the_text_of_a_part_in_a_variable(self) -> None:
        script = (
            'foreverypart { if header :mime :type "content-type" "text" { extracttext :first 5 :upper "t"; break; } }'
            ' fileinto "${t}";'
        )
        self.assertEqual(self.mailboxes(script), ["GRüNE"])

    def test_sieve_replace_inside_foreverypart_replaces_only_the_current_part(self) -> None:
        whole = self.changed('foreverypart { if header :mime :subtype "content-type" "pdf" { replace "Taken äway"; } }')
        parts = [part.get_content_type() for part in whole.walk()]
        self.assertEqual(parts, ["multipart/mixed", "text/plain", "multipart/alternative", "text/html", "text/plain"])
        self.assertEqual(whole.get_payload()[2].get_content().strip(), "Taken äway")

    def test_sieve_replace_outside_foreverypart_replaces_the_whole_message(self) -> None:
        whole = self.changed('replace :subject "Gelöscht" :from "b@example.org" "Nothing left";')
        self.assertEqual((whole["subject"], whole["original-subject"]), ("Gelöscht", "parts"))
        self.assertEqual((whole["from"], whole["original-from"]), ("b@example.org", "a@example.org"))
        self.assertEqual((whole.get_content_type(), whole.get_content().strip()), ("text/plain", "Nothing left"))

    def test_sieve_enclose_does_not_affect_a_redirected_message(self) -> None:
        script = 'enclose :subject "Warning" :headers "From" "Careful!"; redirect "b@example.org"; keep;'
        sent, kept = self.run_script(script).actions
        assert isinstance(sent, RedirectAction)
        assert isinstance(kept, FileAction)
        self.assertIsNone(sent.changed_message)
        whole = message_from_bytes(kept.changed_message or b"", policy=policy.default)
        self.assertEqual((whole["subject"], whole["from"]), ("Warning", "a@example.org"))
        explanation, enclosed = whole.iter_parts()  # type: ignore[attr-defined]
        self.assertEqual(explanation.get_content().strip(), "Careful!")
        self.assertEqual(enclosed.get_content()["subject"], "parts")


class EditheaderTests(ScriptTests):
    """RFC 5293."""

    requires = "editheader fileinto variables"

    def header(self, script: str) -> list[tuple[str, str]]:
        action = self.run_script(script).actions[0]
        assert isinstance(action, FileAction)
        return message_from_bytes(action.changed_message or self.message, policy=policy.default).items()

    def test_sieve_addheader_puts_the_field_first_by_default_and_last_on_request(self) -> None:
        found = self.header('addheader "X-A" "é"; addheader :last "X-B" "b\r\nBcc: c@example.org";')
        self.assertEqual(found[0], ("X-A", "é"))
        self.assertEqual(found[-1], ("X-B", "b Bcc: c@example.org"))

    def test_sieve_condition_matches_a_header_that_the_script_added_earlier(self) -> None:
        script = (
            'if header :contains "x-a" "1" { stop; }'
            'addheader "X-A" "1"; if header :contains "x-a" "1" { fileinto "a"; }'
            'addheader "X-From" "Ann <a@example.org>"; if address :domain "x-from" "example.org" { fileinto "b"; }'
        )
        self.assertEqual(self.mailboxes(script), ["a", "b"])

    def test_sieve_addheader_writes_crlf_line_ends_in_a_message_without_a_body(self) -> None:
        (action,) = self.run_script('addheader :last "X-A" "1";', b"Subject: a\r\n").actions
        self.assertEqual(action.changed_message, b"Subject: a\r\nX-A: 1\r\n\r\n")  # type: ignore[attr-defined]

    def test_sieve_deleteheader_removes_matching_fields_except_received(self) -> None:
        self.assertNotIn("Subject", dict(self.header('deleteheader "subject";')))
        self.assertIn("Subject", dict(self.header('deleteheader :contains "subject" "absent";')))
        self.assertNotIn("Subject", dict(self.header('deleteheader :matches "subject" "*present*";')))
        self.assertEqual(len([1 for name, _ in self.header('deleteheader "received";') if name == "Received"]), 2)

    def test_sieve_addheader_changes_the_message_only_for_later_fileinto_actions(self) -> None:
        script = 'fileinto "a"; addheader "X-A" "1"; if exists "x-a" { fileinto "b"; }'
        first, second = self.run_script(script).actions
        self.assertIsNone(first.changed_message)  # type: ignore[attr-defined]
        self.assertEqual(second.changed_message, b"X-A: 1\r\n" + MESSAGE)  # type: ignore[attr-defined]


class RejectTests(ScriptTests):
    """RFC 5429."""

    requires = "reject ereject fileinto vacation"

    def test_sieve_reject_and_ereject_refuse_the_message_with_the_given_reason(self) -> None:
        self.assertEqual(
            self.run_script('reject "no";').actions, (RejectAction(line=1, reason="no", in_protocol=False),)
        )
        self.assertEqual(
            self.run_script('ereject "no";').actions, (RejectAction(line=1, reason="no", in_protocol=True),)
        )

    def test_sieve_script_fails_if_the_reject_action_is_combined_with_an_action_such_as_fileinto(self) -> None:
        for other in ('fileinto "a";', "keep;", 'redirect "a@example.org";', 'vacation "x";'):
            self.assertIn("cannot be combined", str(self.failure(f'reject "no"; {other}')))


class VacationTests(ScriptTests):
    """RFC 5230 and 6131."""

    requires = "vacation vacation-seconds variables fcc mailbox imap4flags"

    def answer(self, script: str) -> VacationAction:
        answer, kept = self.run_script(script).actions
        assert isinstance(answer, VacationAction)
        assert isinstance(kept, FileAction)
        return answer

    def test_sieve_vacation_accepts_options_such_as_days_and_subject(self) -> None:
        found = self.answer(
            'vacation :days 23 :addresses "tjs@example.edu" :subject "Away\r\nBcc: x"'
            ' :from "T <t@example.org>" "Gone.";'
        )
        self.assertEqual((found.reason, found.seconds, found.subject), ("Gone.", 23 * 86_400, "Away Bcc: x"))
        self.assertEqual((found.addresses, found.sender), (("tjs@example.edu",), "T <t@example.org>"))

    def test_sieve_vacation_period_has_a_default_a_minimum_and_a_maximum(self) -> None:
        for option, seconds in (("", 7 * 86_400), (":days 0", 86_400), (":days 9999", 365 * 86_400), (":seconds 0", 0)):
            self.assertEqual(self.answer(f'vacation {option} "x";').seconds, seconds)
        self.assertIn("cannot be combined with", self.mistake('vacation :days 1 :seconds 2 "x";'))

    def test_sieve_derives_the_default_vacation_handle_from_the_text_of_the_reply(self) -> None:
        self.assertNotEqual(self.answer('vacation "x";').handle, self.answer('vacation "y";').handle)
        self.assertEqual(self.answer('vacation :handle "h" "x";').handle, "h")

    def test_second_vacation_action_in_a_sieve_script_is_a_runtime_error(self) -> None:
        self.assertIn("twice", str(self.failure('vacation "a"; vacation "b";')))

    def test_sieve_vacation_with_fcc_files_a_copy_of_the_reply(self) -> None:
        found = self.answer(r'vacation :fcc "Sent" :create :flags "\\Seen" "x";')
        self.assertEqual((found.copy, found.copy_flags), (FilingPlace("Sent", create=True), ("\\Seen",)))
        self.assertIn("needs :fcc", self.mistake('vacation :create "x";'))


class NotifyTests(ScriptTests):
    """RFC 5435 and 5436."""

    requires = "enotify variables"

    def test_sieve_notify_action_accepts_the_importance_and_message_options(self) -> None:
        told, _ = self.run_script('notify :importance "1" :message "News" "mailto:a@example.org?body=x";').actions
        assert isinstance(told, NotifyAction)
        self.assertEqual((told.method, told.importance, told.message), ("mailto:a@example.org?body=x", 1, "News"))

    def test_sieve_notify_without_a_valid_mailto_uri_is_a_compile_error(self) -> None:
        for uri in ("xmpp:a@example.org", "mailto:", "mailto:nobody", "tel:+1"):
            self.assertIn("notifications are sent by mail", self.mistake(f'notify "{uri}";'))
        self.assert_true('valid_notify_method "mailto:a@example.org"', 'not valid_notify_method "tel:+1"')
        self.assert_true('notify_method_capability "mailto:a@example.org" "Online" "maybe"')

    def test_sieve_encodeurl_modifier_percent_encodes_a_value(self) -> None:
        script = 'set :encodeurl "b" "Safe b&e=e"; if string "${b}" "Safe%20b%26e%3De" { discard; }'
        self.assertIsInstance(self.run_script(script).actions[0], DiscardAction)


class IhaveTests(ScriptTests):
    """RFC 5463."""

    requires = "ihave"

    def test_sieve_ihave_enables_a_supported_extension(self) -> None:
        self.assertEqual(self.mailboxes('if ihave "fileinto" { fileinto "a"; } else { keep; }'), ["a"])
        self.assertEqual(self.mailboxes('if ihave "fileinto" {} fileinto "b";'), ["b"])

    def test_sieve_ihave_block_for_an_unsupported_extension_is_not_compiled(self) -> None:
        script = 'if ihave "teleport" { beam :up "a"; } elsif allof(ihave "x", beam "up") { scotty; } else { keep; }'
        self.assertEqual(self.mailboxes(script), ["INBOX"])
        self.assertEqual(self.mailboxes('if not ihave "teleport" { stop; } discard;'), ["INBOX"])

    def test_sieve_error_command_aborts_the_script_and_reports_the_line_number_and_message(self) -> None:
        self.assertEqual(str(self.failure('\n\nerror "not here";')), "line 3: not here")


class IncludeTests(ScriptTests):
    """RFC 6609."""

    requires = "include variables fileinto"

    def including(self, script: str, **others: str) -> list[str]:
        library = {
            ("personal", name): compile_script(f'require ["include", "variables", "fileinto"];{text}'.encode())
            for name, text in others.items()
        }
        return self.mailboxes(script, library=library)

    def test_sieve_stop_in_an_included_script_also_ends_the_main_script(self) -> None:
        script = 'include "a"; fileinto "main";'
        self.assertEqual(self.including(script, a='fileinto "a"; return; fileinto "b";'), ["a", "main"])
        self.assertEqual(self.including(script, a='fileinto "a"; stop;'), ["a"])

    def test_sieve_variables_are_local_to_a_script_unless_declared_global(self) -> None:
        script = 'global "g"; set "v" "1"; set "g" "2"; include "a"; fileinto "${v}${g}";'
        self.assertEqual(self.including(script, a='set "v" "x"; set "global.g" "y${global.g}";'), ["1y2"])

    def test_sieve_include_fails_if_the_script_is_missing_or_includes_itself(self) -> None:
        self.assertIn("there is no personal script 'a'", str(self.failure('include "a";')))
        self.assertEqual(self.including('include :optional "a"; fileinto "b";'), ["b"])
        self.assertEqual(self.including('include :once "a"; include :once "a";', a='fileinto "a";'), ["a"])
        loop = compile_script(b'require "include"; include "a";')
        self.assertIn("includes itself", str(self.failure('include "a";', library={("personal", "a"): loop})))

    def test_compiled_sieve_script_lists_the_scripts_that_it_includes(self) -> None:
        program = compile_script(b'require "include"; include :global "a"; include "b";')
        self.assertEqual(program.includes, (("global", "a"), ("personal", "b")))


class ExternalFactTests(ScriptTests):
    """Tests and actions that depend on data outside the message."""

    requires = (
        "mailbox special-use mailboxid mboxmetadata servermetadata environment duplicate extlists spamtestplus"
        " virustest relational comparator-i;ascii-numeric fileinto variables redirect-dsn redirect-deliverby"
    )
    facts = {
        actions.MailboxExistsFact("Lists"): True,
        actions.MailboxExistsFact("None"): False,
        actions.MailboxIdExistsFact("F1"): True,
        actions.SpecialUseExistsFact(None, "\\Junk"): True,
        actions.SpecialUseExistsFact("Lists", "\\Junk"): False,
        actions.AnnotationFact("INBOX", "/private/comment"): "on",
        actions.AnnotationFact("INBOX", "/private/none"): None,
        actions.AnnotationFact(None, "/shared/admin"): "mailto:a@example.org",
        actions.SeenBeforeFact("", "one@desert.example.org"): True,
        actions.SeenBeforeFact("", "<one@desert.example.org>"): False,
        actions.SeenBeforeFact("h", "other"): True,
        actions.ListMemberFact("urn:ietf:params:sieve:addrbook:default", "coyote@desert.example.org"): "Coyote",
        actions.ListMembersFact("tag:example.org,2026:all"): ("a@example.org", "b@example.org"),
        actions.ListExistsFact("tag:example.org,2026:all"): True,
    }

    def test_sieve_conditions_can_query_server_data_such_as_mailbox_metadata(self) -> None:
        self.assert_true(
            'mailboxexists "Lists"',
            'not mailboxexists ["Lists", "None"]',
            'mailboxidexists "F1"',
            r'specialuse_exists "\\Junk"',
            r'not specialuse_exists "Lists" "\\Junk"',
            'metadata "INBOX" "/private/comment" "ON"',
            'metadataexists "INBOX" "/private/comment"',
            'not metadataexists "INBOX" ["/private/comment", "/private/none"]',
            'servermetadata :matches "/shared/admin" "mailto:*"',
            'valid_ext_list "tag:example.org,2026:all"',
            'address :list "from" ":addrbook:default"',
        )

    def test_sieve_fileinto_accepts_the_specialuse_and_create_options(self) -> None:
        (action,) = self.run_script(r'fileinto :specialuse "\\Junk" :create "Spam";').actions
        self.assertEqual(action.mailbox, FilingPlace("Spam", "\\Junk", None, True))  # type: ignore[attr-defined]
        self.assertIn("cannot be combined with", self.mistake(r'fileinto :mailboxid "F" :specialuse "\\Junk" "S";'))

    def test_sieve_script_pauses_at_a_mailboxexists_test_until_the_mailbox_is_looked_up(self) -> None:
        with self.assertRaises(FactsUnanswered) as caught:
            self.run_script('if mailboxexists "New" {}')
        self.assertEqual(caught.exception.questions, (actions.MailboxExistsFact("New"),))
        program = compile_script(b'require "mailbox"; if mailboxexists ["a", "b"] {}')
        self.assertEqual(program.questions, (actions.MailboxExistsFact("a"), actions.MailboxExistsFact("b")))

    def test_sieve_duplicate_test_records_the_message_id(self) -> None:
        result = self.run_script("if duplicate { discard; }")
        self.assertEqual(result.ids_to_remember, (RememberedId("", "<one@desert.example.org>", 7 * 86_400, False),))
        result = self.run_script('if duplicate :handle "h" :uniqueid "other" :last :seconds 60 { discard; }')
        self.assertIsInstance(result.actions[0], DiscardAction)
        self.assertEqual(result.ids_to_remember, (RememberedId("h", "other", 60, True),))
        self.assertFalse(self.holds("duplicate :seconds 0"))

    def test_sieve_duplicate_test_does_not_extend_the_lifetime_of_a_known_id_by_default(self) -> None:
        result = self.run_script('if duplicate :handle "h" :uniqueid "other" :seconds 60 { discard; }')
        self.assertEqual(result.ids_to_remember, (RememberedId("h", "other", 60, False),))

    def test_failed_sieve_script_does_not_record_the_message_for_duplicate_detection(self) -> None:
        self.requires += " ihave"
        self.assertEqual(self.run_script('if duplicate {} error "x";').ids_to_remember, ())

    def test_sieve_spamtest_and_virustest_report_scores(self) -> None:
        for spam, value, percent, count in (
            (None, "0", "0", "0"),
            (0.0, "1", "0", "1"),
            (40.0, "5", "40", "1"),
            (96.0, "9", "96", "1"),
            (99.8, "9", "99", "1"),
            (100.0, "10", "100", "1"),
        ):
            self.assert_true(
                f'spamtest "{value}"',
                f'spamtest :percent "{percent}"',
                f'spamtest :count "eq" "{count}"',
                spam=lambda message, spam=spam: spam,
            )
        self.assert_true('virustest :value "ge" "4"', virus=lambda message: 5)

    def test_sieve_environment_test_can_match_the_domain_name(self) -> None:
        around = {"environment": {"domain": "example.org", "remote-ip": "192.0.2.1"}}
        self.assert_true('environment :contains "domain" "EXAMPLE"', 'not environment "vnd.x.y" ""', **around)

    def test_sieve_redirect_supports_external_lists_and_dsn_and_deliverby(self) -> None:
        sent = self.run_script('redirect :list "tag:example.org,2026:all";').actions
        self.assertEqual([one.address for one in sent], ["a@example.org", "b@example.org"])  # type: ignore[attr-defined]
        (one,) = self.run_script(
            'redirect :notify "FAILURE,delay" :ret "hdrs" :bytimeabsolute "2026-03-04T15:26:17+01:00"'
            ' :bymode "notify" :bytrace "a@example.org";'
        ).actions
        assert isinstance(one, RedirectAction)
        self.assertEqual(
            (one.notify, one.ret, one.by_time, one.by_mode, one.by_trace), ("FAILURE,DELAY", "HDRS", 600, "N", True)
        )
        self.assertIn(":notify must be", self.mistake('redirect :notify "never,delay" "a@example.org";'))


class EventTests(ScriptTests):
    """RFC 6785: scripts that run for IMAP events."""

    requires = "imapsieve imap4flags ihave"

    def test_imapsieve_script_can_read_the_existing_flags_of_the_message(self) -> None:
        (kept,) = self.run_script(
            r'if hasflag "\\Seen" { addflag "A"; }', delivery=False, flags=("\\Seen", "B")
        ).actions
        self.assertEqual((kept.is_keep, kept.flags), (True, ("\\Seen", "B", "A")))  # type: ignore[attr-defined]
        kept, filed = self.run_script('require "fileinto"; keep; fileinto "INBOX";', delivery=False).actions
        self.assertEqual((kept.is_keep, filed.is_keep), (True, False))  # type: ignore[attr-defined]

    def test_reject_and_vacation_actions_are_errors_in_an_imapsieve_script(self) -> None:
        for name, action in (("reject", 'reject "no";'), ("vacation", 'vacation "away";')):
            self.assertIn(
                f"{name} can only be used for deliveries", str(self.failure(f'require "{name}";', delivery=False))
            )
            self.assertIn(
                f"{name} can only be used", str(self.failure(f'if ihave "{name}" {{ {action} }}', delivery=False))
            )
        program = compile_script(b'require ["imapsieve", "vacation"]; keep;')
        self.assertEqual((program.answering_extensions, len(program.warnings)), (("vacation",), 1))
        self.assertEqual(compile_script(b'require "vacation"; keep;').warnings, ())

    def test_sieve_envelope_test_is_a_runtime_error_in_an_imapsieve_script(self) -> None:
        test = 'require "envelope"; if envelope "to" "x" { discard; }'
        self.assertIn("there is no envelope", str(self.failure(test, delivery=False)))


class LongTextTests(ScriptTests):
    """Tests see the whole text."""

    requires = "body regex variables fileinto"

    def test_matches_and_regex_find_the_end_of_a_long_text(self) -> None:
        message = b"Subject: log\r\n\r\n" + b"all is well\r\n" * 90_000 + b"error 42"
        self.assertTrue(self.holds('body :matches "*error ??"', message))
        self.assertTrue(self.holds('body :regex "error [0-9]+$"', message))

    def test_regex_that_is_searched_in_pieces_matches_everywhere_and_its_anchors_only_at_the_ends(self) -> None:
        self.patch(match, "SIEVE_REGEX_CALL_MAX", 1_000)
        for position in range(1, 400, 7):
            message = b"Subject: %s42%s!\r\n\r\n" % (b"x" * position, b"y" * (400 - position))
            script = 'if header :regex "subject" "x([0-9]+)y" { fileinto "${1}"; }'
            self.assertEqual(self.mailboxes(script, message=message), ["42"])
            self.assertFalse(self.holds('header :regex "subject" ["^y", "[xy]$"]', message))


class BudgetTests(ScriptTests):
    """Limits on the time and the steps of a script."""

    requires = "variables regex foreverypart"

    def test_sieve_patterns_prone_to_catastrophic_backtracking_finish_quickly(self) -> None:
        message = b"Subject: " + b"a" * 5_000 + b"\r\n\r\n"
        self.assertFalse(self.holds('header :regex "subject" "^(a*)*(a|aa)+$b"', message))
        self.assertFalse(self.holds(f'header :matches "subject" "{"*a" * 500}b"', message))

    def test_sieve_script_fails_after_the_maximum_execution_time(self) -> None:
        ticks = iter(range(1_000_000))
        program = compile_script(b"if true {}" * 10)
        result = execute_scripts(
            [program], MESSAGE, make_run_context(max_execution_time=5.0), clock=lambda: float(next(ticks))
        )
        ((_, error),) = result.failures
        self.assertIsInstance(error, BudgetExceeded)

    def test_sieve_foreverypart_loop_fails_after_too_many_execution_steps(self) -> None:
        message = b"Content-Type: multipart/mixed; boundary=b\r\n\r\n" + b"--b\r\n\r\nx\r\n" * 900
        script = 'foreverypart { set "a" "x"; ' + 'set "b" "x";' * 200 + "}"
        self.assertIn("steps", str(self.failure(script, message=message, max_execution_time=math.inf)))
