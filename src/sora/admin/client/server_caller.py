"""Lets the running server of this host run operations of the HTTP API.

This is how most commands work: opening the database in this process would take five times as much processor time.
"""

from pathlib import Path
from typing import Any

from sora import __version__
from sora.admin.client.operation_caller import (
    Handler,
    OperationPostponed,
    T,
    find_operation,
    make_refusal,
    make_request,
    make_result,
)
from sora.admin.command_audit import describe_command
from sora.admin.terminal import print_note
from sora.app.control.client import ControlRequestRefused, ServerNotRunning, send_control_request
from sora.config.location import locate_server
from sora.core.process_requests import BEGIN_COMMAND, RUN_OPERATION, CommandStart, OperationCall
from sora.rest.operation import Operation, OperationRequest


class ServerOperationCaller:
    """Calls operations over the control socket. The calls block, so that coroutines that use them never wait."""

    def __init__(self, state: Path) -> None:
        """`state` is the server's state directory."""
        self._state = state
        self._printed_notices: set[str] = set()

    async def __call__(self, handler: Handler[T], /, **values: Any) -> T:
        """Call the operation that a handler implements."""
        operation = find_operation(handler)
        request = make_request(operation, values)
        try:
            [answer] = send_control_request(self._state, RUN_OPERATION, _make_call(operation, request), timeout=None)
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


def _make_call(operation: Operation[Any], request: OperationRequest) -> OperationCall:
    return {
        "operation": operation.name,
        "path": request.path,
        "query": request.query,
        "body": request.body.decode("latin-1"),
        "members": request.members,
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
        send_control_request(location.state, BEGIN_COMMAND, command)
    except (ServerNotRunning, ControlRequestRefused):
        return None
    return ServerOperationCaller(location.state)
