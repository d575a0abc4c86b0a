"""A node's own copies of certificates."""

from datetime import UTC, datetime
from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.certificates.certificate_directory import CertificateDirectory
from sora.certificates.pair import make_pair_path
from sora.certificates.vault import PrivateKeyVault
from sora.storage.interfaces.certificates import CertificateRow
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects

NAME = "mail.example.org"


class MirrorTests(unittest.TestCase):
    """A node that serves one host."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp())
        self.store, self.objects = BlockingStore(reactor), MemoryObjects(reactor)
        self.vault = PrivateKeyVault(self.objects, self.store.accounts)
        self.mirror = CertificateDirectory(self.folder, [NAME], self.store.certificates, self.vault, reactor=reactor)

    async def store_certificate(self, chain: str, name: str = NAME) -> None:
        """Have another node order a certificate."""
        key = await self.vault.put({"chain": chain, "key": "key\n"})
        await self.store.certificates.replace_certificate(
            CertificateRow(name=name, object_key=key, ends_at=datetime.now(UTC))
        )

    async def test_node_updates_its_certificate_file_after_another_node_renews_the_certificate(self) -> None:
        await self.mirror.copy_new_certificates()
        self.assertFalse(self.folder.exists())
        for chain in ("first\n", "second\n"):
            await self.store_certificate(chain)
            await self.store_certificate("other\n", "other.example.org")
            await self.mirror.copy_new_certificates()
            self.assertEqual([one.name for one in self.folder.iterdir()], [make_pair_path(self.folder, NAME).name])
            self.assertIn(chain, make_pair_path(self.folder, NAME).read_text())

    async def test_node_does_not_download_an_unchanged_certificate_again(self) -> None:
        await self.store_certificate("first\n")
        await self.mirror.copy_new_certificates()
        self.patch(self.vault, "get", lambda key: self.fail(f"{key} is downloaded again"))
        await self.mirror.copy_new_certificates()
        self.assertIn("first", make_pair_path(self.folder, NAME).read_text())

    async def test_node_keeps_the_old_certificate_if_the_new_one_is_missing_from_the_object_store(self) -> None:
        await self.store_certificate("first\n")
        await self.mirror.copy_new_certificates()
        await self.store.certificates.replace_certificate(CertificateRow(name=NAME, object_key="certificates/gone"))
        await self.mirror.copy_new_certificates()
        self.assertIn("first\n", make_pair_path(self.folder, NAME).read_text())
