"""Tests of the local cache of text packs."""

import os
import threading
from pathlib import Path

from twisted.trial import unittest

from sora.storage.disk.text_cache import TextCache
from sora.storage.interfaces.texts import TextPackObject

EMPTY_FILE = 4_096
"""The octets that a file counts besides its content."""


class TextCacheTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.directory = Path(self.mktemp()).absolute()

    def test_disk_cache_for_text_packs_evicts_the_least_recently_used_files(self) -> None:
        cache = TextCache(self.directory, 1 << 20)
        for moment, name in enumerate("cadb"):
            cache.write(name, b"")
            os.utime(next(self.directory.glob(f"{name}.*")), (moment, moment))
        cache.read("c")
        cache.trim(2 * EMPTY_FILE)
        self.assertEqual(sorted(path.stem for path in self.directory.iterdir()), ["b", "c"])
        cache.trim(0)
        self.assertEqual(os.listdir(self.directory), [])

    def test_reading_ranges_counts_as_use_ends_at_the_end_of_the_file_and_leaves_nothing_open(self) -> None:
        cache = TextCache(self.directory, 1 << 20)
        cache.write("name", b"abcdef")
        (path,) = self.directory.iterdir()
        os.utime(path, (0, 0))
        with cache.open_ranges("name") as read, cache.open_ranges("missing") as read_missing:
            self.assertEqual((read(1, 2), read(4, 1 << 60), read_missing(0, 9)), (b"bc", b"ef", b""))
        self.assertEqual(read(0, 1), b"")
        self.assertGreater(path.stat().st_mtime, 0)

    def test_word_index_outlasts_the_packs_that_were_read_soon_after_it(self) -> None:
        cache, index = TextCache(self.directory, 1 << 20), TextPackObject("key", 1, 2, b"a", b"b").index_name
        for name, moment in ((index, 0), ("soon", 600), ("later", 86_400)):
            cache.write(name, b"")
            os.utime(next(self.directory.glob(f"{name}.*")), (moment, moment))
        cache.trim(2 * EMPTY_FILE)
        self.assertEqual({path.stem for path in self.directory.iterdir()}, {index, "later"})
        cache.trim(EMPTY_FILE)
        self.assertEqual({path.stem for path in self.directory.iterdir()}, {"later"})

    def test_disk_cache_for_text_packs_counts_empty_files_towards_its_size_limit(self) -> None:
        cache = TextCache(self.directory, 32 * EMPTY_FILE)
        for number in range(100):
            cache.write(str(number), b"")
        self.assertIn(len(os.listdir(self.directory)), range(30, 34))

    def test_text_cache_on_disk_neither_counts_nor_deletes_unrelated_files(self) -> None:
        self.directory.mkdir()
        letter = self.directory / "letter.txt"
        letter.write_bytes(bytes(64 * EMPTY_FILE))
        cache = TextCache(self.directory, 32 * EMPTY_FILE)
        cache.write("a", b"text")
        cache.trim(2 * EMPTY_FILE)
        self.assertEqual(cache.read("a"), b"text")
        cache.trim(0)
        self.assertEqual(list(self.directory.iterdir()), [letter])

    def test_disk_cache_never_writes_search_texts_through_a_symlink_or_hard_link(self) -> None:
        self.directory.mkdir()
        letter = self.directory / "letter.txt"
        letter.write_bytes(b"letter")
        cache = TextCache(self.directory, 1 << 20)
        for name, link in (("symbolic", os.symlink), ("hard", os.link)):
            link(letter, self.directory / f"{os.getpid()}.{threading.get_ident()}.new.text-cache")
            cache.write(name, b"text")
            self.assertEqual((letter.read_bytes(), cache.read(name)), (b"letter", b"text"))
