"""The certificate of one host that cannot be read keeps no other host from its certificate."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import succeed
from twisted.trial import unittest

from sora.certificates.certificate_directory import CertificateDirectory
from sora.certificates.pair import make_pair_path
from sora.core.errors import ObjectStoreUnavailable
from sora.jobs.certificates import CertificateMirror
from sora.storage.interfaces.certificates import CertificateRow
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects


class CertificateMirrorTests(unittest.TestCase):
    async def test_certificate_after_an_unreadable_one_is_copied(self) -> None:
        async def read(key: str) -> dict[str, str]:
            if key == "a.example":
                raise ObjectStoreUnavailable("403")
            return {"chain": "chain", "key": "key"}

        names, folder = ["a.example", "b.example"], Path(self.mktemp())
        listing = SimpleNamespace(rows={name: CertificateRow(name=name, object_key=name) for name in names})
        stores: Any = SimpleNamespace(list_certificates=lambda: succeed(listing), get=read)
        job = CertificateMirror(CertificateDirectory(folder, names, stores, stores, reactor=reactor), clock=reactor)
        stuck = BlockingStore(reactor).stuck_items
        job.guard_items(stuck, MemoryObjects(reactor))
        await job.step()
        self.assertEqual([make_pair_path(folder, name).exists() for name in names], [False, True])
        self.assertEqual([work.item for work in await stuck.summarize()], ["a.example"])
