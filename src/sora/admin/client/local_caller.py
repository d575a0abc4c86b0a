"""Runs operations of the HTTP API in this process, with direct access to the database."""

import time
from collections.abc import Mapping
from functools import cache, partial
from typing import TYPE_CHECKING, Any, NoReturn, cast

import attrs

from sora.admin.client.operation_caller import Handler, OperationCaller, find_operation, make_declined, make_request
from sora.admin.command_audit import describe_origin
from sora.admin.terminal import print_note
from sora.administration.caller import ApiServices, BlockingRun, OperationStorage
from sora.administration.runner import prepare_call, run_call
from sora.app.control.client import ControlRequestRefused, send_control_request
from sora.app.hostname import find_hostname
from sora.app.wiring.operations import add_cells, make_api_services, make_local_administrator
from sora.config import host_resources
from sora.config.model import Configuration
from sora.core.errors import Impossible
from sora.core.processes.process_requests import ProcessRequest
from sora.rest.operation import parse_request
from sora.rest.problem import RequestProblem

if TYPE_CHECKING:
    from collections.abc import Callable

    from sora.aio import Reactor
    from sora.app.wiring.services import ProcessServices


class LocalOperationCaller:
    """Runs operations in this process."""

    def __init__(self, services: ApiServices) -> None:
        self._caller = make_local_administrator(services)
        self._origin = describe_origin()
        self._printed_notices: set[str] = set()

    async def __call__[T](self, handler: Handler[T], /, **values: Any) -> T:
        """Run the operation that a handler implements."""
        operation = find_operation(handler)
        parse_command = partial(parse_request, operation.command, make_request(operation, values))
        try:
            result = await run_call(prepare_call(self._caller, operation, parse_command, self._origin))
        except RequestProblem as found:
            raise make_declined(found.status, found.detail) from None
        for notice in sorted(set(result.notices) - self._printed_notices):
            self._printed_notices.add(notice)
            print_note(f"warning: {notice}")
        return cast("T", result.value)


class _WallClock:
    """A clock with the time of day, but without timers."""

    seconds = staticmethod(time.time)


class _NoStorage:
    """The storage of a command whose operations only ask the running server."""

    def _refuse(self) -> NoReturn:
        raise RuntimeError("the operation needs a database that was not opened")

    store = objects = bodies = user_directory = cell_router = cell_name = property(_refuse)


def make_local_caller(configuration: Configuration, storage: Any, reactor: Reactor) -> OperationCaller:
    """Return a caller that runs operations with the `OpenStorage` of a command."""
    from twisted.internet.defer import maybeDeferred
    from twisted.internet.interfaces import IReactorThreads

    from sora import aio

    run_in_thread: Any = maybeDeferred
    if IReactorThreads.providedBy(reactor):
        reactor.suggestThreadPoolSize(host_resources.count_usable_processors())
        run_in_thread = partial(aio.run_in_thread, reactor, reactor.getThreadPool())

    @cache
    def load_services() -> ProcessServices:
        from sora.app.wiring.services import ParsingInThreads, ProcessServices

        return ProcessServices(configuration, storage, reactor, ParsingInThreads(run_in_thread))

    services = _make_services(configuration, storage, reactor, load_services, run_in_thread)
    return LocalOperationCaller(add_cells(services, configuration, storage, reactor, load_services))


def make_caller_without_database(configuration: Configuration) -> OperationCaller:
    """Return a caller for operations that only ask the running server. They need neither a database nor a reactor."""
    missing: Any = None
    clock = cast("Reactor", _WallClock())
    services = _make_services(configuration, _NoStorage(), clock, missing, missing)
    return LocalOperationCaller(attrs.evolve(services, has_database=False))


def _make_services(
    configuration: Configuration,
    storage: OperationStorage,
    clock: Reactor,
    load_services: Callable[[], ProcessServices],
    run_in_thread: BlockingRun,
) -> ApiServices:
    async def ask_processes[D: Mapping[str, object], A](request: ProcessRequest[D, A], details: D) -> list[A]:
        try:
            return send_control_request(configuration.embedded.state, request, details)
        except ControlRequestRefused as error:
            raise Impossible(str(error)) from None

    services = make_api_services(
        configuration,
        storage,
        clock,
        load_services=load_services,
        run_in_thread=run_in_thread,
        run_parsing=run_in_thread,
        ask_processes=ask_processes,
        hostname=find_hostname(configuration),
    )
    return attrs.evolve(services, now=clock.seconds)
