"""Tests of how the results of operations become answers."""

import json
from types import SimpleNamespace
from typing import Any

import attrs
from twisted.internet.defer import succeed
from twisted.internet.task import Clock
from twisted.logger import Logger
from twisted.trial import unittest

from sora import aio
from sora.rest.json_values import to_json_value
from sora.servers.http.operation_runner import answer_operation


@attrs.frozen
class Listing:
    from_: str
    members: tuple[Any, ...]
    last: tuple[int, ...] = (1,)


class LongAnswerTests(unittest.SynchronousTestCase):
    def test_long_list_is_encoded_with_pauses_and_a_short_one_at_once(self) -> None:
        operation: Any = SimpleNamespace(answer=Listing, status=200)
        for count, pauses in ((2_000, False), (4_001, True)):
            clock, result = Clock(), Listing("jörg", tuple(Listing(str(number), ()) for number in range(count)))
            answering = aio.start(answer_operation(operation, succeed(result), clock=clock, log=Logger()))
            self.assertEqual(bool(clock.getDelayedCalls()), pauses)
            clock.advance(0)
            self.assertEqual(json.loads(self.successResultOf(answering).body), to_json_value(result))
