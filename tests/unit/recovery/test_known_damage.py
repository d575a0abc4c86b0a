"""Tests of the recording of damage that readers find."""

from unittest.mock import AsyncMock

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from sora.recovery.known_damage import DamageRecorder


class DamageRecorderTests(SynchronousTestCase):
    def test_bodies_that_are_found_during_a_statement_share_the_next_one(self) -> None:
        store, answer = AsyncMock(), Deferred()
        store.bodies.read_object_keys = lambda bodies: answer if bodies == [1] else succeed(sorted(bodies))
        recorder = DamageRecorder(store)
        for body in (1, 2, 3, 2):
            recorder.add_body(body)
        answer.callback([1])
        recorded = [call.args[1] for call in store.stuck_items.delay.call_args_list]
        self.assertEqual(recorded, [["body 1"], ["body 2", "body 3"]])
