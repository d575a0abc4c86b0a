"""Operations that show this server's recent activity, warnings and errors."""

from datetime import UTC, datetime

import attrs

from sora.administration.caller import AdministrationCaller
from sora.core.processes.process_requests import HISTORY, RECENT_WARNINGS, HistorySpan, NoDetails
from sora.rest.operation import NoParameters, OperationList, query
from sora.rest.value_kinds import integer

OPERATIONS = OperationList()


@attrs.frozen
class Figure:
    """The values of one figure over time; null: unknown."""

    name: str
    values: tuple[float | None, ...]


@attrs.frozen
class History:
    """The figures of the server that answers, oldest first."""

    ages: tuple[float, ...]
    """The age of each point in seconds."""
    figures: tuple[Figure, ...]


@attrs.frozen
class Since:
    seconds: int = query(integer(60, 86_400), "How many seconds to look back.", 3_600)


@OPERATIONS.add("GET", "/stats/history", in_domain=False)
async def get_history(caller: AdministrationCaller, command: Since) -> History:
    """Return this server's activity of the last hours, in at most 240 points.

    connections, uploads, outgoing and blocked are as they were then; delivered, undelivered, signed_in and refused are
    for each minute; commands and statements are the milliseconds in which 95 % of them were answered.
    """
    (answer,) = await caller.services.ask_processes(HISTORY, HistorySpan(seconds=command.seconds))
    figures = tuple(Figure(name, tuple(values)) for name, values in answer["lines"].items())
    return History(tuple(answer["ages"]), figures)


@attrs.frozen
class Trouble:
    """A warning or an error in the log."""

    at: datetime
    level: str
    event: str
    """The name of the event in the documentation."""
    message: str
    slot: str = ""
    """The process of the server that logged the event."""
    protocol: str = ""
    session: str = ""
    peer: str = ""
    account: str = ""


@attrs.frozen
class Troubles:
    """The latest warnings and errors."""

    entries: tuple[Trouble, ...]


@OPERATIONS.add("GET", "/log/trouble", in_domain=False)
async def list_trouble(caller: AdministrationCaller, command: NoParameters) -> Troubles:
    """List the latest warnings and errors of this server."""
    all_events = [
        event for events in await caller.services.ask_processes(RECENT_WARNINGS, NoDetails()) for event in events
    ]
    all_events.sort(key=lambda event: event["time"], reverse=True)
    return Troubles(
        tuple(
            Trouble(
                datetime.fromtimestamp(event["time"], UTC),
                event["level"],
                event["event"],
                event["message"],
                **event["context"],
            )
            for event in all_events[:100]
        )
    )
