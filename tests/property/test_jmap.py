"""The JMAP parsers on arbitrary input: each gives a result or one of the documented errors."""

import contextlib
import json
from datetime import UTC, datetime
from typing import Any

from hypothesis import strategies as some
from twisted.trial import unittest

from sora.core.mailbox.version import ID_MAX, KnownRange, MailboxPosition
from sora.protocols.jmap.arguments import read_arguments
from sora.protocols.jmap.email_filters import read_email_condition
from sora.protocols.jmap.email_properties import select_properties, show_parsed
from sora.protocols.jmap.errors import MethodError, RequestError, SetError
from sora.protocols.jmap.filters import Combination, parse_filter, parse_sort
from sora.protocols.jmap.keywords import read_keywords
from sora.protocols.jmap.limits import JmapLimits
from sora.protocols.jmap.object_ids import read_blob_id
from sora.protocols.jmap.patches import apply_patch
from sora.protocols.jmap.references import ReferenceResolver, evaluate_path
from sora.protocols.jmap.requests import MethodCall, parse_request
from sora.protocols.jmap.states import (
    KnownMailbox,
    read_email_state,
    read_mailbox_state,
    write_email_state,
    write_mailbox_state,
)
from sora.protocols.jmap.submission_envelope import check_recipients, read_envelope, read_sent_header
from sora.servers.jmap.table import METHODS
from tests.property.examples import check_property
from tests.property.json_values import JSON, NAMES

MAIL_LINES = b"""Content-Type: multipart/mixed; boundary=b
Content-Type: multipart/alternative; boundary=c
Content-Type: text/html
Content-Type: message/rfc822
Content-Type: image/png; name=a
Content-Disposition: attachment
From: a@b
text \xff
--b
--b--
--c
--c--
"""
OBJECTS = some.dictionaries(NAMES | some.text(max_size=8), JSON, max_size=6)
NUMBERS = some.integers(0, 2**63 - 1)
POSITIONS = some.dictionaries(
    some.integers(1, 2**62), some.builds(MailboxPosition, NUMBERS, some.integers(0, 2**32 - 1))
)


class JmapTests(unittest.SynchronousTestCase):
    """Clients may send anything."""

    @check_property(100, some.binary(max_size=300) | JSON.map(lambda value: json.dumps(value).encode()))
    def test_fuzzed_jmap_request_bodies_cause_only_standard_errors_such_as_notjson(self, body: bytes) -> None:
        try:
            parse_request(body, JmapLimits())
        except RequestError as error:
            self.assertIn(error.type, ("notJSON", "notRequest", "limit"))

    @check_property(100, some.sampled_from(sorted(METHODS)), OBJECTS)
    def test_fuzzed_jmap_method_arguments_cause_no_error_except_invalidarguments(
        self, name: str, arguments: dict[str, Any]
    ) -> None:
        if METHODS[name].command is dict:
            return
        try:
            read_arguments(METHODS[name].command, {"accountId": "A1", **arguments})
        except MethodError as error:
            self.assertEqual(error.type, "invalidArguments")

    @check_property(100, JSON, JSON)
    def test_jmap_query_parser_raises_only_standard_method_errors_on_random_filters_and_sorts(
        self, filter: Any, sort: Any
    ) -> None:
        try:
            program = parse_filter(filter, read_email_condition)
            parse_sort(sort, ("receivedAt",), ("hasKeyword",))
        except MethodError as error:
            self.assertIn(error.type, ("invalidArguments", "unsupportedFilter", "unsupportedSort"))
            return
        results = 0
        for step in program:
            results += 1 - (step.count if isinstance(step, Combination) else 0)
            self.assertGreater(results, 0)
        self.assertEqual(results, 1)

    @check_property(100, OBJECTS, OBJECTS)
    def test_random_jmap_patch_either_succeeds_or_gets_an_invalidpatch_error(
        self, value: dict[str, Any], patch: dict[str, Any]
    ) -> None:
        before = json.dumps(value)
        try:
            patched = apply_patch(value, patch)
        except SetError as error:
            self.assertEqual(error.type, "invalidPatch")
        else:
            for name in value.keys() - {path.partition("/")[0] for path in patch}:
                self.assertEqual(json.dumps(patched.get(name)), json.dumps(value[name]))
        self.assertEqual(json.dumps(value), before)

    @check_property(
        100, JSON, some.lists(NAMES | some.text(max_size=5), max_size=4).map(lambda words: "/" + "/".join(words))
    )
    def test_random_jmap_result_reference_raises_no_error_except_invalidresultreference(
        self, value: Any, path: str
    ) -> None:
        try:
            evaluate_path(value, path)
        except MethodError as error:
            self.assertEqual(error.type, "invalidResultReference")

    @check_property(100, OBJECTS)
    def test_fuzzed_jmap_result_references_cause_only_standard_method_errors(self, arguments: dict[str, Any]) -> None:
        resolver = ReferenceResolver([MethodCall("name", arguments, "c")], 10_000)
        resolver.add_response(MethodCall("name", {"ids": ["M1"]}, "ids"))
        try:
            resolved = resolver.resolve(arguments)
        except MethodError as error:
            self.assertIn(error.type, ("invalidArguments", "invalidResultReference", "requestTooLarge"))
        else:
            self.assertFalse([name for name in resolved if name.startswith("#") and f"#{name}" not in arguments])

    @check_property(100, some.lists(some.tuples(some.integers(1, 2**62), POSITIONS), max_size=3), POSITIONS)
    def test_jmap_state_is_unchanged_after_encoding_and_decoding(self, ranges: Any, last: Any) -> None:
        known = [KnownRange(id, positions) for id, positions in sorted(dict(ranges).items())]
        known.append(KnownRange(ID_MAX, last))
        self.assertEqual(read_email_state(write_email_state(known)), known)
        mailboxes = {id: KnownMailbox(one, one.modseq) for id, one in last.items()}
        self.assertEqual(read_mailbox_state(write_mailbox_state(mailboxes)), mailboxes)

    @check_property(
        100, some.text(max_size=60) | some.text("sABCDEFGHIJabcdefghij0123456789_-", max_size=60).map("s".__add__)
    )
    def test_arbitrary_text_can_be_parsed_as_a_jmap_state_or_blob_id_without_an_exception(self, text: str) -> None:
        if (ranges := read_email_state(text)) is not None:
            self.assertEqual(read_email_state(write_email_state(ranges)), ranges)
        if (mailboxes := read_mailbox_state(text)) is not None:
            self.assertEqual(read_mailbox_state(write_mailbox_state(mailboxes)), mailboxes)
        self.assertIsNone(read_email_state(text, b"a key that has not signed it"))
        if read_blob_id(text) is not None:
            self.assertRegex(text, r"\A[A-Za-z0-9_-]+\Z")

    @check_property(100, JSON)
    def test_random_jmap_keywords_are_either_lowercased_or_refused_with_a_value_error(self, value: Any) -> None:
        with contextlib.suppress(ValueError):
            self.assertLessEqual(read_keywords(value), {name.lower() for name in value})

    @check_property(100, JSON, OBJECTS)
    def test_fuzzed_envelopes_of_jmap_submissions_cause_only_errors_such_as_invalidrecipients(
        self, value: Any, parameters: dict[str, Any]
    ) -> None:
        sender = {"mailFrom": {"email": "a@b", "parameters": parameters}, "rcptTo": [value]}
        for envelope in (value, sender, {**sender, "rcptTo": [{"email": str(value)}]}):
            try:
                found = read_envelope(envelope)
                found.find_delay(datetime.now(UTC), default=1.0)
                check_recipients(found.recipients, 1)
            except SetError as error:
                self.assertIn(
                    error.type, ("invalidProperties", "invalidRecipients", "noRecipients", "tooManyRecipients")
                )

    @check_property(200, some.lists(some.sampled_from(MAIL_LINES.split(b"\n")) | some.binary(max_size=10), max_size=25))
    def test_jmap_submission_always_removes_the_bcc_field_from_a_randomly_generated_header(
        self, lines: list[bytes]
    ) -> None:
        header = b"\r\n".join([b"From: a@b", *lines, b"Bcc: hidden@x", b" hidden@y", b"", b""])
        try:
            found = read_sent_header(header, "today", "1@x")
        except SetError as error:
            self.assertEqual(error.type, "invalidEmail")
        else:
            self.assertNotIn(b"hidden", found.octets)

    @check_property(200, some.lists(some.sampled_from(MAIL_LINES.split(b"\n")) | some.binary(max_size=10), max_size=25))
    def test_jmap_email_parse_turns_arbitrary_bytes_into_a_valid_email_object(self, lines: list[bytes]) -> None:
        selection = select_properties(None, None, fetches_all=True)
        shown = show_parsed(b"\r\n".join(lines), selection, "G1-2")
        json.dumps(shown, ensure_ascii=False).encode("utf-8")
        self.assertTrue(shown["textBody"] or shown["htmlBody"] or shown["attachments"])
