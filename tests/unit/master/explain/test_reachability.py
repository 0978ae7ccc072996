"""Tests that compare reachability with the naive model of NetworkPolicies that also checks real packets."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.meta import LabelSelector, with_metadata
from orchestr8.api.network.policy import IPBlock, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort
from orchestr8.errors import BadRequest
from orchestr8.master.explain.reachability import OutsideAddresses, Peers, compute_reach, load_neighbourhood
from tests.support.cluster.policy.truth_table import CASES
from tests.support.network.policy.policies import anything
from tests.support.network.policy.two_nodes import NAMES, SPACES, TwoNodes, namespace, pod, policy

NINE = [
    *(namespace(space, ns=space) for space in SPACES),
    *(pod(space, name, "w1" if name == "a" else "w2", pod=name) for space in SPACES for name in NAMES),
]


def _reach(view, namespace, name, is_visible, step=lambda: None):
    return compute_reach(load_neighbourhood(view, namespace, name, is_visible), step)


def _is_open(ports, protocol, port):
    ranges = [text.split()[1].split("-") for text in ports if text.startswith(protocol)]
    return ports == ("all",) or any(int(each[0]) <= port <= int(each[-1]) for each in ranges)


def _check(objects):
    cluster = TwoNodes(*objects)
    readings = [cluster.cluster(4), cluster.cluster(6)]
    running = {
        f"pod {each.metadata.namespace}/{each.metadata.name}": each
        for each in readings[0].pods
        if each.status.pod_ip and not each.spec.host_network
    }
    for own in running.values():
        reach = _reach(cluster.world.view, own.metadata.namespace, own.metadata.name, lambda _: True)
        for direction, step in ((reach.egress, 1), (reach.ingress, -1)):
            assert len(direction.peers) == len(running) - 1
            for peer in direction.peers:
                ends = (own, running[peer.workload])[::step]
                for asked in (("TCP", 80), ("TCP", 81), ("TCP", 91), ("UDP", 80), ("SCTP", 80)):
                    assert _is_open(peer.ports, *asked) == any(each.allows(*ends, *asked) for each in readings)


@pytest.mark.parametrize("case", CASES)
def test_packet_test_cases_match_the_naive_model(case):
    _check([*NINE, *CASES[case]])


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(anything, min_size=4, max_size=14))
def test_random_policies_match_the_naive_model(objects):
    _check([*NINE[3:7], *objects])


def test_result_names_the_blocking_side_and_the_open_external_ranges():
    rule = NetworkPolicyIngressRule(
        from_=(NetworkPolicyPeer(ip_block=IPBlock(cidr="192.0.2.0/24")),),
        ports=(NetworkPolicyPort(port=80), NetworkPolicyPort(port=81, end_port=90)),
    )
    guard = policy("x", "guard", pod_selector=LabelSelector(match_labels={"pod": "a"}), ingress=(rule,))
    silent = policy("y", "silent", pod_selector=LabelSelector(), policy_types=("Egress",))
    view = TwoNodes(pod("x", "a", pod="a"), pod("x", "b"), pod("y", "a"), pod("z", "a"), guard, silent).world.view
    reach = _reach(view, "x", "a", lambda space: space != "z")
    assert reach.policies == ("guard",)
    assert reach.ingress.peers == (Peers("pod x/b", 1, (), "ingress"), Peers("pod y/a", 1, (), "egress and ingress"))
    assert reach.ingress.outside == (OutsideAddresses(("192.0.2.0/24",), ("TCP 80-90",)),)
    assert not reach.egress.isolated and reach.egress.outside == (OutsideAddresses((), ("all",)),)
    assert _reach(view, "x", "b", lambda space: space == "y").ingress.peers == (
        Peers("pod x/a", 1, ("all",), ""),
        Peers("pod y/a", 1, (), "egress"),
    )


@pytest.mark.parametrize(
    ("how", "words"), [({"host": True}, "uses the host network"), ({"running": False}, "no IP address")]
)
def test_pod_without_its_own_ip_address_is_rejected(how, words):
    with pytest.raises(BadRequest, match=words):
        _reach(TwoNodes(pod("x", "a", **how)).world.view, "x", "a", lambda _: True)


def test_equivalent_pods_are_evaluated_once_with_a_deadline_check():
    replicas = [with_metadata(pod("x", "b", app=str(n % 2)), name=f"p{n}", uid=f"u{n}") for n in range(20)]
    steps = []
    view = TwoNodes(pod("x", "a"), *replicas, *CASES["nobody comes"]).world.view
    assert len(_reach(view, "x", "a", lambda _: True, lambda: steps.append(1)).ingress.peers) == 20
    assert len(steps) == 2
