"""A link between a browser and a server, on which a request can be kept until its tab is closed."""

import contextlib
import re
import select
import socket
import socketserver
import threading
from typing import Final, Self

from tests.integration.serving import HOST

_CHANGE: Final = re.compile(rb'^POST /api/|/(set|send|restore)"')
_PAUSE: Final = 0.02


class SlowLink:
    """Passes connections on to a port. A request that is kept is lost if the browser gives it up meanwhile."""

    def __init__(self, target_port: int) -> None:
        self.is_open = threading.Event()
        """Clear it to keep all requests, and set it to let them pass."""
        self.is_open.set()
        self.has_request = threading.Event()
        """Is set when a request that changes something is kept."""
        link = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                with contextlib.suppress(OSError), socket.create_connection((HOST, target_port)) as server:
                    link._pass_on(self.request, server)

        self._server = socketserver.ThreadingTCPServer((HOST, 0), Handler)
        self._server.daemon_threads = True
        self.url = f"http://{HOST}:{self._server.server_address[1]}/"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_open.set()
        self._server.shutdown()
        self._server.server_close()

    def keep_requests(self) -> None:
        """Let no request pass until `is_open` is set."""
        self.has_request.clear()
        self.is_open.clear()

    def _pass_on(self, browser: socket.socket, server: socket.socket) -> None:
        while True:
            source = select.select([browser, server], [], [])[0][0]
            if not (data := source.recv(65_536)):
                return
            if source is browser and not self.is_open.is_set():
                data = self._keep(browser, data)
                if not data:
                    return
            (server if source is browser else browser).sendall(data)

    def _keep(self, browser: socket.socket, data: bytes) -> bytes:
        """Read on until the link is open, and return all of a request; nothing if the browser has given it up."""
        while True:
            if _CHANGE.search(data):
                self.has_request.set()
            if select.select([browser], [], [], 0 if self.is_open.is_set() else _PAUSE)[0]:
                if not (more := browser.recv(65_536)):
                    return b""
                data += more
            elif self.is_open.is_set():
                return data
