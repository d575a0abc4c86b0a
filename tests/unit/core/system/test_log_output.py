"""Where a log can go."""

from twisted.trial import unittest

from sora.core.system.log_output import LogDestination, LogOutput, parse_log_output


class LogOutputTests(unittest.SynchronousTestCase):
    def test_log_output_setting_accepts_every_kind_of_destination(self) -> None:
        for text, place in (
            ("stderr", LogOutput(LogDestination.STDERR)),
            ("syslog", LogOutput(LogDestination.SYSLOG)),
            ("journald", LogOutput(LogDestination.JOURNALD)),
            ("/var/log/sora.log", LogOutput(LogDestination.FILE, "/var/log/sora.log")),
            ("syslog+unix:/run/log", LogOutput(LogDestination.UNIX, "/run/log")),
            ("syslog+udp://log.example.org", LogOutput(LogDestination.UDP, host="log.example.org", port=514)),
            ("syslog+tcp://[2001:db8::1]:6514", LogOutput(LogDestination.TCP, host="2001:db8::1", port=6514)),
        ):
            self.assertEqual(parse_log_output(text), place)

    def test_malformed_syslog_url_is_refused(self) -> None:
        for text in ("syslog+udp://", "syslog+udp://h:99999", "syslog+tls://h", "syslog+unix:log", "syslog+tcp://a b"):
            self.assertRaises(ValueError, parse_log_output, text)
