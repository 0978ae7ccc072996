"""Keep the builds of previews away from all pods after the pod range is widened or IPv6 is enabled. Pure.

A preview's build policy allows every address except the pod ranges that the cluster had when it was created.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from orchestr8.api.network.policy import NetworkPolicy, NetworkPolicyPeer
from orchestr8.api.well_known import BUILD_POLICY
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Update
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment, cluster_cidr: str) -> Plan:
    policy = view.get(NetworkPolicy, key.namespace, key.name)
    if policy is None:
        return NOTHING
    ranges = {"0.0.0.0/0": cluster_cidr, "::/0": cluster_settings(view).spec.network.pod_cidr_v6}
    rules = tuple(
        replace(rule, to=tuple(_without_pods(peer, ranges) for peer in rule.to)) for rule in policy.spec.egress
    )
    if rules == policy.spec.egress:
        return NOTHING
    return Plan((Update(replace(policy, spec=replace(policy.spec, egress=rules))),))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind != NetworkPolicy.__name__:
        yield from all_keys(view)
    elif change.key.name == BUILD_POLICY:
        yield change.key


def all_keys(view: View) -> Iterator[Key]:
    return (key_of(each) for each in view.list(NetworkPolicy) if each.metadata.name == BUILD_POLICY)


def _without_pods(peer: NetworkPolicyPeer, ranges: Mapping[str, str | None]) -> NetworkPolicyPeer:
    block = peer.ip_block
    if block is None or not (pods := ranges.get(block.cidr)) or pods in block.except_:
        return peer
    return replace(peer, ip_block=replace(block, except_=(*block.except_, pods)))
