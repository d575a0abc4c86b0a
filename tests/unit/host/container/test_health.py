"""The quick health check of the container."""

import xmlrpc.client

from twisted.trial import unittest

from sora.host.container.health import are_all_running


class SupervisorAnswerTests(unittest.SynchronousTestCase):
    def test_every_service_must_run(self) -> None:
        for states, expected in ((["RUNNING"] * 2, True), (["RUNNING", "BACKOFF"], False), ([], False)):
            body = xmlrpc.client.dumps(([{"name": "a", "statename": one} for one in states],), methodresponse=True)
            self.assertEqual(are_all_running(f"HTTP/1.0 200 OK\r\n\r\n{body}".encode()), expected)
