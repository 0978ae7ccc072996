"""Resolve NetworkPolicies, this node's pods and the peers that masters report into what the kernel must allow. Pure.

A pod is isolated in a direction if any policy selects it for that direction. Then only the traffic that one of the
policies allows passes. Pods that no policy selects are not listed, nor are pods on the node's own network and finished
pods. A peer set that the masters have not sent yet is empty, so the traffic that it would allow waits. If part of a
policy would have been refused by validation, that part allows nothing. Source: Kubernetes, "Network Policies".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from orchestr8.addresses import parse_address, parse_network
from orchestr8.api import selectors
from orchestr8.api.network.policy import (
    ALL_PEERS,
    EGRESS,
    INGRESS,
    IPBlock,
    NetworkPolicy,
    NetworkPolicyPeer,
    NetworkPolicyPort,
    PeerSet,
    PolicyPeer,
    named_ports,
    peer_selection,
    policy_types,
)
from orchestr8.api.pods.pod import Pod


class PortRange(msgspec.Struct, frozen=True, order=True):
    """Hold a range of ports. ``protocol`` is tcp, udp or sctp. If ``first`` is 0, it means every port."""

    protocol: str
    first: int = 0
    last: int = 0


class AllowedTraffic(msgspec.Struct, frozen=True):
    """Allow the traffic of one kind of peer on some ports.

    ``peer_set`` is the id of a set of pods, and ``networks`` are ranges of addresses that do not overlap. With neither,
    everybody is allowed. ``with_ports`` means that the set also holds the ports, each peer its own. If ``ports`` is
    None, all are allowed.
    """

    peer_set: str = ""
    networks: tuple[str, ...] | None = None
    with_ports: bool = False
    ports: tuple[PortRange, ...] | None = None


class PodPolicy(msgspec.Struct, frozen=True):
    """Hold the clauses of one pod for each direction, or None where the pod is not isolated."""

    pod_uid: str
    ingress: tuple[AllowedTraffic, ...] | None = None
    egress: tuple[AllowedTraffic, ...] | None = None


class PodPolicies(msgspec.Struct, frozen=True):
    """Hold the policies of this node's pods and the sets that they refer to.

    ``protocols`` are those of the sets whose peers have ports. ``masters`` are the addresses where masters talk to
    nodes, which are closed to every pod. ``own_ports`` are those of a master on this very host, closed at all of its
    addresses.
    """

    pods: tuple[PodPolicy, ...] = ()
    sets: Mapping[str, tuple[PolicyPeer, ...]] = {}
    protocols: Mapping[str, str] = {}
    masters: tuple[PolicyPeer, ...] = ()
    own_ports: tuple[int, ...] = ()


_PROTOCOLS = {"TCP": "tcp", "UDP": "udp", "SCTP": "sctp"}

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def is_covered(pod: Pod) -> bool:
    return not pod.spec.host_network and not pod.has_finished


def resolve_policies(
    pods: Iterable[Pod], policies: Iterable[NetworkPolicy], peer_sets: Iterable[PeerSet]
) -> PodPolicies:
    """Return the policies of every pod that at least one policy selects, and the sets of peers that they use."""
    peers_by_set: dict[str, list[PolicyPeer]] = {}
    for peer_set in peer_sets:
        peers_by_set.setdefault(peer_set.metadata.name, []).extend(map(_checked, peer_set.peers))
    by_namespace: dict[str, list[NetworkPolicy]] = {}
    for policy in sorted(policies, key=lambda each: each.metadata.name):
        by_namespace.setdefault(policy.metadata.namespace, []).append(policy)
    pod_policies: list[PodPolicy] = []
    protocols: dict[str, str] = {}
    shared = _SharedClauses(protocols)
    for pod in sorted(pods, key=lambda each: each.metadata.uid):
        selecting = [each for each in by_namespace.get(pod.metadata.namespace, ()) if _selects(each, pod)]
        if selecting and is_covered(pod):
            pod_policies.append(_pod_policy(pod, selecting, shared))
    used = {
        clause.peer_set
        for each in pod_policies
        for clauses in (each.ingress, each.egress)
        for clause in clauses or ()
        if clause.peer_set
    }
    sets = {name: tuple(sorted(set(peers_by_set.get(name, ())))) for name in sorted(used)}
    return PodPolicies(tuple(pod_policies), sets, {name: protocols[name] for name in sets if name in protocols})


def policy_of(pod: Pod, policies: Iterable[NetworkPolicy]) -> PodPolicy | None:
    """Return the policy of one pod, or None when no policy selects it."""
    return next(iter(resolve_policies((pod,), policies, ()).pods), None)


def with_terminating_pods(policies: PodPolicies, before: PodPolicies | None, leaving: Collection[str]) -> PodPolicies:
    """Keep the previous policies of pods that the masters no longer report but that have not ended yet."""
    terminating = [pod for pod in (before.pods if before is not None else ()) if pod.pod_uid in leaving]
    if before is None or not terminating:
        return policies
    needed_sets = {
        clause.peer_set
        for pod in terminating
        for clause in (*(pod.ingress or ()), *(pod.egress or ()))
        if clause.peer_set
    }
    return PodPolicies(
        tuple(sorted((*policies.pods, *terminating), key=lambda pod: pod.pod_uid)),
        {**{name: before.sets[name] for name in needed_sets}, **policies.sets},
        {**{name: each for name, each in before.protocols.items() if name in needed_sets}, **policies.protocols},
    )


def with_masters(policies: PodPolicies, masters: Iterable[str], own_ips: Collection[str]) -> PodPolicies:
    """Add the masters' addresses, which no pod may reach. ``masters`` holds ``host:port`` of each.

    A master that is known by name is left out, as nobody can tell where the name leads.
    """
    addresses: set[PolicyPeer] = set()
    for master in masters:
        host, _, port = master.rpartition(":")
        ip = host.strip("[]")
        if _is_address(ip) and port.isdecimal() and 1 <= int(port) <= 65535:
            addresses.add(PolicyPeer((ip,), (int(port),)))
    own_ports = {port for peer in addresses if peer.ips[0] in own_ips for port in peer.ports}
    return msgspec.structs.replace(policies, masters=tuple(sorted(addresses)), own_ports=tuple(sorted(own_ports)))


def _selects(policy: NetworkPolicy, pod: Pod) -> bool:
    return selectors.from_object(policy.spec.pod_selector).matches(pod.metadata.labels)


class _SharedClauses:
    """Compute the clauses that are the same for every pod only once, as a policy may have thousands of rules."""

    def __init__(self, protocols: dict[str, str]) -> None:
        self._protocols = protocols
        self._ingress: dict[
            int, tuple[AllowedTraffic, ...] | None
        ] = {}  # None: a port has a name, which each pod defines
        self._egress: dict[int, tuple[AllowedTraffic, ...]] = {}

    def ingress(self, pod: Pod, policy: NetworkPolicy) -> Iterable[AllowedTraffic]:
        if id(policy) not in self._ingress:
            named = any(isinstance(port.port, str) for rule in policy.spec.ingress for port in rule.ports)
            self._ingress[id(policy)] = None if named else tuple(_ingress(pod, policy))
        clauses = self._ingress[id(policy)]
        return _ingress(pod, policy) if clauses is None else clauses

    def egress(self, policy: NetworkPolicy) -> tuple[AllowedTraffic, ...]:
        if id(policy) not in self._egress:
            self._egress[id(policy)] = tuple(_egress(policy, self._protocols))
        return self._egress[id(policy)]


def _pod_policy(pod: Pod, policies: list[NetworkPolicy], shared: _SharedClauses) -> PodPolicy:
    ingress: dict[AllowedTraffic, None] | None = None
    egress: dict[AllowedTraffic, None] | None = None
    for policy in policies:
        types = policy_types(policy.spec)
        if INGRESS in types:
            ingress = (ingress or {}) | dict.fromkeys(shared.ingress(pod, policy))
        if EGRESS in types:
            egress = (egress or {}) | dict.fromkeys(shared.egress(policy))
    return PodPolicy(
        pod.metadata.uid,
        None if ingress is None else tuple(ingress),
        None if egress is None else tuple(egress),
    )


def _ingress(pod: Pod, policy: NetworkPolicy) -> Iterator[AllowedTraffic]:
    for rule in policy.spec.ingress:
        ports = [numbered for port in rule.ports for numbered in _ports_of(pod, port)] if rule.ports else None
        if ports is None or ports:
            yield from _clauses(policy, rule.from_, ports)


def _egress(policy: NetworkPolicy, protocols: dict[str, str]) -> Iterator[AllowedTraffic]:
    for rule in policy.spec.egress:
        numbered = [port for port in rule.ports if not isinstance(port.port, str)]
        ports = [port_range for port in numbered for port_range in _numbers(port)] if rule.ports else None
        if ports is None or ports:
            yield from _clauses(policy, rule.to, ports)
        for name in named_ports(rule.ports):
            for peer in rule.to or (ALL_PEERS,):
                chosen = peer_selection(policy.metadata.namespace, peer, name)
                if chosen is not None and name.protocol in _PROTOCOLS:
                    protocols[chosen.id] = _PROTOCOLS[name.protocol]
                    yield AllowedTraffic(peer_set=chosen.id, with_ports=True)


def _clauses(
    policy: NetworkPolicy, peers: tuple[NetworkPolicyPeer, ...], ports: list[PortRange] | None
) -> Iterator[AllowedTraffic]:
    allowed = None if ports is None else tuple(sorted(set(ports)))
    if not peers:
        yield AllowedTraffic(ports=allowed)
    for peer in peers:
        if peer.ip_block is not None:
            yield AllowedTraffic(networks=_networks(peer.ip_block), ports=allowed)
            continue
        chosen = peer_selection(policy.metadata.namespace, peer)
        if chosen is not None:
            yield AllowedTraffic(peer_set=chosen.id, ports=allowed)


def _ports_of(pod: Pod, port: NetworkPolicyPort) -> Iterator[PortRange]:
    """Yield the ports of a rule. A name stands for the ports of this pod that have it."""
    if not isinstance(port.port, str):
        yield from _numbers(port)
        return
    protocol = port.protocol or "TCP"
    for container in pod.spec.init_and_main_containers:
        for each in container.ports:
            if each.name == port.port and (each.protocol or "TCP") == protocol and protocol in _PROTOCOLS:
                yield PortRange(_PROTOCOLS[protocol], each.container_port, each.container_port)


def _numbers(port: NetworkPolicyPort) -> Iterator[PortRange]:
    protocol = _PROTOCOLS.get(port.protocol or "TCP")
    if protocol is None or isinstance(port.port, str):
        return
    if port.port is None:
        yield PortRange(protocol)
    elif 1 <= port.port <= (port.end_port or port.port) <= 65535:
        yield PortRange(protocol, port.port, port.end_port or port.port)


def _checked(peer: PolicyPeer) -> PolicyPeer:
    """Return the peer with nothing but valid addresses and ports, as it becomes part of a command to the kernel."""
    return PolicyPeer(tuple(filter(_is_address, peer.ips)), tuple(port for port in peer.ports if 1 <= port <= 65535))


def _is_address(text: str) -> bool:
    try:
        return str(parse_address(text)) == text
    except ValueError:
        return False


def _networks(block: IPBlock) -> tuple[str, ...]:
    """Return the block without its exceptions, as networks that do not overlap."""
    try:
        networks = [parse_network(block.cidr, strict=False)]
        for text in block.except_:
            part = parse_network(text, strict=False)
            networks = [rest for network in networks for rest in _cut(network, part)]
    except ValueError:
        return ()
    return tuple(
        str(network) for network in sorted(networks, key=lambda each: (each.version, int(each.network_address)))
    )


def _cut(network: _Network, part: _Network) -> Iterator[_Network]:
    if network.version != part.version or not network.overlaps(part):
        yield network
    elif part.prefixlen > network.prefixlen:
        yield from network.address_exclude(part)  # type: ignore[arg-type]  # both are of one family here
