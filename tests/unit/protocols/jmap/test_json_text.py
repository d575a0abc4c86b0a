"""JSON values are measured, and written in pieces."""

import json
from typing import Any

from twisted.trial import unittest

from sora.core.limits import JMAP_SHOWN_VALUES_MAX
from sora.protocols.jmap.json_text import (
    PIECE_SIZE,
    VALUE_SIZE,
    join_pieces,
    measure_json,
    show_within,
    write_json_pieces,
)


class JsonTextTests(unittest.SynchronousTestCase):
    """Large values of each shape."""

    def test_chunked_json_output_equals_json_dumps(self) -> None:
        long = 'ü"\n' * PIECE_SIZE
        value: Any
        for value in (
            None,
            {"a": [], "b": {}},
            long,
            list(range(50_000)),
            {str(number): (number, "x") for number in range(20_000)},
            [1, {long: [long, 2.5], "b": True}, [[[long]]]],
        ):
            pieces = list(write_json_pieces(value))
            text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
            self.assertTrue("".join(piece.decode() for piece in pieces) == text)
            self.assertTrue(b"".join(join_pieces(pieces)) == text.encode())
            self.assertLessEqual(max(map(len, pieces)), 2 * PIECE_SIZE)

    def test_estimated_size_of_json_includes_object_keys_and_long_numbers(self) -> None:
        self.assertEqual(measure_json({"ab": ["cde", 1]}, 1_000), 4 * VALUE_SIZE + 5)
        self.assertGreater(measure_json(10**4_000, 1_000_000), 100_000)

    def test_jmap_does_not_build_a_result_that_would_exceed_the_size_limit(self) -> None:
        self.assertEqual(show_within(b"abc", VALUE_SIZE + 3, bytes.decode), ("abc", VALUE_SIZE + 3))
        self.assertIsNone(show_within(b"abc", VALUE_SIZE + 2, bytes.decode)[0])
        self.assertEqual(show_within(bytes(JMAP_SHOWN_VALUES_MAX), 2**40, list), (None, 2**40 + 1))
