"""The cache that drops the least recently used values first."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core.toolkit.bounded_cache import BoundedCache


class BoundedCacheTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.cache = BoundedCache[str, str](10, len)

    def test_cache_evicts_the_least_recently_used_value_first(self) -> None:
        for key in ("a", "b"):
            self.cache.put(key, "12345")
        self.cache.get("a")
        self.cache.put("c", "123")
        self.assertEqual((list(self.cache), self.cache.weight), (["a", "c"], 8))

    def test_replacing_a_cache_entry_frees_the_space_of_the_old_value(self) -> None:
        for value in ("1234567", "12345678", "1"):
            self.cache.put("a", value)
        self.assertEqual((self.cache.get("a"), self.cache.weight, len(self.cache)), ("1", 1, 1))

    def test_bounded_cache_refuses_an_oversized_value_by_default(self) -> None:
        self.cache.put("a", "x" * 11)
        self.assertEqual((self.cache.get("a"), self.cache.weight), (None, 0))
        cache = BoundedCache[str, str](10, len, keeps_newest=True)
        for key in ("a", "b"):
            cache.put(key, "x" * 11)
        self.assertEqual((list(cache), cache.weight), (["b"], 11))

    def test_cache_entries_can_be_dropped_by_a_predicate_on_their_keys(self) -> None:
        for key in ("a", "b", "c"):
            self.cache.put(key, "1")
        self.cache.drop_where("a".__lt__)
        self.cache.drop("z")
        self.assertEqual((list(self.cache), self.cache.weight, "b" in self.cache), (["a"], 1, False))
