"""The octets that a delivery examines to learn whether its attachments may have text."""

import re
from types import SimpleNamespace

from bench.messages import make_message
from twisted.trial import unittest

from sora.mail.storing.described_body import describe_body
from sora.mime import attached_files


class AttachmentScanTests(unittest.SynchronousTestCase):
    def test_pattern_for_part_headers_skips_the_content_of_a_photograph(self) -> None:
        pattern, lengths = attached_files._PART_HEADER, []

        def search(raw: bytes, start: int) -> re.Match[bytes] | None:
            found = pattern.search(raw, start)
            lengths.append((found.end() if found else len(raw)) - start)
            return found

        self.patch(attached_files, "_PART_HEADER", SimpleNamespace(search=search))
        self.assertTrue(describe_body(make_message(1, 1_000_000)).described.has_only_textless_files)
        self.assertLess(sum(lengths), 6_000)
