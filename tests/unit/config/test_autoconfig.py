"""Tests of the services that autoconfig offers, and of the validation of its settings."""

from twisted.trial.unittest import SynchronousTestCase

from sora.app.wiring.autoconfig import find_autoconfig_host, make_offer
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid

SERVER = '[servers.autoconfig]\naddr = "127.0.0.1:8080"\n'
SENDING = '[autoconfig]\nservices = ["submissions://smtp.example.org"]\n'
IMAPS = '[servers.imaps]\ntype = "imap"\naddr = ":993"\ntls = true\n'


class AutoconfigTests(SynchronousTestCase):
    def list_services(self, text: str) -> list[str]:
        return [str(service) for service in make_offer(parse_configuration(text, None, {})).services]

    def read_complaint(self, text: str) -> str:
        error = self.assertRaises(ConfigurationInvalid, parse_configuration, text, None, {})
        (complaint,) = error.complaints
        return str(complaint)

    def test_autoconfig_omits_listeners_that_are_on_localhost_or_lack_tls(self) -> None:
        text = f"""
            [process]
            hostname = "mail.example.org"
            {SENDING}
            [servers.starttls]
            type = "imap"
            addr = ":143"
            tls_use_starttls = true
            hostname = "imap.example.org"
            {IMAPS}
            [servers.behind-a-proxy]
            type = "imap"
            addr = "127.0.0.1:1143"
            tls = true
            [servers.clear]
            type = "imap"
            addr = ":1144"
            [servers.pop3s]
            type = "pop3"
            addr = "192.0.2.1:1995"
            tls = true
            [servers.socket]
            type = "pop3"
            addr = "unix:/run/pop3"
            tls = true
            [servers.later]
            type = "pop3"
            start = false
            [servers.managesieve]
            addr = ":4190"
            tls_use_starttls = true
            {SERVER}
        """
        running = ["imaps://mail.example.org", "imap://imap.example.org", "pop3s://mail.example.org:1995"]
        self.assertEqual(
            self.list_services(text), ["submissions://smtp.example.org", *running, "sieve://mail.example.org"]
        )
        self.assertEqual(find_autoconfig_host(parse_configuration(text)), "mail.example.org")
        named = text.replace('["sub', '["imap://out.example.org:1443", "sub')
        self.assertEqual(
            self.list_services(named)[:3], ["imap://out.example.org:1443", "submissions://smtp.example.org", running[2]]
        )

    def test_autoconfig_refuses_a_malformed_service_url(self) -> None:
        for service in ("imaps://MÜNCHEN.example", "pop3://a.example:1110", "sieve://a.example/"):
            self.list_services(f'[autoconfig]\nservices = ["{service}"]')
        self.assertEqual(
            self.list_services('[autoconfig]\nservices = ["imaps://MÜNCHEN.example:993"]')[0],
            "imaps://xn--mnchen-3ya.example",
        )
        for service in (
            "imap.example.org",
            "imaps:imap.example.org",
            "imaps://",
            "imaps://a b",
            "imaps://a.example:0",
            "imaps://a.example:65536",
            "imaps://ann@a.example",
            "https://a.example",
            "imaps://a_.-.example",
        ):
            self.assertIn(
                "autoconfig.services", self.read_complaint(f'[autoconfig]\nservices = ["{service}"]'), service
            )

    def test_autoconfig_settings_are_refused_if_they_lack_a_server_for_sending_or_reading_mail(self) -> None:
        parse_configuration(SENDING + IMAPS + SERVER)
        self.assertIn("needs a service for sending mail", self.read_complaint(IMAPS + SERVER))
        self.assertIn("needs a service for reading mail", self.read_complaint(SENDING + SERVER))

    def test_invalid_autoconfig_settings_are_reported_by_name(self) -> None:
        issuer = '\n[oauth]\nissuer = "https://login.example.org/"\naudience = ["mail"]'
        urls = '\noauth_auth_url = "https://a.example/"\noauth_token_url = "https://a.example/"'
        client = '[autoconfig]\noauth_client_id = "mail"'
        oauth = make_offer(parse_configuration(client + urls + issuer + '\nscope = "imap email"', None, {})).oauth
        assert oauth is not None
        self.assertEqual(
            (oauth.issuer, oauth.scope),
            ("https://login.example.org/", "openid email offline_access imap"),
        )
        for text, name in (
            (client + urls, "oauth_client_id"),
            (client + issuer, "oauth_client_id"),
            (f'[autoconfig]\ndisplay_name = "{"a" * 61}"', "display_name"),
            ('[autoconfig]\ndisplay_name = "a\\u0007"', "display_name"),
            ('[autoconfig]\ndocumentation = "javascript:alert(1)"', "documentation"),
            ('[autoconfig]\ndocumentation = "http://a.example/"', "documentation"),
        ):
            self.assertIn(f"autoconfig.{name}", self.read_complaint(text), text)

    def test_autoconfig_display_name_may_contain_unicode_spaces_and_joined_emoji(self) -> None:
        name = "Mail\u00a0Team \U0001f469\u200d\U0001f4bb"
        offer = make_offer(parse_configuration(f'[autoconfig]\ndisplay_name = "{name}"'))
        self.assertEqual(offer.display_name, name)
        self.assertIn("the character U+000A", self.read_complaint('[autoconfig]\ndisplay_name = "a\\nb"'))
