"""Starts the servers that are to be measured, in a temporary directory."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import attrs

from bench.guide_settings import read_guide_settings
from bench.report import print_line
from bench.servers.cyrus import CyrusServer
from bench.servers.dovecot import DovecotMdboxServer, DovecotServer, DovecotSyncingServer, DovecotXapianServer
from bench.servers.proxies import DovecotProxy, HaProxy, ProxyServer, SoraProxy
from bench.servers.server import Server, ServerUnavailable
from bench.servers.sora import SoraServer
from bench.slow_sync import compile_slow_sync

_MAIL_SERVERS: dict[str, type[Server]] = {
    server.name: server
    for server in (
        SoraServer,
        DovecotServer,
        DovecotMdboxServer,
        DovecotSyncingServer,
        DovecotXapianServer,
        CyrusServer,
    )
}
_PROXIES: dict[str, type[ProxyServer]] = {proxy.name: proxy for proxy in (SoraProxy, DovecotProxy, HaProxy)}
OTHER_SORA = "sora-other"
"""The name of the sora of another checkout."""
SERVER_NAMES = (*_MAIL_SERVERS, *_PROXIES)


@attrs.frozen
class ServerSelection:
    """The names of the servers to measure, and the configuration of sora."""

    names: Sequence[str]
    sora_settings: str = ""
    """TOML whose tables replace those of the guides."""
    sora_workers: int | None = None
    """None: the default of sora."""
    sync_seconds: float = 0.0
    """The least time that each sync of a file takes, for all servers."""
    checkout: Path | None = None
    """The source tree of `OTHER_SORA`."""


def _make_server(name: str, directory: Path, selection: ServerSelection, running: Sequence[Server]) -> Server:
    """Create a server object; a proxy gets the first running server as its backend."""
    if name in _PROXIES:
        if not running:
            raise ServerUnavailable("a proxy needs another server before it in the list")
        return _PROXIES[name](directory, running[0])
    if name in (SoraServer.name, OTHER_SORA):
        checkout = selection.checkout if name == OTHER_SORA else None
        sora = SoraServer(
            directory, read_guide_settings(None, selection.sora_settings), selection.sora_workers, checkout
        )
        sora.name = name
        return sora
    return _MAIL_SERVERS[name](directory)


@contextlib.contextmanager
def start_servers(selection: ServerSelection) -> Iterator[list[Server]]:
    """Start the selected servers, and stop them at the end. Servers that are unavailable are left out."""
    with contextlib.ExitStack() as stack:
        temporary = tempfile.TemporaryDirectory(prefix="mail-bench-", ignore_cleanup_errors=True)
        root = Path(stack.enter_context(temporary))
        # Some servers read their files under system users of their own.
        root.chmod(0o755)
        slow_sync = compile_slow_sync(root, selection.sync_seconds) if selection.sync_seconds else None
        running: list[Server] = []
        for name in selection.names:
            directory = root / name
            directory.mkdir()
            try:
                server = _make_server(name, directory, selection, running)
                server.slow_sync = slow_sync
                stack.callback(server.stop)
                server.set_up()
                server.follow_guides()
            except ServerUnavailable as error:
                print_line(f"{name} is left out: {error}")
                continue
            print_line(f"{name} {server.version} is running" if server.version else f"{name} is running")
            running.append(server)
        if not running:
            raise SystemExit("none of the selected servers is available")
        yield running
