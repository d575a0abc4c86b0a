"""Tests of which clients a capability filter matches, and of logging ID fields."""

from twisted.trial import unittest

from sora.config.guards import ClientFilterSection
from sora.servers.imap.services import CapabilityFilter, ImapClientInfo, describe_client, normalize_capabilities

OUTLOOK = ImapClientInfo("Microsoft Outlook", "16.0.1", "t13d1516h2_8daaf6152771_e5627efa2ab1")


class FilterTests(unittest.SynchronousTestCase):
    def fits(self, **patterns: str) -> bool:
        """Return whether a filter matches Outlook."""
        return CapabilityFilter.compile(ClientFilterSection(disable_caps=("IDLE",), **patterns)).matches(OUTLOOK)

    def test_imap_capabilities_are_hidden_only_if_the_client_matches_all_patterns_of_a_rule(self) -> None:
        self.assertTrue(self.fits(client_name="Outlook"))
        self.assertTrue(self.fits(client_name="Outlook$", client_version="^16", ja4_fingerprint="^t13d"))
        self.assertFalse(self.fits(client_name="^Outlook"))
        self.assertFalse(self.fits(client_name="Outlook", client_version="^15"))
        self.assertFalse(self.fits(client_name="Outlook", ja4_fingerprint="^t12"))

    def test_rule_for_hiding_imap_capabilities_needs_at_least_one_pattern_to_match_a_client(self) -> None:
        self.assertFalse(self.fits())

    def test_configured_imap_capability_names_are_converted_to_upper_case(self) -> None:
        self.assertEqual(normalize_capabilities(["Idle ", "COMPRESS=deflate"]), {b"IDLE", b"COMPRESS=DEFLATE"})

    def test_imap_id_fields_are_sanitized_before_they_are_logged(self) -> None:
        fields = (("Name", "x\r\ny" * 100), ("support-url", "http://example.org"), ("VERSION", None), ("os", "iOS"))
        text = describe_client(fields)
        self.assertTrue(text.startswith("name 'x\\r\\nyx"))
        self.assertTrue(text.endswith(", os 'iOS'"))
        self.assertLess(len(text), 150)
        self.assertEqual(describe_client((("odd", "1"),)), "nothing")
