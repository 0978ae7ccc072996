"""Hypothesis strategies for NetworkPolicies, pods and namespaces."""

from __future__ import annotations

from hypothesis import strategies as st

from orchestr8.api.meta import LabelSelector, LabelSelectorRequirement
from orchestr8.api.network.policy import (
    IPBlock,
    NetworkPolicyEgressRule,
    NetworkPolicyIngressRule,
    NetworkPolicyPeer,
    NetworkPolicyPort,
)
from tests.support.network.policy.two_nodes import NAMES, NODES, SPACES, namespace, pod, policy

labels = st.dictionaries(st.sampled_from(["app", "tier"]), st.sampled_from(["1", "2"]), max_size=2)
requirements = st.builds(
    lambda key, operator, values: LabelSelectorRequirement(
        key=key, operator=operator, values=values if operator in ("In", "NotIn") else ()
    ),
    st.sampled_from(["app", "tier"]),
    st.sampled_from(["In", "NotIn", "Exists", "DoesNotExist"]),
    st.just(("1",)),
)
label_selectors = st.builds(
    lambda match, expressions: LabelSelector(match_labels=match, match_expressions=tuple(expressions)),
    st.one_of(st.just({}), labels),
    st.lists(requirements, max_size=1),
)
blocks = st.sampled_from(
    [
        IPBlock(cidr="0.0.0.0/0"),
        IPBlock(cidr="10.70.0.0/16", except_=("10.70.1.0/24",)),
        IPBlock(cidr="10.70.1.0/24", except_=("10.70.1.5/32", "10.70.1.8/30")),
        IPBlock(cidr="192.0.2.0/24"),
        IPBlock(cidr="::/0", except_=("fd00:1::/64",)),
    ]
)
peers = st.one_of(
    st.builds(lambda pods: NetworkPolicyPeer(pod_selector=pods), label_selectors),
    st.builds(lambda spaces: NetworkPolicyPeer(namespace_selector=spaces), label_selectors),
    st.builds(
        lambda pods, spaces: NetworkPolicyPeer(pod_selector=pods, namespace_selector=spaces),
        label_selectors, label_selectors,
    ),
    st.builds(lambda block: NetworkPolicyPeer(ip_block=block), blocks),
)  # fmt: skip
ports = st.sampled_from(
    [
        NetworkPolicyPort(port=80),
        NetworkPolicyPort(port=80, protocol="UDP"),
        NetworkPolicyPort(port="http"),
        NetworkPolicyPort(port=80, end_port=81),
        NetworkPolicyPort(port=81, end_port=90),
        NetworkPolicyPort(protocol="UDP"),
        NetworkPolicyPort(protocol="SCTP", port=80),
    ]
)
some_peers, some_ports = (st.lists(each, max_size=2).map(tuple) for each in (peers, ports))
ingress_rules = st.builds(lambda who, what: NetworkPolicyIngressRule(from_=who, ports=what), some_peers, some_ports)
egress_rules = st.builds(lambda who, what: NetworkPolicyEgressRule(to=who, ports=what), some_peers, some_ports)
policies = st.builds(
    lambda space, name, pods, ins, outs, types: policy(
        space, name, pod_selector=pods, ingress=tuple(ins), egress=tuple(outs), policy_types=types
    ),
    st.sampled_from(SPACES),
    st.sampled_from(["p", "q"]),
    label_selectors,
    st.lists(ingress_rules, max_size=2),
    st.lists(egress_rules, max_size=2),
    st.sampled_from([(), ("Ingress",), ("Egress",), ("Ingress", "Egress")]),
)
pods = st.builds(
    lambda space, name, on, running, host, marks: pod(space, name, on, running=running, host=host, **marks),
    st.sampled_from(SPACES), st.sampled_from(NAMES), st.sampled_from(NODES),
    st.sampled_from([True, True, True, False]), st.sampled_from([False, False, False, True]), labels,
)  # fmt: skip
spaces = st.builds(lambda name, marks: namespace(name, **marks), st.sampled_from(SPACES), labels)
anything = st.one_of(policies, pods, spaces)
