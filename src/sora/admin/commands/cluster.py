"""`sora-admin cluster`: shows the nodes of the cluster, as this node knows them."""

from typing import Final

import attrs
import click

from sora.admin.audit_rules import reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import json_option, print_json, print_text
from sora.administration.operations.cluster import get_cluster_status, leave_cluster, list_cluster_members

_ROW_FORMAT: Final = "{node:30} {address:30} {state:8} {remark}"


@click.group()
def cluster() -> None:
    """Show the nodes of the cluster, and leave it."""


@reads_only()
@cluster.command()
@json_option
@pass_invocation
def status(invocation: Invocation, as_json: bool) -> None:
    """Show the state of this node in its cluster."""
    node_status = invocation.call_server(get_cluster_status)
    if as_json:
        print_json(node_status)
        return
    print_text(
        f"node {node_status.node} of cluster {node_status.cluster} at {node_status.address or '(not known yet)'}"
    )
    print_text(f"{node_status.state}; {node_status.others} other nodes; leader: {node_status.leader or 'none'}")
    if node_status.trouble:
        print_text(node_status.trouble)


@cluster.command()
@json_option
@pass_invocation
def members(invocation: Invocation, as_json: bool) -> None:
    """List the nodes, including those that left within the last day."""
    nodes = invocation.call_server(list_cluster_members).members
    if as_json:
        print_json(nodes)
        return
    print_text(_ROW_FORMAT.format(node="node", address="address", state="state", remark="").rstrip())
    for member in nodes:
        readiness = "" if member.readiness == "ready" else member.readiness
        remarks = (readiness, "leader" if member.leads else "", "this node" if member.answers_here else "")
        print_text(_ROW_FORMAT.format(remark=", ".join(filter(None, remarks)), **attrs.asdict(member)).rstrip())


@cluster.command()
@pass_invocation
def leave(invocation: Invocation) -> None:
    """Leave the cluster until the next restart. The node continues to serve clients."""
    invocation.call_server(leave_cluster)
    print_text("this node has left its cluster")
