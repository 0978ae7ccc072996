"""Extracts the data for this node's cluster DNS server from the assignments."""

from __future__ import annotations

from orchestr8.api.well_known import DOCKER_OPTIONS
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.dns.base import DnsData, DockerClient


def dns_data(
    assignments: Assignments, node_name: str, own_ips: tuple[str, ...], service_cidr: str, addresses: Addresses
) -> DnsData:
    """Return the data from which this node answers DNS queries."""
    spec = assignments.settings().spec
    pods = {node.metadata.name: node.spec.pod_ranges for node in assignments.nodes()}
    services = filter(None, (service_cidr, spec.network.service_cidr_v6))
    docker_pods = {
        uid: pod.metadata for uid, pod in assignments.pods().items() if DOCKER_OPTIONS in pod.metadata.annotations
    }

    def docker_client(ip: str) -> DockerClient | None:
        # Looked up for each query, because a pod gets its address after it is assigned.
        uid, ips = addresses.pod_at(ip) or ("", ())
        pod = docker_pods.get(uid)
        return None if pod is None else DockerClient(namespace=pod.namespace, labels=pod.labels, addresses=ips)

    return DnsData(
        objects=assignments.objects,
        settings=spec.dns,
        clients=(*own_ips, *pods.get(node_name, ())),
        ranges=(*services, *(cidr for cidrs in pods.values() for cidr in cidrs)),
        docker_client=docker_client,
    )
