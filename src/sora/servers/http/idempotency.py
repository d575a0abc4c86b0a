"""Repeated API calls: a call with the Idempotency-Key of an earlier one is not run again, but gets its answer."""

import hashlib
import hmac
import re
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Any, Final

from twisted.logger import Logger

from sora.core.errors import SoraError
from sora.rest.operation import Operation
from sora.rest.problem import RequestProblem
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.operation_runner import make_problem_answer
from sora.storage.interfaces.api_keys import ApiCall, ApiKeyStore, EarlierCall, RepeatableCall

RECORDED_PATH_MAX: Final = 1_000
"""Characters of a path that are recorded."""
_KEY_PATTERN: Final = re.compile(r"[!-~]{1,255}\Z")
_UNSAFE_CHARACTER: Final = re.compile(r"[^!-~]")


def make_call_record(request: HttpRequestData, key: str) -> ApiCall:
    """Return the record of a request; `key` is the name of the caller's key."""
    path = request.uri.partition("?")[0]
    return ApiCall(
        key=key,
        peer=request.peer,
        method=_UNSAFE_CHARACTER.sub("?", request.method)[:20],
        path=_UNSAFE_CHARACTER.sub("?", path)[:RECORDED_PATH_MAX],
    )


def find_repeatable(request: HttpRequestData, secret: bytes) -> RepeatableCall | None:
    """Return the name and the digest of a call that may be repeated; None without one. Raises `RequestProblem`."""
    token = request.headers.get("idempotency-key")
    if token is None or request.method != "POST":
        return None
    if not _KEY_PATTERN.match(token):
        raise RequestProblem(HTTPStatus.BAD_REQUEST, "Idempotency-Key must be 1 to 255 visible ASCII characters")
    # Bodies contain passwords, which must not be guessable from the digest in the database.
    mac = hmac.new(secret, request.uri.encode("latin-1", "replace") + b"\0" + request.body, hashlib.sha256)
    return RepeatableCall(token, mac.digest())


async def run_recorded(
    keys: ApiKeyStore,
    call: ApiCall,
    repeatable: RepeatableCall | None,
    operation: Operation[Any],
    run: Callable[[], Awaitable[HttpAnswer]],
    *,
    keep: float,
    log: Logger,
) -> HttpAnswer:
    """Record a call, run it, and record its result; a repeated call gets the recorded answer instead."""
    call_record = await keys.begin_call(call, repeatable, keep=keep)
    if isinstance(call_record, EarlierCall):
        return _repeat_answer(call_record, repeatable)
    answer = await run()
    lasting = repeatable is not None and answer.status < HTTPStatus.INTERNAL_SERVER_ERROR
    encoded_answer = None if operation.secret and answer.status < HTTPStatus.BAD_REQUEST else _encode_answer(answer)
    try:
        await keys.end_call(call_record, int(answer.status), encoded_answer if lasting else None, repeatable=lasting)
    except SoraError as error:
        log.warn("the result of an API call could not be recorded: {error}", event="call-end-unnoted", error=error)
    return answer


def _repeat_answer(earlier: EarlierCall, repeatable: RepeatableCall | None) -> HttpAnswer:
    if repeatable is None or not hmac.compare_digest(earlier.digest, repeatable.digest):
        detail = "this Idempotency-Key was already used for a different request"
        return make_problem_answer(RequestProblem(HTTPStatus.UNPROCESSABLE_ENTITY, detail, code="KeyReused"))
    if earlier.status is None:
        detail = "the first call with this Idempotency-Key is still running"
        return make_problem_answer(
            RequestProblem(HTTPStatus.CONFLICT, detail, code="UnderWay", headers=[(b"retry-after", b"1")])
        )
    if earlier.answer is None:
        detail = "the call succeeded, and its answer contained a secret that is shown only once"
        return make_problem_answer(RequestProblem(HTTPStatus.CONFLICT, detail, code="ShownOnce"))
    media_type, _, body = earlier.answer.partition(b"\n")
    return HttpAnswer(earlier.status, body, media_type, [(b"idempotency-replayed", b"true")])


def _encode_answer(answer: HttpAnswer) -> bytes:
    return answer.media_type + b"\n" + answer.body
