"""moto's S3 server on loopback, in a thread of the test process, started when first needed.

It knows S3's shapes but checks neither signatures nor checksums: `fake_s3` does.
"""

import logging
from functools import cache

import attrs
from moto.server import ThreadedMotoServer
from twisted.internet import reactor

from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.storage.s3.requests import S3Request, S3Requests


@attrs.frozen
class MotoServer:
    """A running server."""

    host: str
    port: int

    def settings(self, bucket: str, **changes: object) -> S3Section:
        """Return settings for a bucket of this server."""
        values: dict[str, object] = {
            "endpoint": f"http://{self.host}:{self.port}",
            "bucket": bucket,
            "path_style": True,
            "disable_tls": True,
            "access_key": "test",
            "secret_key": Secret("test"),
        }
        return S3Section(**(values | changes))  # type: ignore[arg-type]


@cache
def server() -> MotoServer:
    """Return the process's server; it ends with the reactor, which trial's workers end after each test."""
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    threaded = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    threaded.start()
    host, port = threaded.get_host_and_port()

    def stop() -> None:
        server.cache_clear()
        threaded.stop()

    # Otherwise its thread would keep the process from exiting.
    reactor.addSystemEventTrigger("during", "shutdown", stop)
    return MotoServer(host, port)


async def make_bucket(settings: S3Section) -> None:
    """Create the bucket that `settings` name."""
    requests = S3Requests(settings, reactor)
    payload = await requests.make_payload(b"")
    await requests.send(S3Request(operation="bucket", method="PUT", payload=payload, good_statuses=(200, 409)))
    await requests.close()
