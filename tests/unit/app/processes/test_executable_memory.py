"""Tests of the startup warning about TLS clients on hosts that forbid writable and executable memory."""

from twisted.logger import globalLogPublisher
from twisted.trial import unittest

from sora.app.processes import executable_memory
from sora.config.load import parse_configuration
from sora.config.model import Configuration

S3 = '[s3]\nendpoint = "{}"\nbucket = "mail"\naccess_key = "a"\nsecret_key = "b"\n'
RELAY = '[relay]\ntype = "smtp"\nsmtp_host = "smtp.example.org:587"\n'
ISSUER = '[oauth]\nissuer = "https://login.example.org"\naudience = ["mail"]\n'
NO_WEB_PUSH = "[web_push]\nenabled = false\n"


class ExecutableMemoryTests(unittest.SynchronousTestCase):
    def list_settings(self, text: str) -> list[str]:
        return list(executable_memory.list_tls_settings(parse_configuration(text)))

    def collect_warnings(self, configuration: Configuration) -> list[str]:
        events: list[dict[str, object]] = []
        globalLogPublisher.addObserver(events.append)
        try:
            executable_memory.warn_of_failing_connections(configuration)
        finally:
            globalLogPublisher.removeObserver(events.append)
        return [str(event["names"]) for event in events]

    def test_server_needs_executable_memory_only_if_outgoing_tls_is_configured(self) -> None:
        self.assertEqual(self.list_settings(""), ["web_push"])
        self.assertEqual(self.list_settings(NO_WEB_PUSH), [])
        self.assertEqual(
            self.list_settings(S3.format("http://127.0.0.1:9000") + "disable_tls = true\n" + NO_WEB_PUSH), []
        )
        self.assertEqual(self.list_settings(S3.format("s3.example.org") + NO_WEB_PUSH), ["s3.endpoint"])
        self.assertEqual(self.list_settings(RELAY + ISSUER + NO_WEB_PUSH), ["oauth.issuer", "relay.smtp_tls"])

    def test_startup_warns_about_tls_to_the_relay_if_executable_memory_is_forbidden(self) -> None:
        for forbidden in (False, True):
            self.patch(executable_memory, "is_forbidden", lambda forbidden=forbidden: forbidden)
            self.assertEqual(
                self.collect_warnings(parse_configuration(RELAY + NO_WEB_PUSH)), ["relay.smtp_tls"] if forbidden else []
            )
            self.assertEqual(self.collect_warnings(parse_configuration(NO_WEB_PUSH)), [])
