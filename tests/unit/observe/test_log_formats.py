"""How events are written: one record each, whatever users put into them."""

import json
import re
from typing import Any

from twisted.trial import unittest

from sora.observe import log_formats
from sora.observe.log_formats import LogRecord, SyslogFormat

TIME = 1_700_000_000.125
HOSTILE = "a\nb\r\nc\x1b[31m\u2028d\x00\udc80<13>1 2026"


def record(message: str = "hello", level: str = "warn", **more: Any) -> LogRecord:
    """Return an event."""
    return LogRecord(time=TIME, level=level, message=message, **more)


class TextTests(unittest.SynchronousTestCase):
    def test_text_log_line_starts_with_the_utc_time_and_ends_with_the_context_fields(self) -> None:
        self.assertEqual(
            log_formats.format_text(record(context={"peer": "192.0.2.1"})),
            b"2023-11-14T22:13:20.125+00:00 warn  hello peer=192.0.2.1\n",
        )

    def test_text_log_line_ends_with_the_name_of_its_event(self) -> None:
        named = record(event="not-forwarded", context={"peer": "192.0.2.1"})
        self.assertTrue(log_formats.format_text(named).endswith(b" hello peer=192.0.2.1 event=not-forwarded\n"))
        self.assertTrue(log_formats.SyslogFormat(2, "mx").format_local(named).endswith(b" event=not-forwarded"))
        self.assertTrue(log_formats.SyslogFormat(2, "mx", json_lines=True).format_local(named).endswith(b"}"))

    def test_documented_pattern_for_fail2ban_finds_the_peer_of_a_refused_sign_in(self) -> None:
        # Operators have copied this from the manual.
        pattern = r"^ *info +sign-in refused: .* name .*, peer <ADDR>, \S+ \S+( |$)"
        message = "sign-in refused: wrong password; name ann@example.org, peer 192.0.2.7, imap PLAIN"
        for context in ({}, {"protocol": "imap", "session": "s1"}):
            line = log_formats.format_text(record(message, "info", event="sign-in-refused", context=context)).decode()
            # fail2ban removes the time before it applies the pattern.
            found = re.search(pattern.replace("<ADDR>", "([0-9.]+)"), line[line.index(" ") :])
            self.assertEqual(found and found[1], "192.0.2.7")

    def test_control_characters_in_logged_values_are_escaped(self) -> None:
        line = log_formats.format_text(record(HOSTILE, context={"account": HOSTILE})).decode()
        self.assertEqual(line.count("\n"), 1)
        self.assertTrue(line[:-1].isprintable())

    def test_non_ascii_text_stays_readable_in_the_log(self) -> None:
        self.assertIn("Grüße an 山田\\n\n", log_formats.format_text(record("Grüße an 山田\n")).decode())

    def test_traceback_lines_in_the_log_are_indented(self) -> None:
        first, *others = (
            log_formats.format_text(record(trace=f"File x\nValueError: {HOSTILE}")).decode()[:-1].split("\n")
        )
        self.assertTrue(first.endswith("hello"))
        self.assertTrue(all(one.startswith("  ") and one.isprintable() for one in others), others)


class JsonTests(unittest.SynchronousTestCase):
    def test_json_log_event_is_one_object_on_one_line(self) -> None:
        written = log_formats.format_json(
            record(HOSTILE, event="x", source="sora.test", values={"error": ValueError("why")})
        )
        self.assertEqual(written.count(b"\n"), 1)
        fields = json.loads(written)
        self.assertEqual(fields.pop("message"), HOSTILE)
        self.assertEqual(
            fields,
            {
                "time": "2023-11-14T22:13:20.125+00:00",
                "level": "warn",
                "source": "sora.test",
                "event": "x",
                "values": {"error": "why"},
            },
        )


class SyslogTests(unittest.SynchronousTestCase):
    def test_rfc_5424_syslog_record_is_one_line_and_contains_the_event_name(self) -> None:
        written = (
            SyslogFormat(3, "mx.example.org").format_rfc5424(record(HOSTILE, event="signed-in", trace="a\nb")).decode()
        )
        self.assertRegex(
            written,
            r"\A<28>1 2023-11-14T22:13:20\.125\+00:00 mx\.example\.org sora \d+ signed-in - "
            r"a\\nb\\r\\nc.* traceback=a\\nb\Z",
        )
        self.assertTrue(written.isprintable())

    def test_log_levels_map_to_syslog_severities(self) -> None:
        for level, severity in (("debug", 7), ("info", 6), ("warn", 4), ("error", 3), ("critical", 2)):
            written = SyslogFormat(2, "").format_rfc5424(record(level=level))
            self.assertTrue(written.startswith(b"<%d>1 " % (16 + severity)), written)
            self.assertIn(b"+00:00 - sora ", written)

    def test_local_syslog_record_has_the_traditional_format(self) -> None:
        self.assertRegex(
            SyslogFormat(3, "mx").format_local(record()), rb"\A<28>Nov 1[45] \d\d:\d\d:\d\d sora\[\d+\]: hello\Z"
        )

    def test_syslog_message_is_json_when_configured(self) -> None:
        written = SyslogFormat(3, "mx", json_lines=True).format_rfc5424(record())
        self.assertEqual(json.loads(written[written.index(b"{") :])["message"], "hello")

    def test_long_syslog_record_is_cut_at_a_character_boundary(self) -> None:
        written = SyslogFormat(3, "mx").format_rfc5424(record("ü" * log_formats.SYSLOG_OCTETS_MAX))
        self.assertIn(log_formats.SYSLOG_OCTETS_MAX - len(written), (0, 1))
        self.assertTrue(written.decode().endswith("ü"))


class JournalTests(unittest.SynchronousTestCase):
    def test_journald_value_with_line_breaks_is_length_prefixed(self) -> None:
        written = log_formats.format_journald(record("a\nPRIORITY=0", event="x", context={"account": "anna"}))
        self.assertTrue(written.startswith(b"MESSAGE\n" + (12).to_bytes(8, "little") + b"a\nPRIORITY=0\nPRIORITY=4\n"))
        self.assertIn(b"\nSORA_EVENT=x\n", written)
        self.assertIn(b"\nSORA_ACCOUNT=anna\n", written)
