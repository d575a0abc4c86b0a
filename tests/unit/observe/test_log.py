"""What is logged: levels, context, and that it goes where the configuration says."""

import io
import json
import sys
from pathlib import Path
from typing import Any

from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure
from twisted.trial import unittest

from sora.observe import log

TIME = 1_700_000_000.125


def event(text: str, level: Any = LogLevel.info, **values: Any) -> dict[str, Any]:
    return {"log_format": text, "log_level": level, "log_time": TIME, "log_namespace": "sora.test", **values}


class LogTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        for name in ("level", "formatter", "writer", "destination", "shows_debug", "slot", "has_threads"):
            self.patch(log.log_settings, name, getattr(log.log_settings, name))
        log.log_settings.has_threads, log.log_settings.writer, log.log_settings.destination = False, None, ()
        self.stream = io.StringIO()
        self.observe = log.observer(self.stream)
        log.configure_log(level="info", json_lines=False)

    def line(self, *arguments: Any, **values: Any) -> str:
        """Return what an event writes."""
        before = len(self.stream.getvalue())
        self.observe(event(*arguments, **values))
        return self.stream.getvalue()[before:]

    def fields(self, *arguments: Any, **values: Any) -> dict[str, Any]:
        """Return the fields of an event shown as JSON."""
        fields: dict[str, Any] = json.loads(self.line(*arguments, **values))
        return fields


class LevelTests(LogTests):
    def test_log_lines_below_the_configured_level_are_not_shown(self) -> None:
        levels = [LogLevel.debug, LogLevel.info, LogLevel.warn, LogLevel.error, LogLevel.critical]
        for number, name in enumerate(("debug", "info", "warn", "error")):
            log.configure_log(level=name, json_lines=False)
            self.assertEqual([level for level in levels if self.line("x", level)], levels[number:])

    def test_log_suppresses_the_routine_start_and_stop_messages_of_twisted(self) -> None:
        for text in (
            "Factory starting on t",
            "Starting protocol <twisted.names.dns.DNSDatagramProtocol object at 0x7f8e>",
            "(UDP Port 28512 Closed)",
            "/etc/resolv.conf changed, reparsing",
        ):
            self.assertEqual(self.line("{log_text}", log_text=text, log_namespace="log_legacy"), "")
        self.assertIn("Unexpected", self.line("{log_text}", log_text="Unexpected answer", log_namespace="log_legacy"))

    def test_debug_logging_is_enabled_only_if_the_log_level_is_debug(self) -> None:
        for name, wanted in (("debug", True), ("info", False), ("error", False)):
            log.configure_log(level=name, json_lines=False)
            self.assertEqual(log.log_settings.shows_debug, wanted)

    def test_unknown_log_level_is_refused(self) -> None:
        self.assertRaises(KeyError, log.configure_log, level="loud", json_lines=False)

    def test_log_level_of_an_event_defaults_to_info(self) -> None:
        self.observe({"log_format": "plain"})
        self.assertEqual(self.stream.getvalue(), "1970-01-01T00:00:00.000+00:00 info  plain\n")

    def test_warnings_are_kept_in_memory_even_if_the_log_level_is_error(self) -> None:
        log.configure_log(level="error", json_lines=False)
        log.recent_trouble.clear()
        for level in (LogLevel.info, LogLevel.warn, LogLevel.error):
            self.line("it {what}", level, what=level.name)
        self.assertEqual([one.message for one in log.recent_trouble], ["it warn", "it error"])


class EventTests(LogTests):
    def test_json_log_event_contains_its_name_and_values(self) -> None:
        log.configure_log(level="info", json_lines=True)
        fields = self.fields("listening on {address}", event="listening", address="127.0.0.1:143", system="x")
        self.assertEqual((fields["event"], fields["values"]), ("listening", {"address": "127.0.0.1:143"}))

    def test_logged_exception_is_shown_with_its_traceback(self) -> None:
        line = self.line("it broke", LogLevel.critical, log_failure=Failure(ValueError("why")))
        self.assertIn("it broke\n", line)
        self.assertIn("ValueError: why", line)

    def test_logging_survives_a_value_whose_repr_raises(self) -> None:
        class Broken:
            def __str__(self) -> str:
                raise RuntimeError("no")

            __repr__ = __str__

        self.assertIn("info", self.line("a {value}", value=Broken()))
        self.assertIn("info", self.line("listening on {address}", event="listening", address=Broken()))


class ContextTests(LogTests):
    def setUp(self) -> None:
        super().setUp()
        for variable, value in ((log.session, "s7"), (log.account, "anna@example.org\nx"), (log.protocol, "imap")):
            token = variable.set(value)
            self.addCleanup(variable.reset, token)

    def test_plain_text_log_line_ends_with_context_fields_such_as_the_session_id(self) -> None:
        self.assertTrue(self.line("x").endswith(" x protocol=imap session=s7 account=anna@example.org\\nx\n"))

    def test_json_log_line_includes_context_fields_such_as_the_session_id(self) -> None:
        log.configure_log(level="info", json_lines=True)
        fields = self.fields("x")
        self.assertEqual(
            [fields[name] for name in ("protocol", "session", "account")], ["imap", "s7", "anna@example.org\nx"]
        )

    def test_log_line_omits_empty_context_fields(self) -> None:
        token = log.account.set("")
        self.addCleanup(log.account.reset, token)
        self.assertTrue(self.line("x").endswith(" x protocol=imap session=s7\n"))

    def test_each_log_line_includes_the_number_of_its_worker(self) -> None:
        log.log_settings.slot = "1"
        self.assertIn(" x slot=1 ", self.line("x"))
        log.configure_log(level="info", json_lines=True)
        self.assertEqual(self.fields("x")["slot"], "1")


class OutputTests(LogTests):
    def set_output(self, output: str) -> None:
        log.configure_log(level="info", json_lines=False, output=output)

    def test_log_lines_are_appended_to_the_configured_file(self) -> None:
        file = Path(self.mktemp())
        file.write_text("before\n")
        self.set_output(str(file))
        self.assertEqual(self.line("hello"), "")
        self.set_output("stderr")
        self.assertRegex(self.line("here again"), r"^\S+ info  here again\n$")
        before, line = file.read_text().splitlines()
        self.assertEqual((before, line[-5:]), ("before", "hello"))

    def test_reopening_the_log_creates_a_new_file_after_rotation(self) -> None:
        file = Path(self.mktemp())
        self.set_output(str(file))
        self.line("one")
        file.rename(file.with_suffix(".1"))
        log.reopen_file()
        self.line("two")
        self.set_output("stderr")
        self.assertIn("one", file.with_suffix(".1").read_text())
        self.assertIn("two", file.read_text())

    def test_switching_to_an_unwritable_log_file_fails_and_keeps_the_old_output(self) -> None:
        self.assertRaises(OSError, self.set_output, str(Path(self.mktemp()) / "log"))
        self.assertIn("hello", self.line("hello"))

    def test_log_can_be_written_to_stdout(self) -> None:
        stream = io.StringIO()
        self.patch(sys, "__stdout__", stream)
        self.set_output("stdout")
        self.assertEqual(self.line("hello"), "")
        self.assertRegex(stream.getvalue(), r"^\S+ info  hello\n$")

    def test_warning_without_stderr_is_still_kept_in_memory(self) -> None:
        self.patch(sys, "stderr", None)
        Logger(observer=log.observer()).warn("nobody reads this")
        self.assertEqual(log.recent_trouble.pop().message, "nobody reads this")
