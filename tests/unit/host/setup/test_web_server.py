"""The advice for a web server in front of the webmail."""

from twisted.trial import unittest

from sora.config.load import parse_configuration
from sora.host.setup import host, web_server

BEHIND_WEB_SERVER = """
[process]
hostname = "mail.example.org"
[servers.webmail]
type = "http_user_api"
addr = "127.0.0.1:8080"
webmail = true
trusted_networks = ["127.0.0.1"]
"""
TOPICS = ["If nginx has", "If caddy has", "For another web server"]


class AdviceTests(unittest.SynchronousTestCase):
    def list_topics(self, *installed: str) -> list[str]:
        self.patch(host, "has_program", installed.__contains__)
        self.patch(web_server, "format_config_option", lambda _: "")
        advice = "".join(web_server.format_advice(parse_configuration(BEHIND_WEB_SERVER), None))
        return [topic for topic in TOPICS if topic in advice]

    def test_advice_is_only_for_the_installed_web_server(self) -> None:
        self.assertEqual(self.list_topics("nginx"), ["If nginx has"])

    def test_advice_names_both_web_servers_and_the_manual_if_neither_is_installed(self) -> None:
        self.assertEqual(self.list_topics(), TOPICS)
