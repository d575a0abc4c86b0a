"""Questions to all other nodes, for data that changes too often to be a fact, such as their connections."""

import secrets
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.cluster.members import MemberClaim
from sora.cluster.sealed_messenger import SealedMessenger

QUESTION: Final = "query"
ANSWER: Final = "query result"
"""These names must differ from those of `MembershipMessageKind`."""
ANSWER_TIMEOUT: Final = 3.0
"""Seconds to wait for another node."""


class NodeQuestions:
    """Asks the other nodes, and answers them."""

    log = Logger()

    def __init__(self, messenger: SealedMessenger, reactor: Reactor) -> None:
        self._messenger = messenger
        self._reactor = reactor
        self._waiting: dict[str, Deferred[Any]] = {}
        self.find_answer: Callable[[Any], Awaitable[Any]] | None = None
        """Returns this node's answer to a question."""

    async def ask_nodes(self, nodes: Iterable[MemberClaim], question: Any) -> dict[str, Any]:
        """Return the answers by the names of the nodes; None for a node that is silent."""
        asking = {node.name: aio.start(self._ask_node(node.address, question)) for node in nodes}
        return dict(zip(asking, await aio.gather(asking.values()), strict=True))

    async def _ask_node(self, address: str, question: Any) -> Any:
        number = secrets.token_hex(8)
        answer = self._waiting[number] = Deferred()
        self._messenger.send(address, [QUESTION, self._messenger.own_address, number, question])
        try:
            return await aio.timeout(answer, ANSWER_TIMEOUT, self._reactor, TimeoutError)
        except TimeoutError:
            return None
        finally:
            self._waiting.pop(number, None)

    def receive(self, message: list[Any]) -> None:
        """Handle a question or an answer. Raises `ValueError` if it is malformed."""
        kind, address, number, content = message
        if kind == QUESTION:
            aio.start(self._send_answer(address, number, content)).addErrback(
                lambda failure: self.log.failure("a request of another node failed", failure, event="told-broke")
            )
        elif (answer := self._waiting.pop(str(number), None)) is not None:
            answer.callback(content)

    async def _send_answer(self, address: str, number: str, question: Any) -> None:
        answer = None if self.find_answer is None else await self.find_answer(question)
        # The node may have stopped meanwhile.
        if self.find_answer is not None:
            self._messenger.send(address, [ANSWER, self._messenger.own_address, number, answer])
