"""The write-ahead log of the embedded PostgreSQL fits its disk."""

from twisted.trial import unittest

from sora.embedded.postgres import choose_wal_settings


class WalSizeTests(unittest.SynchronousTestCase):
    def test_log_takes_a_hundredth_of_the_disk_within_its_bounds(self) -> None:
        for gigabytes, most in ((1, "128MB"), (40, "409MB"), (4_000, "2048MB")):
            self.assertEqual(choose_wal_settings(gigabytes << 30), {"max_wal_size": most, "wal_recycle": "off"})
