"""Tests that `pull` believes nothing that has arrived before TLS."""

import socket
import ssl
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from twisted.trial import unittest

from sora.core.network.tls_context import make_client_context
from sora.migration.pull.remote_session import BoundedClient
from tests.support.programs import TIMEOUT
from tests.unit.net.authorities import ROOT, Authority


def answer_command(connection: socket.socket, before: bytes, after: bytes = b"") -> None:
    tag = connection.recv(1024).split()[0]
    connection.sendall(before + tag + b" OK done\r\n" + after)


def serve_client(listener: socket.socket, context: ssl.SSLContext) -> None:
    with listener.accept()[0] as plain:
        plain.settimeout(TIMEOUT)
        plain.sendall(b"* OK ready\r\n")
        answer_command(plain, b"* CAPABILITY IMAP4rev1 STARTTLS\r\n")
        answer_command(plain, b"", b'* LIST () "/" Forged\r\n')
        with context.wrap_socket(plain, server_side=True) as secure:
            answer_command(secure, b"* CAPABILITY IMAP4rev1 IDLE\r\n")


class StartTlsTests(unittest.SynchronousTestCase):
    def test_line_after_the_answer_to_starttls_is_dropped(self) -> None:
        shown = Authority("a.example", ROOT, hosts=["localhost"])
        file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "server.pem"
        file.write_bytes(shown.pem + shown.private())
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(file)
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as threads:
            listener.settimeout(TIMEOUT)
            served = threads.submit(serve_client, listener, context)
            client = BoundedClient("localhost", listener.getsockname()[1], timeout=TIMEOUT)
            client.starttls(make_client_context(ca_file=ROOT.pem))
            served.result()
            client.shutdown()
        self.assertIn("IDLE", client.capabilities)
        self.assertEqual(client.response("LIST"), ("LIST", [None]))
