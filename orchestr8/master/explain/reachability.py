"""Compute which pods can connect to a pod, and which pods it can connect to. Pure.

This uses the same clauses and peer selection from which nodes generate their kernel rules. A connection is allowed on
the ports that both the sender's egress and the receiver's ingress rules allow. Host-network pods and the node itself
are not subject to policies and are not listed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.network.allowed_traffic import (
    AllowedTraffic,
    PodPolicy,
    PortRange,
    is_subject_to_policies,
    resolve_policies,
)
from orchestr8.api.network.policy import NetworkPolicy, peer_selections
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.nodes.network_policies import is_peer, labels_of_namespace, peer_ports, pod_ips
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.store.view import View
from orchestr8.util.addresses import parse_address, parse_network

Ports = tuple[PortRange, ...]
Verdict = tuple[Ports, str]  # the open ports and, if there are none, the side that blocks traffic
Clauses = tuple[AllowedTraffic, ...] | None  # None: not isolated

_LAST_PORT = 65_535
_ALL_PORTS: Ports = tuple(PortRange(protocol, 1, _LAST_PORT) for protocol in ("sctp", "tcp", "udp"))
_NOT_ISOLATED = PodPolicy("")
_NETWORKS_SHOWN = 100


class Peers(msgspec.Struct, frozen=True, rename="camel"):
    """The pods of one workload, such as ``deployment shop/web``, that have the same ports open.

    ``ports`` holds ``all`` or strings such as ``TCP 80``. If it is empty, ``closed_by`` says whose policies block the
    traffic: ``egress`` for the sender's, ``ingress`` for the receiver's.
    """

    workload: str
    pods: int
    ports: tuple[str, ...]
    closed_by: str


class OutsideAddresses(msgspec.Struct, frozen=True):
    """Traffic allowed for addresses outside the cluster. Empty ``networks`` means every address."""

    networks: tuple[str, ...]
    ports: tuple[str, ...]


class Direction(msgspec.Struct, frozen=True):
    """All peers in one direction, allowed peers first."""

    isolated: bool
    peers: tuple[Peers, ...]
    outside: tuple[OutsideAddresses, ...]


class Reach(msgspec.Struct, frozen=True):
    """A pod's ingress and egress peers, and the policies that select it."""

    pod: str
    policies: tuple[str, ...]
    ingress: Direction
    egress: Direction


@dataclass(frozen=True, slots=True)
class Neighbourhood:
    """Snapshot of all inputs, so that the result can be computed while the state changes.

    ``others`` pairs each pod with its top-level owner. ``policies`` and ``labels`` are keyed by namespace.
    """

    pod: Pod
    others: Sequence[tuple[Pod, str]]
    policies: Mapping[str, Sequence[NetworkPolicy]]
    labels: Mapping[str, dict[str, str]]


def load_neighbourhood(view: View, namespace: str, name: str, is_visible: Callable[[str], bool]) -> Neighbourhood:
    """Return the pod and the other pods in the namespaces that ``is_visible`` accepts.

    Raises NotFound, or BadRequest if the pod has no IP address of its own.
    """
    pod = view.get(Pod, namespace, name)
    if pod is None:
        raise NotFound(f'pod "{name}" not found in namespace "{namespace}"')
    if pod.spec.host_network:
        raise BadRequest(f"pod {name} uses the host network, so no NetworkPolicy applies to it")
    if not _has_own_address(pod):
        raise BadRequest(f"pod {name} has no IP address at the moment: choose a running pod")
    pods = [each for each in view.list(Pod) if each.metadata.uid != pod.metadata.uid and _has_own_address(each)]
    namespaces = {namespace, *filter(is_visible, {each.metadata.namespace for each in pods})}
    return Neighbourhood(
        pod,
        [(each, top_owner(view, each)) for each in pods if each.metadata.namespace in namespaces],
        {each: view.list(NetworkPolicy, each) for each in namespaces},
        {each: labels_of_namespace(view, each) for each in namespaces},
    )


def compute_reach(neighbourhood: Neighbourhood, check_cpu_time: Callable[[], None]) -> Reach:
    """Return the pod's peers. Pods that no policy can distinguish are evaluated only once."""
    pod, connections = neighbourhood.pod, _Connections(neighbourhood)
    own = connections.policy_of(pod)
    has_ip_blocks = any(each.networks is not None for each in (*(own.ingress or ()), *(own.egress or ())))
    verdicts: dict[Hashable, tuple[Verdict, Verdict]] = {}
    incoming: Counter[tuple[str, Verdict]] = Counter()
    outgoing: Counter[tuple[str, Verdict]] = Counter()
    for other, owner in neighbourhood.others:
        addresses = pod_ips(other)
        key = _policy_key(other), addresses if has_ip_blocks else tuple(":" in each for each in addresses)
        if key not in verdicts:
            check_cpu_time()
            verdicts[key] = connections.between(other, pod), connections.between(pod, other)
        incoming[owner, verdicts[key][0]] += 1
        outgoing[owner, verdicts[key][1]] += 1
    policies = tuple(each.metadata.name for each in connections.selecting(pod))
    return Reach(pod.metadata.name, policies, _direction(own.ingress, incoming), _direction(own.egress, outgoing))


def _policy_key(pod: Pod) -> Hashable:
    """Return the properties of a pod that policies can match, except its IP addresses."""
    containers = pod.spec.init_and_main_containers
    ports = tuple((port.name, port.protocol, port.container_port) for each in containers for port in each.ports)
    return pod.metadata.namespace, frozenset(pod.metadata.labels.items()), ports


class _Connections:
    """Evaluator of the ports on which one pod may connect to another."""

    def __init__(self, neighbourhood: Neighbourhood) -> None:
        self._labels = neighbourhood.labels
        self._selectors = {
            namespace: [(selectors.from_object(each.spec.pod_selector), each) for each in policies]
            for namespace, policies in neighbourhood.policies.items()
        }
        all_policies = (policy for policies in neighbourhood.policies.values() for policy in policies)
        self._selections = {each.id: each for policy in all_policies for each in peer_selections(policy)}
        self._protocols: dict[str, str] = {}
        self._resolved: dict[Hashable, PodPolicy] = {}

    def selecting(self, pod: Pod) -> list[NetworkPolicy]:
        candidates = self._selectors[pod.metadata.namespace]
        return [policy for selector, policy in candidates if selector.matches(pod.metadata.labels)]

    def policy_of(self, pod: Pod) -> PodPolicy:
        key = _policy_key(pod)
        if key not in self._resolved:
            resolved = resolve_policies((pod,), self.selecting(pod), ())
            self._protocols |= resolved.protocols
            self._resolved[key] = next(iter(resolved.pods), _NOT_ISOLATED)
        return self._resolved[key]

    def between(self, sender: Pod, receiver: Pod) -> Verdict:
        """Return the ports that are open in any address family and, if there are none, the side that blocks them."""
        egress, ingress = self.policy_of(sender).egress, self.policy_of(receiver).ingress
        if egress is None and ingress is None:
            return _ALL_PORTS, ""
        passing: list[PortRange] = []
        may_leave = may_enter = False
        for source in pod_ips(sender):
            for target in (each for each in pod_ips(receiver) if (":" in each) == (":" in source)):
                leaving, entering = self._allowed(egress, receiver, target), self._allowed(ingress, sender, source)
                may_leave, may_enter = may_leave or bool(leaving), may_enter or bool(entering)
                passing += _intersect(leaving, entering)
        if passing:
            return _merge_ranges(passing), ""
        return (), "egress and ingress" if may_leave == may_enter else "ingress" if may_leave else "egress"

    def _allowed(self, clauses: Clauses, peer: Pod, address: str) -> Ports:
        if clauses is None:
            return _ALL_PORTS
        return _merge_ranges(port for clause in clauses for port in self._allowed_by(clause, peer, address))

    def _allowed_by(self, clause: AllowedTraffic, peer: Pod, address: str) -> Ports:
        if clause.networks is not None and not _is_within(address, clause.networks):
            return ()
        if clause.peer_set:
            selection = self._selections[clause.peer_set]
            if not is_peer(selection, peer, self._labels[peer.metadata.namespace]):
                return ()
            if clause.with_ports:
                protocol = self._protocols[clause.peer_set]
                return tuple(PortRange(protocol, port, port) for port in peer_ports(selection, peer))
        return _ports_of(clause)


def _direction(clauses: Clauses, counted: Counter[tuple[str, Verdict]]) -> Direction:
    peers = [
        Peers(owner, pods, _format_ports(ports), closed_by) for (owner, (ports, closed_by)), pods in counted.items()
    ]
    peers.sort(key=lambda each: (not each.ports, each.workload, each.ports))
    outside = (
        OutsideAddresses((clause.networks or ())[:_NETWORKS_SHOWN], _format_ports(_merge_ranges(_ports_of(clause))))
        for clause in ((AllowedTraffic(),) if clauses is None else clauses)
        if not clause.peer_set and clause.networks != ()
    )
    return Direction(clauses is not None, tuple(peers), tuple(outside))


def _has_own_address(pod: Pod) -> bool:
    return is_subject_to_policies(pod) and bool(pod_ips(pod))


def _is_within(address: str, networks: Iterable[str]) -> bool:
    try:
        parsed = parse_address(address)
    except ValueError:
        return False
    return any(parsed in parse_network(each) for each in networks)


def _ports_of(clause: AllowedTraffic) -> Ports:
    if clause.ports is None:
        return _ALL_PORTS
    return tuple(each if each.first else PortRange(each.protocol, 1, _LAST_PORT) for each in clause.ports)


def _merge_ranges(ports: Iterable[PortRange]) -> Ports:
    """Return the ranges sorted, with overlapping and adjacent ones merged."""
    merged: list[PortRange] = []
    for each in sorted(ports):
        if merged and merged[-1].protocol == each.protocol and each.first <= merged[-1].last + 1:
            merged[-1] = PortRange(each.protocol, merged[-1].first, max(merged[-1].last, each.last))
        else:
            merged.append(each)
    return tuple(merged)


def _intersect(left: Ports, right: Ports) -> Iterator[PortRange]:
    """Yield the intersection of two lists of merged ranges, in a single pass."""
    i = j = 0
    while i < len(left) and j < len(right):
        one, other = left[i], right[j]
        first, last = max(one.first, other.first), min(one.last, other.last)
        if one.protocol == other.protocol and first <= last:
            yield PortRange(one.protocol, first, last)
        if (one.protocol, one.last) < (other.protocol, other.last):
            i += 1
        else:
            j += 1


def _format_ports(ports: Ports) -> tuple[str, ...]:
    if ports == _ALL_PORTS:
        return ("all",)
    return tuple(
        f"{each.protocol.upper()} {each.first}" + (f"-{each.last}" if each.last != each.first else "") for each in ports
    )
