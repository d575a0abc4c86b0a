"""An S3 server with random faults: it fails as real ones do, answers wrongly, and can be stopped and started again.

It is `tests.integration.s3.fake_s3`, which checks signatures and checksums, with a fault chosen for each request.
"""

import random
from collections import Counter
from collections.abc import Callable
from enum import Enum
from typing import Any, Final

from twisted.web.http import Request
from twisted.web.server import NOT_DONE_YET

from sora import aio
from tests.integration.s3.fake_s3 import ACCESS, REGION, SECRET, FakeS3, Fault, Server


class AnswerFault(Enum):
    """Faults of single requests beyond `fake_s3.Fault`."""

    SLOW = "the answer is delayed"
    ERROR_IN_200 = "status 200 with an error in the body"
    NOT_FOUND_YET = "a new object is not found for some requests"
    WRONG_LENGTH = "HEAD and GET have a wrong length"
    WRONG_OCTETS = "one bit of the object is changed"
    RESET_AFTER_CHANGE = "the request is executed, and the connection is reset before the answer"


S3Fault = Fault | AnswerFault
TEMPORARY_FAULTS: Final = (
    *(Fault.UNAVAILABLE, Fault.INTERNAL, Fault.THROTTLED, Fault.RESET, Fault.TRUNCATED, Fault.WRONG_TAG),
    *(Fault.DROPPED, AnswerFault.SLOW, AnswerFault.ERROR_IN_200, AnswerFault.NOT_FOUND_YET),
    AnswerFault.RESET_AFTER_CHANGE,
)
"""Faults from which a client must soon recover by itself."""
_DELAY: Final = 0.2
_NOT_FOUND_COUNT: Final = 4
"""How often a new object is not found."""


class RandomS3Faults:
    """Draws a fault with probability `rate` for each request, always the same from one seed."""

    def __init__(self, seed: int, rate: float, faults: tuple[S3Fault, ...] = TEMPORARY_FAULTS) -> None:
        self._random = random.Random(f"{seed}/s3")
        self._rate = rate
        self._faults = faults

    def __call__(self, request: Request) -> S3Fault:
        return self._random.choice(self._faults) if self._random.random() < self._rate else Fault.NONE


class FaultyS3(FakeS3):
    """The HTTP resource of the bucket."""

    def __init__(self, reactor: Any) -> None:
        super().__init__()
        self._reactor = reactor
        self.choose_fault: Callable[[Request], S3Fault] = lambda _: Fault.NONE
        self.fault_counts: Counter[S3Fault] = Counter()
        self.holds_request: Callable[[str], bool] = lambda _: False
        """Returns for the method of a new request whether the request is neither executed nor answered."""
        self._not_found_counts: dict[str, int] = {}
        """How often new objects are still not found, by path."""

    def render(self, request: Any) -> Any:
        """Handle a request with its fault."""
        if self.holds_request(request.method.decode()):
            request.notifyFinish().addErrback(lambda _: None)
            return NOT_DONE_YET
        fault = self.choose_fault(request)
        self.fault_counts[fault] += 1
        self.faults = lambda _: fault if isinstance(fault, Fault) else Fault.NONE
        if isinstance(fault, Fault):
            return self._render_object(request)
        if fault is AnswerFault.SLOW:
            request.notifyFinish().addErrback(lambda _: None)
            self._reactor.callLater(_DELAY, self._render_later, request)
            return NOT_DONE_YET
        if fault is AnswerFault.NOT_FOUND_YET and request.method == b"PUT":
            self._not_found_counts[request.uri.decode()] = _NOT_FOUND_COUNT
            return self._render_object(request)
        if fault is AnswerFault.RESET_AFTER_CHANGE:
            super().render(request)
            request.notifyFinish().addErrback(lambda _: None)
            request.transport.abortConnection()
            return NOT_DONE_YET
        return self._render_wrongly(request, fault)

    def _render_wrongly(self, request: Any, fault: AnswerFault) -> Any:
        if fault is AnswerFault.ERROR_IN_200 and request.method != b"HEAD":
            return b"<Error><Code>InternalError</Code><Message>requested by the test</Message></Error>"
        answer = self._render_object(request)
        if not isinstance(answer, bytes) or request.method not in (b"GET", b"HEAD") or request.code >= 300:
            return answer
        if fault is AnswerFault.WRONG_LENGTH:
            if request.method == b"HEAD":
                request.setHeader("content-length", "7")
            return answer[: len(answer) // 2]
        if fault is AnswerFault.WRONG_OCTETS and answer:
            return bytes([answer[0] ^ 1]) + answer[1:]
        return answer

    def _render_object(self, request: Request) -> Any:
        """Handle a request without a further fault, unless its object is not to be found yet."""
        path = request.uri.decode()
        if self._not_found_counts.get(path, 0) and request.method in (b"GET", b"HEAD"):
            self._not_found_counts[path] -= 1
            request.setResponseCode(404)
            return b"" if request.method == b"HEAD" else b"<Error><Code>NoSuchKey</Code></Error>"
        return super().render(request)

    def _render_later(self, request: Any) -> None:
        if request.transport is None or getattr(request, "_disconnected", False):
            return
        answer = self._render_object(request)
        if answer is not NOT_DONE_YET:
            request.write(answer)
            request.finish()


class FaultyS3Server(Server):
    """A `FaultyS3` on loopback that can be stopped and started again on the same port."""

    def __init__(self, reactor: Any) -> None:
        self.s3: FaultyS3 = FaultyS3(reactor)
        self._reactor = reactor
        super().__init__(reactor, resource=self.s3)

    @aio.returns_deferred
    async def stop_listening(self) -> None:
        """Close the port and reset every connection."""
        await self.stop()

    def listen_again(self) -> None:
        """Listen on the same port again, with all objects."""
        port = int(self.endpoint.rpartition(":")[2])
        self._port = self._reactor.listenTCP(port, self._port.factory, interface="127.0.0.1")


def make_s3_settings(server: Server, *, stalls: bool) -> str:
    """Return the table `[s3]` for a server. If it `stalls` requests, their timeout is short."""
    timeouts = 'timeout = "1s"\ndeadline = "10s"\n' if stalls else ""
    return (
        f'[s3]\nendpoint = "{server.endpoint}"\ndisable_tls = true\nbucket = "mail"\nregion = "{REGION}"\n'
        f'path_style = true\naccess_key = "{ACCESS}"\nsecret_key = "{SECRET}"\n{timeouts}'
    )
