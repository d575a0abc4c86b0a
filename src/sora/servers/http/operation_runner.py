"""Runs operations, and converts their results and errors to answers."""

import json
from collections.abc import Awaitable, Mapping
from http import HTTPStatus
from typing import Any, Final

from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import SoraError, Temporary
from sora.rest import problem
from sora.rest.json_values import list_json_members, to_json_value
from sora.rest.operation import Operation, OperationReply, OperationRequest, parse_request
from sora.rest.problem import RETRY_LATER, RequestProblem, make_error_problem
from sora.servers.http.exchange import HttpAnswer, HttpRequestData

OPERATION_TIMEOUT: Final = 120.0
"""Seconds that an operation may take."""
_MEMBERS_PER_TURN: Final = 2_000
"""Members of a list in an answer that are encoded between two pauses."""


async def answer_operation(
    operation: Operation[Any], work: Awaitable[Any], *, clock: IReactorTime, log: Logger
) -> HttpAnswer:
    """Await the work of an operation and return its answer. Errors become answers; only cancellation is raised."""
    try:
        result = await aio.timeout(aio.start(work), OPERATION_TIMEOUT, clock, _make_timeout_error)
    except CancelledError:
        raise
    except RequestProblem as request_problem:
        return make_problem_answer(request_problem)
    except SoraError as error:
        return make_problem_answer(make_error_problem(error))
    except Exception:  # noqa: BLE001  the boundary: a bug must neither end the server nor be told to a peer
        log.failure("the operation {name} failed unexpectedly", event="operation-broke", name=operation.name)
        return INTERNAL_ERROR_ANSWER
    if isinstance(result, HttpAnswer):
        return result
    if operation.answer is None:
        return HttpAnswer(HTTPStatus.NO_CONTENT)
    if isinstance(result, OperationReply):
        headers = [RETRY_LATER] if result.status == HTTPStatus.SERVICE_UNAVAILABLE else []
        return HttpAnswer(result.status, encode_json(to_json_value(result.value)), headers=headers)
    if isinstance(result, bytes):
        return HttpAnswer(operation.status, result, operation.media_type.encode())
    return HttpAnswer(operation.status, await _encode_result(result, clock))


async def _encode_result(result: Any, clock: IReactorTime) -> bytes:
    """Return an operation's result as a line of JSON. Other clients have a turn within its long lists."""

    def is_long(member: Any) -> bool:
        return isinstance(member, list | tuple) and len(member) > _MEMBERS_PER_TURN

    members = list_json_members(result)
    if not any(is_long(member) for _, member in members):
        return encode_json(to_json_value(result))
    pieces: list[bytes] = []
    for name, member in members:
        pieces.append(b'%b"%b":' % (b"," if pieces else b"{", name.encode()))
        if not is_long(member):
            pieces.append(encode_json(to_json_value(member)).rstrip())
            continue
        for at in range(0, len(member), _MEMBERS_PER_TURN):
            listed = encode_json(to_json_value(member[at : at + _MEMBERS_PER_TURN])).rstrip()
            pieces += (b"," if at else b"[", listed[1:-1])
            await aio.sleep(clock, 0)
        pieces.append(b"]")
    return b"".join([*pieces, b"}\n"])


def parse_call(operation: Operation[Any], request: HttpRequestData, values: Mapping[str, str], body_max: int) -> Any:
    """Return the command of a request; `values` are those in its path. Raises `RequestProblem`."""
    if request.size > body_max:
        detail = f"the body has {request.size} bytes, more than the limit of {body_max}"
        raise RequestProblem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, detail)
    check_body_kept(request)
    operation_request = OperationRequest(values, request.uri.partition("?")[2], request.body, request.headers)
    return parse_request(operation.command, operation.convert_request(operation_request))


def check_body_kept(request: HttpRequestData) -> None:
    """Raise `RequestProblem` if the body of a request was not kept.

    This happens if its sender could not be authenticated while the body arrived.
    """
    if len(request.body) != request.size:
        raise _NO_ROOM_PROBLEM


def _make_timeout_error() -> Exception:
    return Temporary(f"the operation took longer than {OPERATION_TIMEOUT:g} seconds; check whether it was completed")


def make_problem_answer(request_problem: RequestProblem) -> HttpAnswer:
    """Return the answer to a refused request."""
    return HttpAnswer(
        request_problem.status, encode_json(request_problem.to_dict()), problem.CONTENT_TYPE, request_problem.headers
    )


def make_error_answer(error: Exception, log: Logger) -> HttpAnswer:
    """Return the answer to a request that ended with an error. Bugs are logged, and not shown to the peer.

    Call this in the `except` block of the error, so that the log has its traceback.
    """
    if isinstance(error, RequestProblem):
        return make_problem_answer(error)
    if isinstance(error, SoraError):
        return make_problem_answer(make_error_problem(error))
    log.failure("an HTTP request failed unexpectedly", event="request-broke")
    return INTERNAL_ERROR_ANSWER


def encode_json(value: Any) -> bytes:
    """Return a value as a line of JSON in UTF-8."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode("utf-8", "replace") + b"\n"


INTERNAL_ERROR_ANSWER: Final = make_problem_answer(RequestProblem(HTTPStatus.INTERNAL_SERVER_ERROR, "internal error"))
"""The answer after a bug was logged."""
_NO_ROOM_PROBLEM: Final = RequestProblem(
    HTTPStatus.SERVICE_UNAVAILABLE, "too many large requests at once", code="NoRoom", headers=[RETRY_LATER]
)
NO_ROOM_ANSWER: Final = make_problem_answer(_NO_ROOM_PROBLEM)
"""The answer to a request whose body was not kept."""
