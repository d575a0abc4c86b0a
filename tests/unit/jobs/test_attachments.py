"""How the job that reads attachments shares its time."""

from collections.abc import Sequence
from typing import Any
from unittest.mock import AsyncMock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.core.errors import Busy
from sora.core.ids import AccountId
from sora.jobs.attachments import AttachmentExtractor
from sora.storage.interfaces.texts import WaitingAttachments


class AttachmentJobTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock, self.leases, texts = Clock(), AsyncMock(), AsyncMock()
        unused: Any = None
        texts.count_waiting_attachments.return_value = 0, 0
        texts.list_waiting_attachments.return_value = [
            WaitingAttachments(unused, AccountId(account), False) for account in (7, 7, 8, 7, 9)
        ]
        self.job = AttachmentExtractor(
            texts, self.leases, unused, attachments=unused, reader=unused, packer=unused, clock=self.clock
        )

    def test_accounts_take_turns(self) -> None:
        served = []

        async def note(waiting: Sequence[WaitingAttachments], _: int) -> None:
            served.append([one.account for one in waiting])

        self.patch(self.job, "_extract_batch", note)
        for _ in range(5):
            self.successResultOf(aio.start(self.job.step()))
        self.assertEqual(served, [[7, 7, 7], [8], [9], [7, 7, 7], [8]])

    def test_the_lease_is_extended_while_one_file_takes_long(self) -> None:
        work: Deferred[None] = Deferred()
        self.patch(self.job, "_extract_batch", lambda *_: work)
        self.leases.extend.side_effect = [Busy("later"), None, None]
        step = aio.start(self.job.step())
        self.clock.pump([20] * 3)
        work.callback(None)
        self.successResultOf(step)
        self.assertEqual((self.leases.extend.await_count, self.clock.getDelayedCalls()), (3, []))
