"""A naive NetworkPolicy evaluator, written from the Kubernetes documentation, that serves as a test oracle."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.network.policy import NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort
from orchestr8.api.pods.pod import Pod


class Cluster(msgspec.Struct, frozen=True):
    """The pods, policies and namespace labels of a cluster.

    ``version`` is the IP version. A source or target given as an address is outside the cluster.
    """

    namespaces: Mapping[str, Mapping[str, str]]
    pods: Sequence[Pod]
    policies: Sequence[NetworkPolicy]
    version: int = 4

    def allows(self, source: Pod | str, target: Pod | str, protocol: str, port: int) -> bool:
        if source is target:
            return True
        out = not isinstance(source, Pod) or self._passes("Egress", source, target, target, protocol, port)
        return out and (not isinstance(target, Pod) or self._passes("Ingress", target, source, target, protocol, port))

    def _passes(self, direction: str, pod: Pod, other: Pod | str, reached: Pod | str, protocol: str, port: int) -> bool:
        selecting = [
            policy
            for policy in self.policies
            if policy.metadata.namespace == pod.metadata.namespace and direction in policy.spec.policy_types
            if selectors.from_object(policy.spec.pod_selector).matches(pod.metadata.labels)
        ]
        if not selecting or pod.spec.host_network:
            return True
        rules: list[Any] = [rule for policy in selecting for rule in getattr(policy.spec, direction.lower())]
        owners = {id(rule): policy for policy in selecting for rule in getattr(policy.spec, direction.lower())}
        return any(
            (peer is None or self._is_peer(owners[id(rule)], peer, other))
            and (wanted is None or _has_port(wanted, reached, protocol, port))
            # Kubernetes leaves this undefined. In orchestr8, an ipBlock has no named ports.
            and not (direction == "Egress" and peer is not None and peer.ip_block is not None and _is_named(wanted))
            for rule in rules
            for peer in (rule.from_ if direction == "Ingress" else rule.to) or (None,)
            for wanted in rule.ports or (None,)
        )

    def _is_peer(self, policy: NetworkPolicy, peer: NetworkPolicyPeer, other: Pod | str) -> bool:
        if peer.ip_block is not None:
            texts = [each.ip for each in other.status.pod_ips] if isinstance(other, Pod) else [other]
            address = next(ip for ip in map(ipaddress.ip_address, texts) if ip.version == self.version)
            inside = [address in ipaddress.ip_network(text) for text in (peer.ip_block.cidr, *peer.ip_block.except_)]
            return inside[0] and not any(inside[1:])
        if not isinstance(other, Pod) or other.spec.host_network:
            return False
        namespace = other.metadata.namespace
        if peer.namespace_selector is None:
            in_namespace = namespace == policy.metadata.namespace
        else:
            in_namespace = selectors.from_object(peer.namespace_selector).matches(self.namespaces[namespace])
        by_labels = peer.pod_selector is None or selectors.from_object(peer.pod_selector).matches(other.metadata.labels)
        return in_namespace and by_labels


def _is_named(port: NetworkPolicyPort | None) -> bool:
    return port is not None and isinstance(port.port, str)


def _has_port(wanted: NetworkPolicyPort, reached: Pod | str, protocol: str, port: int) -> bool:
    if (wanted.protocol or "TCP") != protocol:
        return False
    if wanted.port is None:
        return True
    if isinstance(wanted.port, int):
        return wanted.port <= port <= (wanted.end_port or wanted.port)
    containers = reached.spec.containers if isinstance(reached, Pod) else ()
    return any(
        each.name == wanted.port and each.container_port == port and (each.protocol or "TCP") == protocol
        for container in containers
        for each in container.ports
    )
