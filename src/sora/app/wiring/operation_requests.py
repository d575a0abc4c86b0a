"""Runs operations of the HTTP API for `sora-admin`, which asks the running server over its control socket.

A command that opened the database itself would need five times as much processor time.
"""

from datetime import UTC, datetime
from http import HTTPStatus

from sora.administration.caller import ApiServices
from sora.administration.cell_routing import route_caller
from sora.administration.operations.table import OPERATIONS
from sora.app.wiring.operations import make_local_administrator
from sora.core.errors import SoraError
from sora.core.process_requests import BEGIN_COMMAND, RUN_OPERATION, OperationOutcome, RequestMessage
from sora.rest.json_values import to_json_value
from sora.rest.operation import OperationReply, OperationRequest, parse_request
from sora.rest.problem import RequestProblem, make_error_problem
from sora.storage.interfaces.audit_trail import AuditEvent


class OperationRequests:
    """Answers `BEGIN_COMMAND` and `RUN_OPERATION` with the server's own services."""

    def __init__(self, services: ApiServices) -> None:
        self._audit_trail = services.store.audit_trail
        self._caller = make_local_administrator(services)
        self._operations = {operation.name: operation for operation in OPERATIONS}

    async def run(self, request: RequestMessage) -> OperationOutcome | None:
        """Run a request, and return the status and value of the operation. Raises `SoraError` and `ValueError`."""
        if BEGIN_COMMAND.matches(request):
            if (event := BEGIN_COMMAND.read_details(request)["event"]) is not None:
                await self._audit_trail.write_events([AuditEvent(at=datetime.now(UTC), **event)])
            return None
        call = RUN_OPERATION.read_details(request)
        operation = self._operations[call["operation"]]
        operation_request = OperationRequest(
            call["path"], call["query"], call["body"].encode("latin-1"), members=call["members"]
        )
        status = operation.status
        try:
            command = parse_request(operation.command, operation_request)
            caller = await route_caller(self._caller, operation, command)
            result = await operation.handler(caller, command)
        except SoraError as error:
            return _make_problem_answer(make_error_problem(error))
        except RequestProblem as problem:
            return _make_problem_answer(problem)
        if isinstance(result, OperationReply):
            status, result = result.status, result.value
        value = result.decode("latin-1") if isinstance(result, bytes) else to_json_value(result)
        return {"status": status, "value": value, "notices": sorted(caller.notices)}


def _make_problem_answer(problem: RequestProblem) -> OperationOutcome:
    return {"status": HTTPStatus(problem.status), "value": problem.to_dict(), "notices": []}
