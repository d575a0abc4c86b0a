"""The removal of files from the kernel's page cache."""

import tempfile
from pathlib import Path

from bench.page_cache import count_cached_pages, evict_files
from twisted.trial import unittest


class PageCacheTests(unittest.SynchronousTestCase):
    """The pages of files that are in memory."""

    def test_benchmark_measures_how_much_of_a_file_is_in_the_page_cache(self) -> None:
        folder = Path(self.mktemp())
        folder.mkdir()
        path = folder / "file"
        path.write_bytes(b"a" * 100_000)
        with path.open("rb") as file:
            self.assertEqual(count_cached_pages(file.fileno()), (25, 25))
        remaining, pages = evict_files(folder)
        self.assertEqual(pages, 25)
        # A file system in memory, as /tmp may be, keeps all pages.
        self.assertIn(remaining, (0, 25))

    def test_benchmark_reports_that_an_empty_file_has_no_pages_in_the_page_cache(self) -> None:
        with tempfile.TemporaryFile() as file:
            self.assertEqual(count_cached_pages(file.fileno()), (0, 0))
