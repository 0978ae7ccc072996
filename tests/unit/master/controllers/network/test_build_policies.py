from __future__ import annotations

from orchestr8.api.cluster.network_settings import NetworkSettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.applications.clone import build_policy
from orchestr8.master.controllers.network import build_policies
from tests.support.controllers.cluster import World, key

POLICY = with_metadata(codec.from_builtins("NetworkPolicy", build_policy([], ["10.70.0.0/16"])), namespace="default")


def _exceptions(world):
    (rule,) = world.get(NetworkPolicy, "clone-builds").spec.egress
    return [peer.ip_block.except_ for peer in rule.to]


def test_builds_are_kept_out_of_a_wider_pod_range():
    world = World()
    world.put(POLICY)
    assert not world.step(build_policies.decide, key(POLICY), "10.70.0.0/16").writes
    world.settle(build_policies.decide, key(POLICY), "10.68.0.0/14")
    assert _exceptions(world) == [("10.70.0.0/16", "10.68.0.0/14"), ()]


def test_builds_are_kept_out_of_a_new_ipv6_range():
    world = World()
    world.put(POLICY)
    world.put(with_metadata(POLICY, name="written-by-a-user"))
    revision, spec = world.state.revision, ClusterSettingsSpec(network=NetworkSettings(pod_cidr_v6="fd00:70::/48"))
    world.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=spec))
    (change,) = world.state.since(revision)
    (subject,) = build_policies.affected(change, world.view)
    world.settle(build_policies.decide, subject, "10.70.0.0/16")
    assert _exceptions(world) == [("10.70.0.0/16",), ("fd00:70::/48",)]
