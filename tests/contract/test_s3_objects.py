"""The contract of object stores with S3: a server that checks signatures, moto, and sealed objects."""

import secrets

from twisted.internet import reactor
from twisted.trial import unittest

from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.storage.interfaces.objects import PackStore
from sora.storage.packing import PackingObjectStore
from sora.storage.s3.client import S3ObjectStore
from sora.storage.seal import KeyRing, SealedObjectStore
from tests.contract.objects import PackStoreContract
from tests.integration.s3 import fake_s3, s3_server
from tests.support.long import long_test


class CheckedS3ObjectsTests(PackStoreContract, unittest.TestCase):
    """Objects in an S3 that verifies each signature and checksum."""

    async def make_objects(self) -> PackStore:
        server = fake_s3.Server(reactor)
        settings = S3Section(
            endpoint=server.endpoint,
            bucket="mail",
            region=fake_s3.REGION,
            prefix="sora/",
            path_style=True,
            disable_tls=True,
            access_key=fake_s3.ACCESS,
            secret_key=Secret(fake_s3.SECRET),
        )
        store = S3ObjectStore(settings, reactor)
        self.addCleanup(server.stop)
        self.addCleanup(store.close)
        return PackingObjectStore(store)


class SealedS3ObjectsTests(CheckedS3ObjectsTests):
    """Sealed objects in the same S3 server."""

    async def make_objects(self) -> PackStore:
        return SealedObjectStore(await super().make_objects(), KeyRing([b"k" * 32]), reactor=reactor)


@long_test
class MotoS3ObjectsTests(PackStoreContract, unittest.TestCase):
    """Objects in moto's S3."""

    async def make_objects(self) -> PackStore:
        settings = s3_server.server().settings(f"mail-{secrets.token_hex(4)}")
        await s3_server.make_bucket(settings)
        store = S3ObjectStore(settings, reactor)
        self.addCleanup(store.close)
        return PackingObjectStore(store)
