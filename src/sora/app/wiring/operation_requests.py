"""Runs operations of the HTTP API for `sora-admin`, which asks the running server over its control socket.

A command that opened the database itself would need five times as much processor time.
"""

from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus

from sora.administration.caller import ApiServices
from sora.administration.operations.table import OPERATIONS
from sora.administration.runner import prepare_call, run_call
from sora.app.wiring.operations import make_local_administrator
from sora.core.errors import SoraError
from sora.core.processes.process_requests import (
    BEGIN_COMMAND,
    END_COMMAND,
    RUN_OPERATION,
    OperationCall,
    OperationOutcome,
    RequestMessage,
)
from sora.rest.json_values import to_json_value
from sora.rest.operation import OperationReply, OperationRequest, parse_request
from sora.rest.problem import RequestProblem, make_error_problem
from sora.storage.interfaces.audit_trail import AuditEvent


class OperationRequests:
    """Answers `BEGIN_COMMAND`, `RUN_OPERATION` and `END_COMMAND` with the server's own services."""

    def __init__(self, services: ApiServices) -> None:
        self._audit_trail = services.store.audit_trail
        self._caller = make_local_administrator(services)
        self._operations = {operation.name: operation for operation in OPERATIONS}

    async def run(self, request: RequestMessage) -> OperationOutcome | int | None:
        """Run a request, and return its answer. Raises `SoraError` and `ValueError`."""
        if BEGIN_COMMAND.matches(request):
            event = BEGIN_COMMAND.read_details(request)["event"]
            if event is None:
                return None
            return await self._audit_trail.begin_event(AuditEvent(at=datetime.now(UTC), **event))
        if END_COMMAND.matches(request):
            end = END_COMMAND.read_details(request)
            await self._audit_trail.end_event(end["event_id"], end["status"])
            return None
        return await self._run_operation(RUN_OPERATION.read_details(request))

    async def _run_operation(self, call: OperationCall) -> OperationOutcome:
        operation = self._operations[call["operation"]]
        operation_request = OperationRequest(
            call["path"], call["query"], call["body"].encode("latin-1"), members=call["members"]
        )
        parse_command = partial(parse_request, operation.command, operation_request)
        try:
            done = await run_call(prepare_call(self._caller, operation, parse_command, call.get("origin")))
        except SoraError as error:
            return _make_problem_answer(make_error_problem(error))
        except RequestProblem as problem:
            return _make_problem_answer(problem)
        status, result = operation.status, done.value
        if isinstance(result, OperationReply):
            status, result = result.status, result.value
        value = result.decode("latin-1") if isinstance(result, bytes) else to_json_value(result)
        return {"status": status, "value": value, "notices": done.notices}


def _make_problem_answer(problem: RequestProblem) -> OperationOutcome:
    return {"status": HTTPStatus(problem.status), "value": problem.to_dict(), "notices": []}
