"""Tests of the shared cache of verified logins: bounded, lock-free, and handed over at a restart."""

from twisted.trial import unittest

from sora.auth.shared_login_cache import DIGEST_SIZE, SharedLoginCache, compute_size

NOW = 1_000.0


def digest(place: int, number: int) -> bytes:
    return place.to_bytes(4, "big") + number.to_bytes(1, "big") * (DIGEST_SIZE - 4)


class SharedLoginCacheTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.cache = SharedLoginCache(bytearray(compute_size(100)))

    def store_entry(self, place: int, number: int, ends: float, credential: int = 7) -> bool:
        return self.cache.store_login(digest(place, number), ends, credential, now=NOW)

    def test_login_cache_returns_an_entry_only_if_its_whole_key_matches(self) -> None:
        self.store_entry(1, 1, NOW + 5, credential=2**63 - 1)
        self.assertEqual(self.cache.find(digest(1, 1)), (NOW + 5, 2**63 - 1))
        for other in (digest(1, 2), digest(2, 1)):
            self.assertEqual(self.cache.find(other), (0.0, 0))

    def test_login_cache_evicts_the_entry_that_expires_first_when_a_hash_bucket_is_full(self) -> None:
        for number in range(9):
            for _ in range(2):
                self.store_entry(1, number, NOW + 100 - number)
        self.assertEqual(self.cache.count_logins(NOW), 8)
        self.assertEqual(self.cache.find(digest(1, 7)), (0.0, 0))
        self.assertEqual(self.cache.find(digest(1, 0)), (NOW + 100, 7))

    def test_login_cache_does_not_evict_a_successful_login_to_make_room_for_a_pending_login(self) -> None:
        for number in range(8):
            self.assertTrue(self.store_entry(1, number, NOW + 100))
        self.assertFalse(self.store_entry(1, 8, -NOW - 10))
        self.assertTrue(self.store_entry(2, 8, -NOW - 10))
        self.assertEqual(self.cache.count_logins(NOW), 8)

    def test_login_cache_can_be_cleared_for_a_single_account(self) -> None:
        self.store_entry(1, 1, NOW + 5)
        self.store_entry(2, 1, NOW + 5)
        self.cache.clear_row(digest(1, 0))
        self.assertEqual([self.cache.find(digest(place, 1))[0] for place in (1, 2)], [0.0, NOW + 5])

    def test_half_written_entry_in_the_login_cache_is_not_accepted(self) -> None:
        self.store_entry(1, 1, NOW + 5, credential=7)
        memory = bytearray(compute_size(100))
        SharedLoginCache(memory).store_login(digest(1, 2), NOW + 5, 7, now=NOW)
        at = memory.find(digest(1, 2)[:24])
        memory[at : at + 24] = digest(1, 1)[:24]
        self.assertNotEqual(SharedLoginCache(memory).find(digest(1, 1))[1], 7)

    def test_resizing_the_login_cache_keeps_unexpired_logins(self) -> None:
        self.store_entry(1, 1, NOW + 5, credential=3)
        self.store_entry(2, 2, NOW)
        self.store_entry(3, 3, -NOW - 10)
        after = SharedLoginCache(bytearray(compute_size(10_000)))
        for record in self.cache.iterate_records(NOW):
            after.restore_record(record, now=NOW)
        self.assertEqual((after.count_logins(NOW), after.find(digest(1, 1))), (1, (NOW + 5, 3)))
        late = SharedLoginCache(bytearray(compute_size(1)))
        for record in self.cache.iterate_records(NOW):
            late.restore_record(record, now=NOW + 5)
        self.assertEqual(late.count_logins(NOW), 0)
