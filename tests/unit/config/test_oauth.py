"""Tests of the validation of the `[oauth]` section."""

from twisted.trial.unittest import SynchronousTestCase

from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid

VALID = {"issuer": '"https://login.example.org/"', "audience": '["mail"]'}
INTROSPECTION = {
    "issuer": VALID["issuer"],
    "introspection_url": '"https://login.example.org/ask"',
    "client_id": '"sora"',
}


class OAuthTests(SynchronousTestCase):
    def read(self, settings: dict[str, str]) -> list[str]:
        text = "[oauth]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items() if value)
        try:
            parse_configuration(text, None, {})
        except ConfigurationInvalid as error:
            return error.complaints
        return []

    def test_valid_oauth_settings_are_accepted_without_complaints(self) -> None:
        for settings in (VALID, INTROSPECTION, {}, {**VALID, "issuer": '"http://127.0.0.1:8080/realm"'}):
            self.assertEqual(self.read(settings), [])

    def test_config_refuses_unsafe_oauth_settings_such_as_an_issuer_without_https(self) -> None:
        for settings, name in (
            ({**VALID, "issuer": '"http://login.example.org/"'}, "issuer"),
            ({**VALID, "issuer": '"login.example.org"'}, "issuer"),
            ({**VALID, "jwks_url": '"http://login.example.org/keys"'}, "jwks_url"),
            ({**VALID, "jwks_url": '"https://name:secret@login.example.org/keys"'}, "jwks_url"),
            ({**VALID, "audience": ""}, "audience"),
            ({**VALID, "algorithms": "[]"}, "algorithms"),
            ({**VALID, "algorithms": '["HS256"]'}, "algorithms"),
            ({**VALID, "algorithms": '["none"]'}, "algorithms"),
            ({**INTROSPECTION, "client_id": ""}, "client_id"),
        ):
            (complaint,) = self.read(settings)
            self.assertIn(f"oauth.{name}", complaint)
