"""The contract of the outgoing queue with a directory, and its further behaviour."""

from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.core.errors import BodyUnavailable
from sora.core.ids import AccountId
from sora.storage.disk.outbox import DirectoryOutbox
from sora.storage.interfaces.outbox import RememberedKey
from tests.contract.mail import message, new_body
from tests.contract.outbox import QueueContract, outgoing


class DirectoryOutboxTests(QueueContract, unittest.TestCase):
    """A queue in a directory."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        self.outbox = DirectoryOutbox(self.path, reactor=reactor)  # type: ignore[assignment]
        self.addCleanup(self.outbox.close)  # type: ignore[attr-defined]

    async def test_outgoing_queue_on_disk_survives_a_restart_and_ignores_half_written_files(self) -> None:
        first, second = await self.add(outgoing(), outgoing())
        await self.outbox.claim(1, 0.0)
        # Partially written files are not messages.
        (self.path / "pending" / "7.eml").write_bytes(b"half")
        (self.path / "pending" / "8.json").write_bytes(b'{"half')
        other = DirectoryOutbox(self.path, reactor=reactor)
        self.addCleanup(other.close)
        self.assertEqual([row.id for row in await other.claim(10, 60.0)], [first, second])
        self.assertEqual([row.id for row in await other.list_messages()], [first, second])

    async def test_outgoing_queue_on_disk_stores_header_and_body_of_a_message_in_one_file(self) -> None:
        raw = message("Whole")
        (id,) = await self.add(outgoing(head=b"X: 1\r\n", body=new_body(raw)))
        self.assertEqual((self.path / "pending" / f"{id}.eml").read_bytes(), b"X: 1\r\n" + raw)
        with self.assertRaises(BodyUnavailable):
            await self.outbox.add([outgoing(body=new_body(raw, staged=False))])

    async def test_two_outgoing_messages_with_the_same_deduplication_key_are_queued_only_once(self) -> None:
        once = RememberedKey(AccountId(1), b"k" * 32, 60.0)
        self.assertEqual(len(await self.add(outgoing(once=once), outgoing(once=once), outgoing())), 2)
