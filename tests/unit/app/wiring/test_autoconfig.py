"""The link to the webmail on the page with the settings."""

from twisted.trial import unittest

from sora.app.wiring.autoconfig import make_offer
from sora.config.load import parse_configuration
from sora.protocols.autoconfig.page import make_page

SERVER = """
[process]
hostname = "mail.example.org"
[servers.web]
type = "http_user_api"
addr = ":8444"
tls = true
"""
PUBLIC = 'allowed_hosts = ["0.0.0.0/0"]\n'


class WebmailLinkTests(unittest.SynchronousTestCase):
    def test_page_links_only_a_webmail_that_others_can_reach(self) -> None:
        for more, expected in ((f"{PUBLIC}webmail = true", True), ("webmail = true", False), (PUBLIC, False)):
            page = make_page(make_offer(parse_configuration(SERVER + more)))
            self.assertEqual(b'href="https://mail.example.org:8444/"' in page, expected, more)
