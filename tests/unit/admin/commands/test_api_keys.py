"""Tests of `sora-admin api-keys`."""

import json

from sora.auth.api_key import hash_key
from sora.storage.interfaces.api_keys import ApiKeyAccess
from tests.unit.admin.cli_case import CliTestCase


class ApiKeysTests(CliTestCase):
    """Keys are made, listed and revoked."""

    def test_api_key_is_generated_and_printed_only_once(self) -> None:
        key = self.run_ok(
            "api-keys", "create", "Panel", "--read-only", "--domain", "Example.org", "--expires", "1d"
        ).strip()
        self.assertRegex(key, r"\Asora_[A-Za-z0-9_-]{43}\Z")
        found = self.successResultOf(self.storage.store.api_keys.find(hash_key(key)))
        assert found is not None
        self.assertEqual((found.name, found.access, found.domain), ("panel", ApiKeyAccess.READ, "example.org"))
        listed = self.run_ok("api-keys", "list")
        self.assertRegex(listed, r"panel +used never +read example.org, until 20")
        self.assertNotIn(key, listed + self.run_ok("api-keys", "list", "--json"))
        self.assertEqual(self.run_ok("api-keys", "revoke", "panel"), "revoked panel\n")
        self.assertIsNone(self.successResultOf(self.storage.store.api_keys.find(hash_key(key))))

    def test_cli_refuses_bad_names_for_api_keys(self) -> None:
        self.assertIn("key", json.loads(self.run_ok("api-keys", "create", "panel", "--json")))
        for code, words in (
            (1, ("create", "panel")),
            (1, ("revoke", "x")),
            (2, ("create", "a b")),
            (2, ("create", "")),
        ):
            self.assertEqual(self.admin("api-keys", *words).exit_code, code, words)
