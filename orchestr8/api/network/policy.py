"""NetworkPolicy, and the peer sets that masters send to nodes. Source: the Kubernetes API reference.

A node has the policies that select its own pods, but it does not know the pods on other nodes. The masters therefore
resolve a policy's selectors to PeerSets: the addresses of the pods that one ``PeerSelection`` matches. There is one set
per node, so a change to a pod resends only the pods of that node. Masters and workers compute the same ``id`` for a
selection, so it must not change between versions.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import ipaddress
from collections.abc import Iterator
from typing import Annotated, TypeVar

import msgspec

from orchestr8.api.encoding import canonical
from orchestr8.api.fields import ApiStruct, Int32, IntOrString, about, always, change, empty, fill
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector
from orchestr8.util.addresses import parse_network

INGRESS, EGRESS = "Ingress", "Egress"


class IPBlock(ApiStruct, frozen=True, kw_only=True):
    """An IPBlock is a CIDR with optional exceptions."""

    cidr: Annotated[str, about("CIDR, such as 192.168.1.0/24 or fd00::/64.")] = always("")
    except_: Annotated[tuple[str, ...], about("CIDRs to exclude from the block.")] = ()


class NetworkPolicyPeer(ApiStruct, frozen=True, kw_only=True):
    """A NetworkPolicyPeer selects the other end of allowed traffic: pods by label, or an IP block."""

    ip_block: Annotated[IPBlock | None, about("IP range. Cannot be combined with selectors.")] = None
    namespace_selector: Annotated[
        LabelSelector | None, about("Selects namespaces. Unset means the policy's namespace, and empty means all.")
    ] = None
    pod_selector: Annotated[LabelSelector | None, about("Selects pods in those namespaces. Unset means all.")] = None


class NetworkPolicyPort(ApiStruct, frozen=True, kw_only=True):
    """A NetworkPolicyPort is a port or a range of ports."""

    end_port: Annotated[Int32 | None, about("Last port of a range that starts at port.", zero_matters=True)] = None
    port: Annotated[IntOrString | None, about("Port number or name on the destination pod. Unset means all ports.")] = (
        None
    )
    protocol: Annotated[str | None, about("TCP, UDP or SCTP.")] = None


class NetworkPolicyIngressRule(ApiStruct, frozen=True, kw_only=True):
    """A NetworkPolicyIngressRule allows incoming traffic from its peers to its ports."""

    from_: Annotated[tuple[NetworkPolicyPeer, ...], about("Allowed sources. Unset allows all.")] = ()
    ports: Annotated[tuple[NetworkPolicyPort, ...], about("Allowed ports of the selected pods. Unset allows all.")] = ()


class NetworkPolicyEgressRule(ApiStruct, frozen=True, kw_only=True):
    """A NetworkPolicyEgressRule allows outgoing traffic to its peers on its ports."""

    ports: Annotated[tuple[NetworkPolicyPort, ...], about("Allowed destination ports. Unset allows all.")] = ()
    to: Annotated[tuple[NetworkPolicyPeer, ...], about("Allowed destinations. Unset allows all.")] = ()


class NetworkPolicySpec(ApiStruct, frozen=True, kw_only=True):
    """NetworkPolicySpec selects the pods to isolate and lists the traffic that stays allowed."""

    egress: Annotated[tuple[NetworkPolicyEgressRule, ...], about("Allowed outgoing traffic of the selected pods.")] = ()
    ingress: Annotated[
        tuple[NetworkPolicyIngressRule, ...], about("Allowed incoming traffic of the selected pods.")
    ] = ()
    pod_selector: Annotated[
        LabelSelector, about("Pods that the policy applies to. Empty selects the whole namespace.")
    ] = empty(LabelSelector)
    policy_types: Annotated[
        tuple[str, ...], about("Ingress, Egress or both. Defaults to Ingress, plus Egress if there are egress rules.")
    ] = ()


class NetworkPolicy(Object, frozen=True, kw_only=True):
    """A NetworkPolicy describes which traffic to and from the pods of a namespace is allowed."""

    api_version: str = always("networking.k8s.io/v1")
    kind: str = always("NetworkPolicy")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[NetworkPolicySpec, about("Desired state.")] = empty(NetworkPolicySpec)


class NamedPort(msgspec.Struct, frozen=True, order=True):
    """A named port of the destination pods. Its number may differ between pods."""

    name: str
    protocol: str


class PeerSelection(msgspec.Struct, frozen=True):
    """A selection of pods by label.

    ``namespace`` is the policy's namespace if the peer has no namespace selector, and "" otherwise. If ``port`` is set,
    only pods with that named port are selected, and its number is sent with each pod.
    """

    namespace: str
    namespaces: LabelSelector | None
    pods: LabelSelector
    port: NamedPort | None = None

    @property
    def id(self) -> str:
        text = canonical.encode((self.namespace, self.namespaces, self.pods, self.port))
        return hashlib.blake2b(text, digest_size=8).hexdigest()


class PolicyPeer(msgspec.Struct, frozen=True, order=True, omit_defaults=True):
    """The IP addresses of one pod, and the numbers of the selection's named port, if any."""

    ips: tuple[str, ...]
    ports: tuple[int, ...] = ()


class PeerSet(Object, frozen=True, kw_only=True):
    """The pods on one node that match a peer selection. It is only sent to nodes and never stored.

    The name is the selection's ID and the namespace is the node's name.
    """

    kind: str = always("PeerSet")
    metadata: Annotated[ObjectMeta, about("Identifies the selection and the node.")] = empty(ObjectMeta)
    peers: Annotated[tuple[PolicyPeer, ...], about("The matching pods.")] = ()


ALL_PODS = LabelSelector()


def peer_selection(namespace: str, peer: NetworkPolicyPeer, port: NamedPort | None = None) -> PeerSelection | None:
    """Return the pod selection for a peer of a policy in ``namespace``, or None for an IP block."""
    if peer.ip_block is not None:
        return None
    own = namespace if peer.namespace_selector is None else ""
    return PeerSelection(own, peer.namespace_selector, peer.pod_selector or ALL_PODS, port)


def peer_selections(policy: NetworkPolicy) -> Iterator[PeerSelection]:
    """Yield every selection that a node needs to enforce ``policy``."""
    namespace, types = policy.metadata.namespace, policy_types(policy.spec)
    if INGRESS in types:
        for ingress_rule in policy.spec.ingress:
            yield from filter(None, (peer_selection(namespace, peer) for peer in ingress_rule.from_))
    if EGRESS in types:
        for egress_rule in policy.spec.egress:
            names = named_ports(egress_rule.ports)
            if len(names) < len(egress_rule.ports) or not egress_rule.ports:
                yield from filter(None, (peer_selection(namespace, peer) for peer in egress_rule.to))
            for name in names:
                yield from filter(
                    None, (peer_selection(namespace, peer, name) for peer in egress_rule.to or (ALL_PEERS,))
                )


# Every pod in the cluster. An egress rule with a named port and no peers refers to these.
ALL_PEERS = NetworkPolicyPeer(namespace_selector=LabelSelector())


def named_ports(ports: tuple[NetworkPolicyPort, ...]) -> tuple[NamedPort, ...]:
    names = (NamedPort(port.port, port.protocol or "TCP") for port in ports if isinstance(port.port, str))
    return tuple(dict.fromkeys(names))


def policy_types(spec: NetworkPolicySpec) -> tuple[str, ...]:
    return spec.policy_types or ((INGRESS, EGRESS) if spec.egress else (INGRESS,))


def default_network_policy(policy: NetworkPolicy) -> NetworkPolicy:
    spec = policy.spec
    ingress = tuple(change(rule, ports=_default_ports(rule.ports)) for rule in spec.ingress)
    egress = tuple(change(rule, ports=_default_ports(rule.ports)) for rule in spec.egress)
    return change(policy, spec=change(spec, ingress=ingress, egress=egress, policy_types=policy_types(spec)))


def _default_ports(ports: tuple[NetworkPolicyPort, ...]) -> tuple[NetworkPolicyPort, ...]:
    return tuple(fill(port, protocol="TCP") for port in ports)


T = TypeVar("T")
_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def check_network_policy(errors: FieldErrors, policy: NetworkPolicy) -> None:
    spec = policy.spec
    check_selector(errors, spec.pod_selector, "spec.podSelector")
    for ingress_rule, path in _numbered(spec.ingress, "spec.ingress"):
        _check_ports(errors, ingress_rule.ports, path)
        for peer, field_path in _numbered(ingress_rule.from_, f"{path}.from"):
            _check_peer(errors, peer, field_path)
    for egress_rule, path in _numbered(spec.egress, "spec.egress"):
        _check_ports(errors, egress_rule.ports, path)
        for peer, field_path in _numbered(egress_rule.to, f"{path}.to"):
            _check_peer(errors, peer, field_path)
    if len(spec.policy_types) > 2:
        errors.invalid("spec.policyTypes", list(spec.policy_types), "must not have more than two items")
    for index, type_ in enumerate(spec.policy_types):
        errors.one_of(f"spec.policyTypes[{index}]", type_, (INGRESS, EGRESS), optional=False)


def _check_ports(errors: FieldErrors, ports: tuple[NetworkPolicyPort, ...], path: str) -> None:
    for port, field_path in _numbered(ports, f"{path}.ports"):
        errors.one_of(f"{field_path}.protocol", port.protocol, ("TCP", "UDP", "SCTP"))
        number = port.port
        if number is not None:
            problem = syntax.port_name(number) if isinstance(number, str) else syntax.port(number)
            if problem:
                errors.invalid(f"{field_path}.port", number, problem)
        if port.end_port is None:
            continue
        if not isinstance(number, int):
            errors.invalid(f"{field_path}.endPort", port.end_port, "may only be set when port is a number")
        elif problem := syntax.port(port.end_port):
            errors.invalid(f"{field_path}.endPort", port.end_port, problem)
        elif port.end_port < number:
            errors.invalid(f"{field_path}.endPort", port.end_port, "must be greater than or equal to port")


def _check_peer(errors: FieldErrors, peer: NetworkPolicyPeer, path: str) -> None:
    by_labels = peer.pod_selector is not None or peer.namespace_selector is not None
    if peer.ip_block is not None:
        if by_labels:
            errors.forbidden(path, "may not specify both ipBlock and another peer")
        _check_block(errors, peer.ip_block, f"{path}.ipBlock")
    elif not by_labels:
        errors.required(path, "must specify a peer: podSelector, namespaceSelector or ipBlock")
    if peer.pod_selector is not None:
        check_selector(errors, peer.pod_selector, f"{path}.podSelector")
    if peer.namespace_selector is not None:
        check_selector(errors, peer.namespace_selector, f"{path}.namespaceSelector")


def _check_block(errors: FieldErrors, block: IPBlock, path: str) -> None:
    if not block.cidr:
        errors.required(f"{path}.cidr")
        return
    network = _network(errors, block.cidr, f"{path}.cidr")
    for index, text in enumerate(block.except_):
        part = _network(errors, text, f"{path}.except[{index}]")
        if network is None or part is None:
            continue
        if part.version != network.version or part == network or not _is_within(part, network):
            errors.invalid(f"{path}.except[{index}]", text, f"must be a strict subset of cidr {block.cidr}")


def _network(errors: FieldErrors, text: str, path: str) -> _Network | None:
    try:
        if "/" not in text:
            raise ValueError
        return parse_network(text, strict=False)
    except ValueError:
        errors.invalid(path, text, "must be a valid CIDR (such as 10.9.8.0/24)")
        return None


def _is_within(part: _Network, whole: _Network) -> bool:
    return part.network_address in whole and part.broadcast_address in whole


def _numbered(items: tuple[T, ...], path: str) -> Iterator[tuple[T, str]]:
    return ((item, f"{path}[{index}]") for index, item in enumerate(items))


def _network_policy_row(policy: NetworkPolicy, now: dt.datetime) -> list[Cell]:
    """Return the table row. As in kubectl, an empty selector, which selects every pod, is shown as <none>."""
    selector = str(selectors.from_object(policy.spec.pod_selector)) or NONE
    return [policy.metadata.name, selector, age(policy.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=NetworkPolicy,
        short_names=("netpol",),
        generation=True,
        defaults=default_network_policy,
        validate=check_network_policy,
        columns=(NAME, Column("Pod-Selector", "Labels of the pods that the policy applies to."), AGE),
        row=_network_policy_row,
    ),
)
