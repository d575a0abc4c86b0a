"""Nodes of sora with one database, whose answers overtake each other as on a busy host."""

import random
import re
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import attrs
from twisted.internet import reactor

from sora.core.mailbox import flags
from tests.faults.faulty_proxy import HOST, Direction, FaultAction, FaultyProxy, Piece, ProxyFault
from tests.integration.database import PORT, TEMPLATE, server
from tests.support import warm
from tests.support.blocking_clients import BlockingImapClient, eventually
from tests.support.programs import free_ports
from tests.support.server import TWISTD_WITH_LOGGER, start_sora, stop_sora

PASSWORD: Final = "late-answers"
DELAY_MAX: Final = 0.03
"""Seconds."""
_ERROR_LINE: Final = re.compile(r"\S+ (?:error|critical) |Traceback")
_FLAG_NAMES: Final = {flags.SEEN: "\\Seen", flags.FLAGGED: "\\Flagged", flags.DELETED: "\\Deleted"}
_CONFIGURATION: Final = """
[process]
workers = {workers}
[embedded]
state = "{state}"
[storage]
objects = "{objects}"
[database]
hosts = ["127.0.0.1"]
port = {port}
name = "{database}"
sslmode = "disable"
allow_unsafe = true
[auth]
bcrypt_cost = 10
[shared_mailboxes]
enabled = true
seen_per_user = true
[servers.imap]
addr = "127.0.0.1:{node.imap}"
[servers.pop3]
addr = "127.0.0.1:{node.pop3}"
[servers.http_user_api]
addr = "127.0.0.1:{node.jmap}"
"""
_MESSAGES: Final = """
SELECT b.id, b.name, m.uid, m.email_id, m.size, m.flags, m.keywords
  FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id
 WHERE b.account_id = (SELECT account_id FROM addresses WHERE address = %s) ORDER BY b.id, m.uid
"""


class NodePorts(NamedTuple):
    imap: int
    pop3: int
    jmap: int


class StoredMessage(NamedTuple):
    """A message as the database has it."""

    mailbox: int
    mailbox_name: str
    uid: int
    email: int
    size: int
    flags: frozenset[str]


class LateAnswerFraming:
    """Delays the data of one connection to its client. Data that arrives during a delay follows without another."""

    def __init__(self, proxy: FaultyProxy, faults: list[ProxyFault]) -> None:
        self._chance = random.Random(len(proxy.connections))
        self._delay: ProxyFault | None = None

    def split(self, direction: Direction, data: bytes) -> Iterator[Piece]:
        if direction is Direction.TO_SERVER or (self._delay is not None and not self._delay.released.is_done):
            yield data, None
        else:
            self._delay = ProxyFault(FaultAction.DELAY, seconds=self._chance.uniform(0, DELAY_MAX))
            yield data, self._delay


@attrs.define
class DelayedInstallation:
    """The running nodes."""

    directory: Path
    database: str
    nodes: list[NodePorts]
    connections: ExitStack = attrs.Factory(ExitStack)
    """Closes the connections of `open_imap`."""

    def get_node(self, number: int) -> NodePorts:
        """Return the node of the client with a number."""
        return self.nodes[number % len(self.nodes)]

    def create_accounts(self, *addresses: str) -> None:
        warm.run("make-accounts", str(self.directory / "0.toml"), PASSWORD, *addresses)

    def open_imap(self, number: int, address: str) -> BlockingImapClient:
        """Return a signed-in connection of the client with a number."""
        imap = self.connections.enter_context(closing(BlockingImapClient((HOST, self.get_node(number).imap))))
        imap.run(f"LOGIN {address} {PASSWORD}")
        return imap

    def check_visible(self, check: Callable[[], Any]) -> None:
        """Check an acknowledged change: one node must show it at once, and several soon (guarantee P11)."""
        if len(self.nodes) == 1:
            check()
        else:
            eventually(check)

    def read_messages(self, address: str) -> list[StoredMessage]:
        """Read an account's messages, without the proxy."""
        return [
            StoredMessage(*row, frozenset([name for bit, name in _FLAG_NAMES.items() if bits & bit] + (keywords or [])))
            for *row, bits, keywords in server().execute(self.database, _MESSAGES, (address,))
        ]

    def list_logged_errors(self) -> list[str]:
        lines = (self.directory / "log").read_text("utf-8", "replace").splitlines()
        return [line for line in lines if _ERROR_LINE.match(line)]


@contextmanager
def run_installation(*, node_count: int, workers: int) -> Iterator[DelayedInstallation]:
    """Start the proxy and the nodes. The proxy's reactor runs in a thread, so a process can do this only once."""
    proxy = FaultyProxy(reactor, f"{server().directory}/.s.PGSQL.{PORT}", framing=LateAnswerFraming)
    proxy.start()
    threading.Thread(target=reactor.run, kwargs={"installSignalHandlers": False}, daemon=True).start()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sora-late-")))
        database, nodes = server().create(TEMPLATE), [NodePorts(*free_ports(3)) for _ in range(node_count)]
        for number, node in enumerate(nodes):
            config, places = directory / f"{number}.toml", {"objects": directory / "objects", "port": proxy.port}
            state = directory / f"state-{number}"
            config.write_text(
                _CONFIGURATION.format(workers=workers, state=state, database=database, node=node, **places)
            )
            process = start_sora(config, directory / "log", ports=node, command=(*TWISTD_WITH_LOGGER, "sora"))
            stack.callback(stop_sora, process)
        yield DelayedInstallation(directory, database, nodes)
