"""The requests that `sora-admin`, the HTTP API and the processes of a server send to each other.

Each has a name, the type of its details, and the type of one process's answer. A request travels as a JSON object with
the details and the name. Nodes of the previous release read it too, so names and members must stay.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NotRequired, TypedDict, cast

NAME_KEY: Final = "errand"
"""The member of a message that has the name of its request."""
RequestMessage = dict[str, Any]
"""A request as it travels."""


class ProcessRequest[D: Mapping[str, object], A_co]:
    """A kind of request, with details of the type `D` and answers of the type `A_co`."""

    def __init__(self, name: str, *, is_for_one_server: bool = False) -> None:
        """A request goes to all servers that share a state directory, unless it `is_for_one_server`."""
        self.name = name
        self.is_for_one_server = is_for_one_server

    def make_message(self, details: D) -> RequestMessage:
        """Return the message that asks for this."""
        return {**details, NAME_KEY: self.name}

    def matches(self, message: RequestMessage) -> bool:
        """Tell whether a message asks for this."""
        return message.get(NAME_KEY) == self.name

    def read_details(self, message: RequestMessage) -> D:
        """Return the details of a message that `matches`."""
        return cast(D, {key: value for key, value in message.items() if key != NAME_KEY})


class NoDetails(TypedDict):
    """The details of a request that has none."""


# ------------------------------------------------------------ answered once, by the parent or the only process


class HistorySpan(TypedDict):
    """How far to look back."""

    seconds: int


class HistoryLines(TypedDict):
    """The age of each point in seconds, and the values of each figure at these points."""

    ages: list[float]
    lines: dict[str, list[float | None]]


class LoggedWarning(TypedDict):
    """A warning or an error in the log."""

    time: float
    level: str
    event: str
    message: str
    context: dict[str, str]


class NodeStatus(TypedDict):
    """This node and its cluster, as `GET /cluster/status` describes them."""

    cluster: str
    node: str
    address: str
    state: str
    trouble: str
    leader: str
    others: int
    strain: int
    facts: int


def describe_cluster(status: NodeStatus) -> str:
    """Return the line about the cluster in the health."""
    summary = f"on; {status['others']} other nodes; leader: {status['leader'] or 'none'}"
    return f"{summary}; {status['trouble']}" if status["trouble"] else summary


class KnownNode(TypedDict):
    """A node, as `GET /cluster/members` describes it."""

    node: str
    address: str
    state: str
    leads: bool
    answers_here: bool
    readiness: str


class NodeQuestion(TypedDict):
    """A request for the workers of other nodes: `CONNECTIONS_LIST`, `CONNECTIONS_COUNT` or `COMMAND_LINES`."""

    request: RequestMessage


class NodeAnswers(TypedDict):
    """The name of the node that has asked, and for each other node the answers of its workers, or None."""

    node: str
    others: dict[str, list[Any] | None]


HEALTH: Final = ProcessRequest[NoDetails, str]("health")
"""Why the server cannot serve, or an empty text."""
IMPAIRMENT: Final = ProcessRequest[NoDetails, str]("impairment")
"""Why the server is degraded, or an empty text."""
ASK_OTHER_NODES: Final = ProcessRequest[NodeQuestion, NodeAnswers]("ask other nodes")
HISTORY: Final = ProcessRequest[HistorySpan, HistoryLines]("history", is_for_one_server=True)
RECENT_WARNINGS: Final = ProcessRequest[NoDetails, list[LoggedWarning]]("trouble")
"""The parent collects one answer from each process, the jobs process included."""
CLUSTER_STATUS: Final = ProcessRequest[NoDetails, NodeStatus]("cluster status")
CLUSTER_MEMBERS: Final = ProcessRequest[NoDetails, list[KnownNode]]("cluster members")
CLUSTER_LEAVE: Final = ProcessRequest[NoDetails, None]("cluster leave")

# ------------------------------------------------------------ answered once, by the process with the HTTP API


class CommandStart(TypedDict):
    """A command that is about to call operations. The server refuses it unless both would do the same."""

    version: str
    configuration: str
    """The digest of the configuration file."""
    event: dict[str, Any] | None
    """The entry for the audit trail."""


class CommandEnd(TypedDict):
    """The outcome of a command, for the entry in the audit trail whose id `BEGIN_COMMAND` has returned."""

    event_id: int
    status: int


class CallingCommand(TypedDict):
    """The command that calls an operation, with what its entry in the audit trail has."""

    who: str
    action: str
    event_id: int | None
    """None: the command has no entry."""
    has_account: bool
    parameters: list[str]


class OperationCall(TypedDict):
    """An operation of the HTTP API with its parameters."""

    operation: str
    path: Mapping[str, str]
    query: str
    body: str
    """Octets as Latin-1."""
    members: Mapping[str, Any] | None
    origin: CallingCommand | None


class OperationOutcome(TypedDict):
    """The HTTP status of an operation, with its result or its problem."""

    status: int
    value: Any
    notices: list[str]


BEGIN_COMMAND: Final = ProcessRequest[CommandStart, int | None]("begin command", is_for_one_server=True)
END_COMMAND: Final = ProcessRequest[CommandEnd, None]("end command", is_for_one_server=True)
RUN_OPERATION: Final = ProcessRequest[OperationCall, OperationOutcome]("run operation", is_for_one_server=True)

# ------------------------------------------------------------ answered by each worker; None if one is too slow


class CacheFigures(TypedDict):
    """The body cache of a process. `uptime` is in seconds."""

    process: int
    objects: int
    octets: int
    capacity: int
    hits: int
    misses: int
    uptime: float


class SignInCacheFigures(TypedDict):
    """How many sign-ins are cached, and how often the cache was used."""

    entries: int
    hits: int
    misses: int


# A connection must meet all conditions. `except` has one address in each line, and `lasted` is a minimum in seconds.
# `account` is the permanent id of the account with the `name`, which finds its connections from before a rename too.
# `busiest` is no condition: it sorts a list.
ConnectionFilter = TypedDict(
    "ConnectionFilter",
    {
        "name": str,
        "domain": str,
        "except": str,
        "protocol": str,
        "network": str,
        "session": str,
        "lasted": float,
        "account": str,
        "busiest": bool,
    },
    total=False,
)


class ListedConnection(TypedDict):
    """A connection with a signed-in user."""

    email: str
    protocol: str
    peer: str
    session: str
    duration: NotRequired[float]
    """Seconds. Only an answer to a request with `account` has this and the next."""
    is_master: NotRequired[bool]
    tally: NotRequired[Sequence[Any]]
    """The fields of a `ListedTally`."""


class ConnectionListing(TypedDict):
    """The first connections of a process, and the number of all."""

    total: int
    connections: list[ListedConnection]
    requests: NotRequired[list[ListedConnection]]
    """The HTTP clients with a tally. Each may have one in several processes."""


class CommandLineFilter(TypedDict):
    """The permanent id of an account, and for each process the number of the last line that is known."""

    account: str
    after: dict[str, int]
    refused: NotRequired[bool]


class CommandLines(TypedDict):
    """The lines of one process, ascending by number."""

    process: str
    lines: list[dict[str, Any]]
    """From `ClientCommand.to_line`."""


class ThrottleFilter(TypedDict, total=False):
    """A name or a network; with neither, all of them."""

    name: str
    network: str


class ThrottleFigures(TypedDict):
    """The fields of a `ThrottledParty`."""

    name: str
    network: str
    failures: int
    delay: float
    blocked: float


class BackendChoice(TypedDict):
    """A backend, as HOST or HOST:PORT."""

    backend: str


class BackendFigures(TypedDict):
    """The state of a backend behind a proxy."""

    proxy: str
    backend: str
    state: str
    connections: int
    trouble: str
    pools: list[str]


class UserChoice(TypedDict):
    """The name with which a user signs in."""

    user: str


class UserBinding(UserChoice, BackendChoice):
    """A user and the backend for that user."""


CACHE_STATS: Final = ProcessRequest[NoDetails, CacheFigures | None]("cache stats")
CACHE_PURGE: Final = ProcessRequest[NoDetails, CacheFigures | None]("cache purge")
SIGN_IN_CACHE: Final = ProcessRequest[NoDetails, SignInCacheFigures | None]("sign-ins")
SIGN_IN_QUEUE: Final = ProcessRequest[NoDetails, int | None]("sign-in queue")
CONNECTIONS_LIST: Final = ProcessRequest[ConnectionFilter, ConnectionListing | None]("connections list")
CONNECTIONS_COUNT: Final = ProcessRequest[ConnectionFilter, dict[str, int] | None]("connections count")
CONNECTIONS_KICK: Final = ProcessRequest[ConnectionFilter, int | None]("connections kick")
COMMAND_LINES: Final = ProcessRequest[CommandLineFilter, CommandLines | None]("command lines")
SERVED_CELL: Final = ProcessRequest[NoDetails, str | None]("served cell")
THROTTLE_LIST: Final = ProcessRequest[ThrottleFilter, list[ThrottleFigures] | None]("throttle list")
THROTTLE_CLEAR: Final = ProcessRequest[ThrottleFilter, None]("throttle clear")
BACKENDS_LIST: Final = ProcessRequest[NoDetails, list[BackendFigures] | None]("backends list")
BACKENDS_DRAIN: Final = ProcessRequest[BackendChoice, None]("backends drain")
BACKENDS_MAINTENANCE: Final = ProcessRequest[BackendChoice, int | None]("backends maintenance")
BACKENDS_UNDRAIN: Final = ProcessRequest[BackendChoice, None]("backends undrain")
AFFINITY_LIST: Final = ProcessRequest[NoDetails, dict[str, str] | None]("affinity list")
AFFINITY_SET: Final = ProcessRequest[UserBinding, None]("affinity set")
AFFINITY_DELETE: Final = ProcessRequest[UserChoice, None]("affinity delete")

# ------------------------------------------------------------ only from the parent to one worker


class ThrottleHandOver(TypedDict):
    """The state of another worker's throttle."""

    told: dict[str, Any]


WORKER_HEALTH: Final = ProcessRequest[NoDetails, str]("tell health")
WORKER_IMPAIRMENT: Final = ProcessRequest[NoDetails, str]("tell impairment")
EXPORT_THROTTLE: Final = ProcessRequest[NoDetails, dict[str, Any]]("tell sign-ins")
IMPORT_THROTTLE: Final = ProcessRequest[ThrottleHandOver, None]("hear sign-ins")
