"""The quick health check of the container."""

import xmlrpc.client

from twisted.trial import unittest

from sora.host.container.health import are_all_running


class SupervisorAnswerTests(unittest.SynchronousTestCase):
    def test_every_service_must_run(self) -> None:
        for states, expected in ((["RUNNING"] * 2, True), (["RUNNING", "BACKOFF"], False), ([], False)):
            body = xmlrpc.client.dumps(([{"name": "a", "statename": one} for one in states],), methodresponse=True)
            self.assertEqual(are_all_running(f"HTTP/1.0 200 OK\r\n\r\n{body}".encode()), expected)

    def test_unneeded_service_may_be_stopped(self) -> None:
        services = [{"name": "sora", "statename": "RUNNING"}, {"name": "rspamd", "statename": "STOPPED"}]
        answer = f"HTTP/1.0 200 OK\r\n\r\n{xmlrpc.client.dumps((services,), methodresponse=True)}".encode()
        self.assertEqual([are_all_running(answer, [name]) for name in ("rspamd", "sora")], [True, False])
