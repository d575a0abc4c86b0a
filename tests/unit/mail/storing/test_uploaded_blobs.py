"""Where uploaded blobs are stored."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.mail.storing.uploaded_blobs import BlobKeeper
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects


class BlobKeeperTests(unittest.SynchronousTestCase):
    def test_small_upload_is_kept_out_of_the_database_only_with_sealing_and_both_kinds_open(self) -> None:
        store, objects = BlockingStore(Clock()), MemoryObjects(Clock())
        account = self.successResultOf(store.accounts.create("anna@example.org", None, ()))
        plain, sealing = (BlobKeeper(store.blobs, store.bodies, objects, is_sealing=on) for on in (False, True))
        for keeper, in_database in ((plain, b"text"), (sealing, None)):
            blob = self.successResultOf(aio.start(keeper.store_blob(account, b"text", "text/plain")))
            self.assertEqual(self.successResultOf(store.blobs.find(account, blob.id)).data, in_database)
            self.assertEqual(self.successResultOf(aio.start(sealing.read_blob(blob))), b"text")
