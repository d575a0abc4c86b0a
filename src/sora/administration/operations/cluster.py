"""Operations on the cluster, as seen by the node that answers."""

import attrs

from sora.administration.caller import AdministrationCaller
from sora.core.processes.process_requests import CLUSTER_LEAVE, CLUSTER_MEMBERS, CLUSTER_STATUS, NoDetails
from sora.rest.operation import NoParameters, OperationList

OPERATIONS = OperationList()


@attrs.frozen
class ClusterStatus:
    """The node that answers, and its cluster."""

    cluster: str
    node: str
    address: str
    """Where other nodes reach this node; empty until it has met one."""
    state: str
    """`alive`, `left`, or `refused` while another node has its name."""
    trouble: str
    leader: str
    others: int
    """The number of other nodes."""
    strain: int
    """How unreliable this node's own connection seems, from 0 (good) to 7."""
    facts: int
    """The number of cluster facts that this node knows."""


@attrs.frozen
class ClusterMember:
    """A node."""

    node: str
    address: str
    state: str
    """`alive`, `suspect`, `dead` or `left`."""
    leads: bool
    answers_here: bool
    """Whether this is the node that answers."""
    readiness: str = ""
    """`ready`, `degraded` or `unready`; empty for a node that is gone."""


@attrs.frozen
class ClusterMembers:
    """All known nodes, including those that died within a day."""

    members: tuple[ClusterMember, ...]


@OPERATIONS.add("GET", "/cluster/status", in_domain=False)
async def get_cluster_status(caller: AdministrationCaller, command: NoParameters) -> ClusterStatus:
    """Show the state of this node in its cluster."""
    status, *_ = await caller.services.ask_processes(CLUSTER_STATUS, NoDetails())
    return ClusterStatus(**status)


@OPERATIONS.add("GET", "/cluster/members", in_domain=False)
async def list_cluster_members(caller: AdministrationCaller, command: NoParameters) -> ClusterMembers:
    """List the nodes that this node knows."""
    members, *_ = await caller.services.ask_processes(CLUSTER_MEMBERS, NoDetails())
    return ClusterMembers(tuple(ClusterMember(**member) for member in members))


@OPERATIONS.add("POST", "/cluster/leave", in_domain=False, also_recorded_as=("cluster leave",))
async def leave_cluster(caller: AdministrationCaller, command: NoParameters) -> None:
    """Leave the cluster until the next restart. The node continues to serve clients."""
    await caller.services.ask_processes(CLUSTER_LEAVE, NoDetails())
