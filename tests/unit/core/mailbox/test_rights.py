"""Tests of parsing, formatting and combining ACL rights (RFC 4314)."""

from twisted.trial import unittest

from sora.core.mailbox import rights
from sora.core.mailbox.flags import DELETED, SEEN, SYSTEM_MASK
from sora.core.mailbox.rights import RightsGrant, parse_rights


class RightsTests(unittest.SynchronousTestCase):
    """core/mailbox/rights.py"""

    def test_acl_rights_are_formatted_in_canonical_order(self) -> None:
        self.assertEqual(rights.format_rights(parse_rights("aetxkpiwsrl")), "lrswipkxtea")

    def test_obsolete_acl_rights_c_and_d_map_to_their_rfc_4314_equivalents(self) -> None:
        self.assertEqual(parse_rights("lc"), parse_rights("lkx"))
        self.assertEqual(parse_rights("d"), parse_rights("te"))
        for given, shown in (("lr", "lr"), ("lk", "lkc"), ("t", "td"), ("xe", "xecd"), ("", "")):
            self.assertEqual(rights.format_client_rights(parse_rights(given)), shown)

    def test_unknown_acl_right_is_refused(self) -> None:
        for letters in ("L", "lq", "l ", "0", "-l"):
            self.assertRaises(ValueError, parse_rights, letters)

    def test_negative_acl_rights_override_granted_rights_regardless_of_the_order_of_entries(self) -> None:
        given, more, taken = (
            RightsGrant(parse_rights("lrs")),
            RightsGrant(parse_rights("wi")),
            RightsGrant(parse_rights("rw"), negative=True),
        )
        for order in ((given, more, taken), (taken, more, given)):
            self.assertEqual(rights.combine_grants(order), parse_rights("lsi"))
        self.assertEqual(rights.combine_grants(()), frozenset())

    def test_acl_rights_determine_which_flags_a_user_may_set(self) -> None:
        self.assertEqual(rights.get_settable_flags(parse_rights("s")), SEEN)
        self.assertEqual(rights.get_settable_flags(parse_rights("t")), DELETED)
        self.assertEqual(rights.get_settable_flags(parse_rights("w")), SYSTEM_MASK & ~(SEEN | DELETED))
        self.assertEqual(rights.get_settable_flags(rights.ALL_RIGHTS), SYSTEM_MASK)
        self.assertEqual(rights.get_settable_flags(parse_rights("lrie")), 0)
