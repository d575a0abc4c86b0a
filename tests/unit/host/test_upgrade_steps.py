"""Tests of the steps that `config check` names before an upgrade."""

from typing import Any

from twisted.trial import unittest

from sora.config.load import parse_configuration
from sora.host.setup import host
from sora.host.upgrade_steps import SCHEMA_OF_1_0, SCHEMA_OF_1_1, SCHEMA_OF_1_2, SCHEMA_OF_1_7, list_upgrade_steps
from sora.storage.postgres.schema.former_release import FormerDatabase
from sora.storage.postgres.schema.migrate import find_newest_version

OAUTH = """
[oauth]
issuer = "https://login.example.org"
client_id = "sora"
client_secret = "secret"
introspection_url = "https://login.example.org/{}"
"""
KEYCLOAK = OAUTH.format("realms/mail/protocol/openid-connect/token/introspect")
API = '[servers.http_api]\naddr = "{}:8080"\ntls = true\napi_key = "change-me"\nallowed_hosts = ["10.0.0.1"]\n'


class UpgradeStepTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(host, "has_program", lambda name: False)

    def list_steps(self, text: str, schema: int, **facts: Any) -> str:
        remarks = list_upgrade_steps(parse_configuration(text), FormerDatabase(schema, **facts))
        return "\n".join(f"{remark.weight.value}: {remark.text}" for remark in remarks)

    def test_only_an_upgrade_that_would_lock_clients_out_fails(self) -> None:
        for text, failing in (
            (KEYCLOAK, [SCHEMA_OF_1_0]),
            (KEYCLOAK + 'audience = ["mail"]', []),
            (OAUTH.format("application/o/introspect/"), []),
            (OAUTH.format("api/oidc/introspection"), [SCHEMA_OF_1_0, SCHEMA_OF_1_1]),
            (API.format(""), [SCHEMA_OF_1_0]),
            (API.format("127.0.0.1"), []),
        ):
            schemas = (SCHEMA_OF_1_0, SCHEMA_OF_1_1, SCHEMA_OF_1_2)
            self.assertEqual([one for one in schemas if "error:" in self.list_steps(text, one)], failing, text)

    def test_database_of_a_newer_version_is_an_error(self) -> None:
        self.assertEqual(self.list_steps("", find_newest_version()), "")
        self.assertRegex(self.list_steps("", find_newest_version() + 1), "^error: .*install the newer version$")

    def test_stored_hash_that_libcrypt_refuses_stops_the_upgrade_and_is_a_warning_afterwards(self) -> None:
        hashes = [("ann@a.example", "$1$a!b$" + "x" * 22), ("ben@a.example", "$1$a+b$" + "x" * 22)]
        for schema, weight in ((SCHEMA_OF_1_7, "error"), (SCHEMA_OF_1_7 + 1, "warning")):
            [line] = self.list_steps("", schema, unusual_hashes=hashes).splitlines()
            self.assertRegex(line, rf"\A{weight}: ann@a.example cannot sign in [^$]* its salt: set a new password")

    def test_advice_for_keycloak_warns_of_the_audience_that_all_applications_share(self) -> None:
        self.assertIn("never list 'account'", self.list_steps(KEYCLOAK, SCHEMA_OF_1_0))
        self.assertIn("client IDs", self.list_steps(OAUTH.format("api/oidc/introspection"), SCHEMA_OF_1_0))

    def test_step_is_named_only_where_it_applies(self) -> None:
        for facts, words in (
            ({"crossing_lists": ["all@example.org"]}, "all@example.org"),
            ({"has_customers": True}, "last account"),
            ({"has_suspended_customers": True}, "suspensions"),
            ({"has_unpacked_texts": True}, "packs"),
            ({"has_large_buffers": True}, "shared_buffers"),
        ):
            self.assertIn(words, self.list_steps("", SCHEMA_OF_1_0, **facts))
            self.assertNotIn(words, self.list_steps("", SCHEMA_OF_1_0))
            self.assertEqual(self.list_steps("", SCHEMA_OF_1_1, **facts), "")
