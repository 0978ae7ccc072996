"""Named NetworkPolicy cases for the connectivity truth table, and their builders."""

from __future__ import annotations

from typing import Any

from orchestr8.api.meta import LabelSelector, LabelSelectorRequirement
from orchestr8.api.network.policy import (
    IPBlock,
    NetworkPolicy,
    NetworkPolicyEgressRule,
    NetworkPolicyIngressRule,
    NetworkPolicyPeer,
    NetworkPolicyPort,
)
from tests.support.network.policy.two_nodes import policy

ALL = LabelSelector()


def labels(**pairs: str) -> LabelSelector:
    return LabelSelector(match_labels=pairs)


def one_of(key: str, *values: str) -> LabelSelector:
    return LabelSelector(match_expressions=(LabelSelectorRequirement(key=key, operator="In", values=values),))


def pods(selector: LabelSelector, of: LabelSelector | None = None) -> NetworkPolicyPeer:
    return NetworkPolicyPeer(pod_selector=selector, namespace_selector=of)


def spaces(selector: LabelSelector) -> NetworkPolicyPeer:
    return NetworkPolicyPeer(namespace_selector=selector)


def block(cidr: str, *but: str) -> NetworkPolicyPeer:
    return NetworkPolicyPeer(ip_block=IPBlock(cidr=cidr, except_=but))


def port(number: int | str | None = None, protocol: str = "TCP", end: int | None = None) -> NetworkPolicyPort:
    return NetworkPolicyPort(port=number, protocol=protocol, end_port=end)


def come(*peers: NetworkPolicyPeer, on: tuple[NetworkPolicyPort, ...] = ()) -> NetworkPolicyIngressRule:
    return NetworkPolicyIngressRule(from_=peers, ports=on)


def go(*peers: NetworkPolicyPeer, on: tuple[NetworkPolicyPort, ...] = ()) -> NetworkPolicyEgressRule:
    return NetworkPolicyEgressRule(to=peers, ports=on)


def at(selector: LabelSelector = ALL, name: str = "p", space: str = "x", **spec: Any) -> NetworkPolicy:
    return policy(space, name, pod_selector=selector, **spec)


A = labels(pod="a")
BOTH, OUT = ("Ingress", "Egress"), ("Egress",)
CASES: dict[str, tuple[NetworkPolicy, ...]] = {
    "no policy": (),
    "nobody comes": (at(),),
    "nobody goes": (at(policy_types=OUT),),
    "nobody comes or goes, anywhere": tuple(at(space=space, policy_types=BOTH) for space in "xyz"),
    "everybody comes": (at(ingress=(come(),)),),
    "everybody goes": (at(egress=(go(),), policy_types=OUT),),
    "from pods of the same namespace": (at(A, ingress=(come(pods(labels(pod="b"))),)),),
    "from namespaces by label": (at(A, ingress=(come(spaces(labels(ns="y"))),)),),
    "from namespaces by expression": (at(A, ingress=(come(spaces(one_of("ns", "y", "z"))),)),),
    "from pods of a namespace": (at(A, ingress=(come(pods(labels(pod="b"), of=labels(ns="y"))),)),),
    "from pods or namespaces": (at(A, ingress=(come(pods(labels(pod="b")), spaces(labels(ns="z"))),)),),
    "from pods of every namespace": (at(ingress=(come(pods(one_of("pod", "b", "c"), of=ALL)),)),),
    "on one port": (at(ingress=(come(on=(port(80),)),)),),
    "on one port from a namespace, on another from everybody": (
        at(A, ingress=(come(spaces(labels(ns="y")), on=(port(80),)), come(on=(port(81),)))),
    ),
    "on a port by name": (at(ingress=(come(on=(port("http"),)),)),),
    "on a range of ports": (at(ingress=(come(on=(port(81, end=90),)),)),),
    "by UDP alone": (at(ingress=(come(on=(port(protocol="UDP"),)),)),),
    "two policies add up": (
        at(A, "p", ingress=(come(spaces(labels(ns="y"))),)), at(name="q", ingress=(come(spaces(labels(ns="z"))),)),
    ),
    "out to pods of a namespace": (at(A, egress=(go(pods(labels(pod="b"), of=labels(ns="y"))),), policy_types=OUT),),
    "out on a port by name": (at(A, egress=(go(spaces(labels(ns="y")), on=(port("http"),)),), policy_types=OUT),),
    "out and in must both allow": (
        at(A, egress=(go(spaces(labels(ns="y"))),), policy_types=OUT),
        at(space="y", ingress=(come(pods(A, of=ALL), on=(port(80),)),)),
    ),
    "from a block but for a part": (at(ingress=(come(block("10.70.0.0/16", "10.70.1.0/24"), block("fd00:2::/64")),)),),
    "out to a block": (at(egress=(go(block("10.70.2.0/24")),), policy_types=OUT),),
}  # fmt: skip
