"""Where a command takes a new password from, and what is stored of it."""

import io
import os
import sys

from twisted.trial import unittest

from sora.admin.password_input import hash_or_generate
from sora.config.auth import AuthSection
from sora.protocols.sasl.passwords import hash_password, verify_password

SECTION = AuthSection(bcrypt_cost=4)


class HashOrGenerateTests(unittest.SynchronousTestCase):
    """A password is generated unless the operator gives one."""

    def test_password_given_to_the_cli_is_stored_as_a_hash(self) -> None:
        self.patch(os, "environ", {**os.environ, "SORA_TEST_PASSWORD": "open sesame"})
        for given in ({"password": "open sesame"}, {"password_from": "env:SORA_TEST_PASSWORD"}):
            with self.subTest(given=given):
                stored, made_up = hash_or_generate(SECTION, **given)
                self.assertTrue(verify_password(b"open sesame", stored.hash))
                self.assertIsNone(made_up)

    def test_short_password_is_accepted_with_a_warning(self) -> None:
        said = io.StringIO()
        self.patch(sys, "stderr", said)
        for password, warned in (("seven 7", True), ("eight  8", False)):
            stored, _ = hash_or_generate(SECTION, password=password)
            self.assertTrue(verify_password(password.encode(), stored.hash))
            self.assertEqual("fewer than 8 characters" in said.getvalue(), warned)
            said.truncate(0)

    def test_cli_refuses_a_password_shorter_than_the_configured_minimum(self) -> None:
        self.patch(sys, "stderr", io.StringIO())
        section = AuthSection(bcrypt_cost=4, password_min_length=12)
        self.assertRaises(SystemExit, hash_or_generate, section, password="eleven char")
        stored, _ = hash_or_generate(section, password="twelve chars")
        self.assertTrue(verify_password(b"twelve chars", stored.hash))

    def test_password_hash_given_to_the_cli_is_stored_unchanged(self) -> None:
        hash = hash_password("open sesame", cost=4)
        stored, made_up = hash_or_generate(SECTION, password_hash=hash)
        self.assertEqual((stored.hash, made_up), (hash, None))

    def test_cli_generates_a_password_together_with_a_matching_hash(self) -> None:
        stored, made_up = hash_or_generate(SECTION)
        assert made_up is not None
        self.assertTrue(verify_password(made_up.encode(), stored.hash))
