"""Tests of the stored list of UIDs that wait for a retry."""

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.pull.pull_progress import format_uids, parse_uids


class RangeTests(SynchronousTestCase):
    """UID lists written as ranges."""

    def test_import_from_an_imap_server_saves_uids_as_ranges_in_their_original_order(self) -> None:
        uids = [7, *range(20, 40), 1, 2, 9]
        self.assertEqual(format_uids(uids), "7,20:39,1:2,9")
        self.assertEqual(parse_uids(format_uids(uids)), uids)
        self.assertEqual((format_uids([]), parse_uids("")), ("", []))
