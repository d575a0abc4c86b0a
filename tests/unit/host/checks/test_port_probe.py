"""Whether a port counts as answering."""

import socket
from unittest.mock import Mock

from twisted.trial import unittest

from sora.host.checks.host_probe import HostProbe


class PortProbeTests(unittest.SynchronousTestCase):
    def probe(self, error: OSError) -> str | None:
        self.patch(socket, "create_connection", Mock(side_effect=error))
        return HostProbe().find_connection_problem("127.0.0.1", 24)

    def test_port_that_accepts_and_resets_answers(self) -> None:
        self.assertIsNone(self.probe(ConnectionResetError("reset")))

    def test_port_that_refuses_or_is_silent_does_not(self) -> None:
        self.assertEqual(
            [self.probe(one) for one in (ConnectionRefusedError("no"), TimeoutError("late"))], ["no", "late"]
        )
