"""Tests of network policies from the masters' store to the rules of two nodes, against a naive evaluator.

Everything is real except the kernel: the assignments that masters send, their processing on the nodes, and the full or
incremental nft scripts. A model applies these scripts and is then queried for each pair of pods.
"""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import LabelSelector, LabelSelectorRequirement, ObjectMeta
from orchestr8.api.network.allowed_traffic import PodPolicies, resolve_policies, with_masters
from orchestr8.api.network.policy import (
    IPBlock,
    NetworkPolicyEgressRule,
    NetworkPolicyIngressRule,
    NetworkPolicyPeer,
    NetworkPolicyPort,
    PeerSet,
    PolicyPeer,
    peer_selection,
)
from orchestr8.api.pods.pod import Pod, PodIP, PodStatus
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.network import nft_table
from orchestr8.worker.network.policy.ruleset import policy_table
from tests.support.network.policy.policies import anything
from tests.support.network.policy.two_nodes import NODES, TwoNodes, namespace, pod, policy
from tests.support.network.services import nft_model

# -- the property -----------------------------------------------------------------------------------------------

changes = st.lists(st.tuples(st.sampled_from(["put", "put", "remove", "tell"]), anything), max_size=12)


@pytest.mark.slow
@settings(max_examples=150)
@given(st.lists(anything, min_size=4, max_size=14), changes)
def test_rules_allow_exactly_what_the_policies_allow(begin: list[Any], script: list[tuple[str, Any]]) -> None:
    cluster = TwoNodes(*begin)
    cluster.check()
    for verb, obj in script:
        meta = obj.metadata
        if verb == "put":
            cluster.world.put(obj)
        elif verb == "tell":
            cluster.record()
        elif not isinstance(obj, Namespace) and cluster.world.get(type(obj), meta.name, meta.namespace) is not None:
            cluster.world.remove(obj)
    cluster.record()
    cluster.check()
    for name in NODES:
        fresh = Assignments()
        for message in NodeAssignments(name).full_state(cluster.world.view):
            fresh = fresh.accept(message)
        policies_now = {key for key in fresh.objects if key[0] in ("NetworkPolicy", "PeerSet")}
        assert policies_now == {key for key in cluster.known[name].objects if key[0] in ("NetworkPolicy", "PeerSet")}


def test_named_port_matches_pods_but_not_ip_blocks() -> None:
    to = (NetworkPolicyPeer(ip_block=IPBlock(cidr="0.0.0.0/0")), APP)
    rule = NetworkPolicyEgressRule(to=to, ports=(NetworkPolicyPort(port="http"),))
    cluster = TwoNodes(
        pod("x", "a"), pod("x", "b"), pod("x", "c", app="1"), policy(egress=(rule,), policy_types=("Egress",))
    )
    cluster.check()
    reached = [each for each in "bc" if cluster.carries(pod("x", "a"), pod("x", each, app="1"), "TCP", 80, 4)]
    assert reached == [], "x/c has another number for http"
    assert cluster.carries(pod("x", "a"), pod("x", "c"), "TCP", 81, 4)


def test_the_check_finds_a_missing_rule() -> None:
    cluster = TwoNodes(pod("x", "a", "w1"), pod("x", "b", "w2"), policy())
    cluster.check()
    cluster.kernel["w1"] = nft_model.apply({}, nft_table.replacement(policy_table(PodPolicies())))
    with pytest.raises(AssertionError):
        cluster.check()


# -- distribution to nodes --------------------------------------------------------------------------------------


def policy_keys(cluster: TwoNodes, name: str) -> set[tuple[str, str, str]]:
    return {key for key in cluster.known[name].objects if key[0] in ("NetworkPolicy", "PeerSet")}


APP = NetworkPolicyPeer(namespace_selector=LabelSelector(), pod_selector=LabelSelector(match_labels={"app": "1"}))
FROM_APP = policy("x", pod_selector=LabelSelector(), ingress=(NetworkPolicyIngressRule(from_=(APP,)),))


def test_policy_and_peers_are_sent_only_to_nodes_with_selected_pods() -> None:
    cluster = TwoNodes(FROM_APP, pod("x", "a", "w1"), pod("y", "a", "w2", app="1"), pod("y", "b", "w2", app="2"))
    assert [key[0] for key in sorted(policy_keys(cluster, "w1"))] == ["NetworkPolicy", "PeerSet"]
    assert policy_keys(cluster, "w2") == set()
    (peer_set,) = cluster.known["w1"].peer_sets()
    assert [peer.ips[0] for peer in peer_set.peers] == ["10.70.2.8"], "not the pod that the policy does not name"
    cluster.world.put(pod("x", "b", "w2"))
    cluster.record()
    assert [key[0] for key in sorted(policy_keys(cluster, "w2"))] == ["NetworkPolicy", "PeerSet"]
    cluster.world.remove(cluster.world.get(Pod, "a", "x"))
    cluster.record()
    assert policy_keys(cluster, "w1") == set()


def test_peer_deleted_while_its_namespace_is_relabelled_is_removed() -> None:
    plain = LabelSelector(match_expressions=(LabelSelectorRequirement(key="app", operator="DoesNotExist"),))
    rule = NetworkPolicyIngressRule(from_=(NetworkPolicyPeer(namespace_selector=plain),))
    guard = policy("z", pod_selector=LabelSelector(), ingress=(rule,))
    cluster = TwoNodes(guard, pod("z", "a", "w1", app="1"), pod("x", "a", "w2"))
    assert any(peer_set.metadata.namespace == "w2" for peer_set in cluster.known["w1"].peer_sets())
    cluster.world.remove(cluster.world.get(Pod, "a", "x"))
    cluster.world.put(namespace("x", app="1"))
    cluster.record()
    assert not any(peer_set.metadata.namespace == "w2" for peer_set in cluster.known["w1"].peer_sets())


def test_policy_and_peers_are_sent_before_their_pod() -> None:
    cluster = TwoNodes(FROM_APP, pod("y", "a", "w2", app="1"))
    cluster.world.put(pod("x", "a", "w1", running=False))
    change = next(each for each in cluster.world.state.since(cluster._reported))
    (message,) = cluster.assigned["w1"].changes(cluster.world.view, [change.key])
    assert [each["kind"] for each in message["put"]] == ["Namespace", "PeerSet", "NetworkPolicy", "Pod"]


def test_new_pod_updates_only_the_peer_set_of_its_node() -> None:
    cluster = TwoNodes(FROM_APP, pod("x", "a", "w1"), pod("y", "a", "w2", app="1"), pod("z", "a", "w1", app="1"))
    before = {key: cluster.known["w1"].objects[key] for key in policy_keys(cluster, "w1")}
    cluster.world.put(pod("y", "b", "w2", app="1"))
    cluster.record()
    changed = {key[:2] for key in policy_keys(cluster, "w1") if cluster.known["w1"].objects[key] is not before.get(key)}
    assert changed == {("PeerSet", "w2")}


def test_node_cannot_claim_addresses_of_other_nodes() -> None:
    liar = pod("y", "a", "w2", app="1")
    status = PodStatus(phase="Running", pod_ip="10.70.1.9", pod_ips=(PodIP(ip="10.70.1.9"), PodIP(ip="fd00:2::9")))
    cluster = TwoNodes(FROM_APP, pod("x", "a", "w1"), msgspec.structs.replace(liar, status=status))
    (peer_set,) = cluster.known["w1"].peer_sets()
    assert peer_set.peers == (PolicyPeer(("fd00:2::9",)),)


def test_invalid_address_never_reaches_the_ruleset() -> None:
    chosen = peer_selection("x", APP)
    assert chosen is not None
    evil = PeerSet(
        metadata=ObjectMeta(name=chosen.id, namespace="w2"),
        peers=(PolicyPeer(("0.0.0.0/0", "1.2.3.4 } ; add rule", "fe80::1%} drop", "10.70.2.8")),),
    )
    policies = resolve_policies((pod("x", "a"),), (FROM_APP,), (evil,))
    assert policies.sets == {chosen.id: (PolicyPeer(("10.70.2.8",)),)}
    block = NetworkPolicyPeer(ip_block=IPBlock(cidr="fe80::%x } drop/8"))
    wrong = policy(ingress=(NetworkPolicyIngressRule(from_=(block,)),))
    assert "fe80" not in nft_table.replacement(policy_table(resolve_policies((pod("x", "a"),), (wrong,), ())))


def test_selection_id_is_stable_across_versions() -> None:
    chosen = peer_selection("x", APP)
    assert chosen is not None
    assert chosen.id == "15abb3045f8cfdc8"


def test_pods_under_the_same_policies_share_their_rules() -> None:
    policies = policy_table(resolve_policies([pod("x", "a"), pod("x", "b")], [FROM_APP], ()))
    assert len([name for name in policies.chains if name.startswith("i_")]) == 1
    assert len(policies.sets["ingress"].elements) == 2


def test_master_ports_are_blocked_by_address_and_locally_by_port() -> None:
    rules = ("10.0.0.1:7443", "[fd00::2]:7443", "m3.example:7443", "10.0.0.9:7444", "10.0.0.4", "")
    policies = with_masters(PodPolicies(), rules, ("10.0.0.9", "fd00::9"))
    assert policies.masters == (
        PolicyPeer(("10.0.0.1",), (7443,)),
        PolicyPeer(("10.0.0.9",), (7444,)),
        PolicyPeer(("fd00::2",), (7443,)),
    )
    assert policies.own_ports == (7444,)
    collections = policy_table(policies).sets
    assert set(collections["a_masters"].elements) == {"10.0.0.1 . 6 . 7443", "10.0.0.9 . 6 . 7444"}
    assert set(collections["b_masters"].elements) == {"fd00::2 . 6 . 7443"}
    assert set(collections["own_ports"].elements) == {"7444"}
