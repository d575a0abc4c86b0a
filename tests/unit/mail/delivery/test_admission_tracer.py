"""Tests of the limit on the refusals that the trace records."""

from collections import Counter
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import NoSuchAccount
from sora.mail.delivery.admission_tracer import LIMIT_PERIOD, AdmissionTracer, SubmittedMessage
from sora.mail.delivery.delivery_tracer import TEXT_MAX
from sora.storage.interfaces.deliveries import Delivery


class RefusalLimitTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.writes: list[Counter[str]] = []
        self.authors: set[str] = set()
        self.tracer = AdmissionTracer(self.write_records, self.clock, refusals_max=30)

    async def write_records(self, records: Sequence[Delivery]) -> None:
        self.writes.append(Counter(record.sender for record in records))
        self.authors.update(record.author for record in records)

    def refuse_senders(self, *senders: str) -> None:
        for sender in senders:
            self.tracer.record_refusal(sender, "x@", NoSuchAccount("no"), peer="", protocol="LMTP", holder=None)
        self.clock.advance(1)

    def test_flood_of_one_sender_leaves_room_for_others(self) -> None:
        self.refuse_senders(*["spam"] * 100, "eve")
        self.assertEqual(self.writes, [{"spam": 3, "eve": 1}])

    def test_refusals_beyond_the_limit_cost_no_write_until_the_next_period(self) -> None:
        self.refuse_senders(*["eve"] * 3, *map(str, range(100)))
        self.refuse_senders("zoe")
        self.assertEqual([write.total() for write in self.writes], [30])
        self.clock.advance(LIMIT_PERIOD)
        self.refuse_senders("eve")
        self.assertEqual(self.writes[1:], [{"eve": 1}])

    def test_users_mail_is_limited_only_if_it_is_refused_and_its_author_is_cut(self) -> None:
        user: Any = SimpleNamespace(account=1, address="ann@example.org")
        for sender, error in (("sent", None), ("refused", NoSuchAccount("no"))):
            message = SubmittedMessage(
                user=user, sender=sender, author="a" * 9_000, recipients=["x@y"] * 50, message_id=b"", queue_id=""
            )
            self.tracer.record_submission(message, error)
        self.clock.advance(1)
        self.assertEqual(
            (sum(self.writes, Counter[str]()), self.authors), ({"sent": 50, "refused": 3}, {"a" * TEXT_MAX})
        )

    def test_limit_of_zero_records_no_refusal(self) -> None:
        self.tracer = AdmissionTracer(self.write_records, self.clock, refusals_max=0)
        self.refuse_senders("eve")
        self.assertEqual(self.writes, [])
