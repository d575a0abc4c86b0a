"""The base of tests of the S3 client against a local server."""

import math
from typing import Any

from twisted.internet import reactor
from twisted.trial import unittest

from sora import aio
from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.storage.s3 import requests
from sora.storage.s3.client import S3ObjectStore
from tests.integration.s3.fake_s3 import ACCESS, REGION, SECRET, Server


class S3Case(unittest.TestCase):
    """A fake S3 and a client of it; both leave the reactor clean."""

    def setUp(self) -> None:
        self.server = Server(reactor)
        self.s3 = self.server.s3
        self.addCleanup(self.server.stop)

    def store(self, *, breaker_failures: int = requests.BREAKER_FAILURES, **settings: Any) -> S3ObjectStore:
        self.patch(requests, "RETRY_PAUSE", 0.001)
        self.patch(requests, "BREAKER_FAILURES", breaker_failures)
        if breaker_failures >= 1000:
            self.patch(requests, "HANG_SHARE", math.inf)
        values: dict[str, Any] = {
            "bucket": "mail",
            "region": REGION,
            "endpoint": self.server.endpoint,
            "path_style": True,
            "disable_tls": True,
            "access_key": ACCESS,
            "secret_key": Secret(SECRET),
            "timeout": 30.0,
            "deadline": 60.0,
            "resend_percent": 0,
        }
        store = S3ObjectStore(S3Section(**(values | settings)), reactor)
        self.addCleanup(store.close)
        return store

    @aio.returns_deferred
    async def refused(self, wait: Any, error: type[Exception]) -> Exception:
        try:
            await wait
        except error as raised:
            return raised
        self.fail(f"{error.__name__} was not raised")
