"""Extracts the data for this node's cluster DNS server from the assignments."""

from __future__ import annotations

from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.dns.base import DnsData


def dns_data(assignments: Assignments, node_name: str, own_ips: tuple[str, ...], service_cidr: str) -> DnsData:
    """Return the data from which this node answers DNS queries."""
    spec = assignments.settings().spec
    pods = {node.metadata.name: node.spec.pod_ranges for node in assignments.nodes()}
    services = filter(None, (service_cidr, spec.network.service_cidr_v6))
    return DnsData(
        objects=assignments.objects,
        settings=spec.dns,
        clients=(*own_ips, *pods.get(node_name, ())),
        ranges=(*services, *(cidr for cidrs in pods.values() for cidr in cidrs)),
    )
