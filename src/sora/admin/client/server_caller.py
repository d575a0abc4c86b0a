"""Lets the running server of this host run operations of the HTTP API.

This is how most commands work: opening the database in this process would take five times as much processor time.
"""

from functools import partial
from pathlib import Path
from typing import Any

from sora import __version__
from sora.admin.client.operation_caller import (
    Handler,
    OperationPostponed,
    find_operation,
    make_refusal,
    make_request,
    make_result,
)
from sora.admin.command_audit import describe_command, describe_origin, get_command_record
from sora.admin.terminal import print_note
from sora.app.control.client import ControlRequestRefused, ServerNotRunning, send_control_request
from sora.config.location import locate_server
from sora.core.processes.process_requests import (
    BEGIN_COMMAND,
    END_COMMAND,
    RUN_OPERATION,
    CallingCommand,
    CommandEnd,
    CommandStart,
    OperationCall,
)
from sora.rest.operation import Operation, OperationRequest


class ServerOperationCaller:
    """Calls operations over the control socket. The calls block, so that coroutines that use them never wait."""

    def __init__(self, state: Path) -> None:
        """`state` is the server's state directory."""
        self._state = state
        self._origin = describe_origin()
        self._printed_notices: set[str] = set()

    async def __call__[T](self, handler: Handler[T], /, **values: Any) -> T:
        """Call the operation that a handler implements."""
        operation = find_operation(handler)
        call = _make_call(operation, make_request(operation, values), self._origin)
        try:
            [answer] = send_control_request(self._state, RUN_OPERATION, call, timeout=None)
        except ControlRequestRefused as error:
            raise OperationPostponed(f"the server did not complete this: {error}") from None
        status, value = answer["status"], answer["value"]
        if status != operation.status and status not in operation.other_statuses:
            raise make_refusal(status, value)
        for notice in sorted(set(answer.get("notices", ())) - self._printed_notices):
            self._printed_notices.add(notice)
            print_note(f"warning: {notice}")
        return make_result(operation, status, value)  # type: ignore[no-any-return]

    def close(self) -> None:
        """Do nothing: each call has a connection of its own."""


def _make_call(operation: Operation[Any], request: OperationRequest, origin: CallingCommand | None) -> OperationCall:
    return {
        "operation": operation.name,
        "path": request.path,
        "query": request.query,
        "body": request.body.decode("latin-1"),
        "members": request.members,
        "origin": origin,
    }


def connect_to_server(config: Path | None, state: Path | None, *, is_recorded: bool) -> ServerOperationCaller | None:
    """Return a caller for the server that runs with a configuration.

    None: no such server runs, it has read another configuration file, or it has another version. `is_recorded`: the
    command is recorded in the audit log.
    """
    location = locate_server(config, state)
    if location is None:
        return None
    event = describe_command() if is_recorded else None
    command: CommandStart = {"version": __version__, "configuration": location.digest, "event": event}
    try:
        [event_id] = send_control_request(location.state, BEGIN_COMMAND, command)
    except ServerNotRunning, ControlRequestRefused:
        return None
    if event_id is not None:
        get_command_record().event_id = event_id
        get_command_record().write_outcome = partial(_end_command, location.state, event_id)
    return ServerOperationCaller(location.state)


async def _end_command(state: Path, event_id: int, status: int) -> None:
    try:
        send_control_request(state, END_COMMAND, CommandEnd(event_id=event_id, status=status))
    except ControlRequestRefused as error:
        raise OperationPostponed(str(error)) from None
