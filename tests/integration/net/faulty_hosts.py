"""Two hosts on loopback with the same port, which stand before a real server and can have faults."""

import _socket
import os
import select
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest import mock

from tests.support.needs import require
from tests.support.programs import die_with_parent, free_ports, run, wait_until_listening

FIRST, SECOND, BOTH = "first.outside.test", "second.outside.test", "both.outside.test"
ADDRESSES = {FIRST: ["127.0.0.1"], SECOND: ["127.0.0.2"], BOTH: ["127.0.0.1", "127.0.0.2"]}
"""The C library sorts the addresses of `BOTH` in this order too."""
_HAPROXY = """
defaults
  timeout connect 60s
  timeout client 60s
  timeout server 60s
listen front
  bind 127.0.0.1:{port}
  {server}
"""


class FaultyHosts(ExitStack):
    """`SECOND` forwards to the server. `FIRST` refuses connections until a method gives it another behaviour."""

    def __init__(self, server: int | str, folder: Path) -> None:
        """`server` is a port of 127.0.0.1, or the path of a unix socket."""
        super().__init__()
        self._server = server
        self._folder = folder
        self._is_closed, self._is_first_frozen = threading.Event(), threading.Event()
        (self.port,) = free_ports(1)
        self.callback(self._is_closed.set)
        self._forward("127.0.0.2", threading.Event())
        look_up = _socket.getaddrinfo

        def look_up_own_names(host: Any, *question: Any) -> list[Any]:
            return [found for address in ADDRESSES.get(host, [host]) for found in look_up(address, *question)]

        self.enter_context(mock.patch.object(_socket, "getaddrinfo", look_up_own_names))

    def forward_first(self) -> None:
        """Let `FIRST` work until `freeze_first`."""
        self._forward("127.0.0.1", self._is_first_frozen)

    def freeze_first(self) -> None:
        """Let `FIRST` keep its connections and accept new ones, but answer nothing, as a stopped process does."""
        self._is_first_frozen.set()
        with suppress(OSError):
            self.enter_context(socket.create_server(("127.0.0.1", self.port)))

    def unplug_first(self) -> None:
        """Let `FIRST` drop all packets, which Linux does while the queue of a port is full."""
        self.enter_context(socket.create_server(("127.0.0.1", self.port), backlog=0))
        self.enter_context(socket.create_connection(("127.0.0.1", self.port)))

    @contextmanager
    def run_haproxy_at_first(self, *, has_server: bool = True) -> Iterator[None]:
        """Let `FIRST` be HAProxy. Without a server, that accepts each connection and closes it."""
        require("haproxy")
        target = self._server if isinstance(self._server, str) else f"127.0.0.1:{self._server}"
        file, log = self._folder / "haproxy.cfg", self._folder / "haproxy.log"
        file.write_text(_HAPROXY.format(port=self.port, server=f"server real {target}" if has_server else ""))
        with log.open("wb") as output:
            process = subprocess.Popen(
                ["haproxy", "-db", "-f", str(file)],
                stdout=output,
                stderr=output,
                preexec_fn=die_with_parent,  # noqa: PLW1509  calls nothing that takes a lock
            )
        try:
            wait_until_listening(self.port, process, log)
            yield
        finally:
            process.kill()
            process.wait()

    def call_with_hosts_file[T](self, function: Callable[[], T]) -> T:
        """Call a C library that looks the names up itself, in a thread that has its own /etc/hosts."""
        file = self._folder / "hosts"
        file.write_text("".join(f"{one} {name}\n" for name, addresses in ADDRESSES.items() for one in addresses))

        def call() -> T:
            os.unshare(os.CLONE_NEWNS)
            run("mount", "--no-mtab", "--make-rprivate", "/")
            run("mount", "--no-mtab", "--bind", str(file), "/etc/hosts")
            return function()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(call).result()

    def _forward(self, address: str, is_frozen: threading.Event) -> None:
        listener = self.enter_context(socket.create_server((address, self.port)))
        self.callback(listener.shutdown, socket.SHUT_RDWR)

        def accept() -> None:
            with suppress(OSError):
                while True:
                    threading.Thread(
                        target=self._pass_data, args=(listener.accept()[0], is_frozen), daemon=True
                    ).start()

        threading.Thread(target=accept, daemon=True).start()

    def _pass_data(self, client: socket.socket, is_frozen: threading.Event) -> None:
        is_unix = isinstance(self._server, str)
        with client, socket.socket(socket.AF_UNIX if is_unix else socket.AF_INET) as server, suppress(OSError):
            server.connect(self._server if is_unix else ("127.0.0.1", self._server))
            while True:
                source = select.select([client, server], [], [])[0][0]
                if is_frozen.is_set():
                    self._is_closed.wait()
                    return
                if not (data := source.recv(65_536)):
                    return
                (server if source is client else client).sendall(data)
