"""Detect problems with the address ranges in the masters' settings. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestr8.api.cluster.node import Node
from orchestr8.master.controllers.network.node_ipam import NODE_PREFIX, host_subnets, nodes_outside
from orchestr8.problems import FAILURE, WARNING, Problem, Severity
from orchestr8.store.view import View
from orchestr8.util.addresses import parse_network

_WARNING_FRACTION = 0.8


def pod_range_problems(view: View, cluster_cidr: str) -> Iterator[Problem]:
    """Report a range that is mistyped or nearly full. Nodes keep their subnets in a wider range."""
    network = parse_network(cluster_cidr)
    nodes = view.list(Node)
    total = 2 ** (NODE_PREFIX - network.prefixlen)
    subject = f"the pod range {network}"
    if outside := nodes_outside(nodes, cluster_cidr):
        cause = f"{subject} does not contain {outside[0].spec.pod_ranges[0]}, the subnet of {outside[0].metadata.name}"
        yield _problem("PodRangeUnsuitable", cause, "cluster_cidr to a range that contains the old one")
    elif hosts := sorted(each for each in host_subnets(view) if network.overlaps(parse_network(each))):
        cause = f"{subject} overlaps {hosts[0]}, which your hosts use"
        yield _problem("PodRangeUnsuitable", cause, "cluster_cidr to a range that your network does not use")
    if len(nodes) >= _WARNING_FRACTION * total:
        cause = f"{subject} has subnets for {total} nodes, and the cluster has {len(nodes)}"
        change = f"cluster_cidr to a wider range that your network does not use, such as {network.supernet(2)}"
        yield _problem("PodRangesScarce", cause, change, FAILURE if len(nodes) > total else WARNING)


def differing_ranges(sections: Mapping[str, Mapping[str, str]]) -> Iterator[Problem]:
    """Compare the masters' [network] sections."""
    for key in sorted({key for section in sections.values() for key in section}):
        values = {name: section[key] for name, section in sorted(sections.items()) if key in section}
        if len(set(values.values())) > 1:
            cause = f"network.{key} is " + ", ".join(f"{value} on {name}" for name, value in values.items())
            yield _problem("AddressRangesDiffer", cause, f"{key} to the same value")


def _problem(reason: str, cause: str, change: str, severity: Severity = WARNING) -> Problem:
    remedy = (
        f"on each master in turn, edit /etc/orchestr8/master.d/network.toml, set network.{change}, and run: "
        "systemctl restart orchestr8-master"
    )
    return Problem(reason=reason, cause=cause, hurts="new addresses", remedy=remedy, severity=severity)
