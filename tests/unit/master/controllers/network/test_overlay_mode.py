"""Tests of choosing the overlay mode: WireGuard from the start, and never an automatic downgrade."""

from __future__ import annotations

import itertools

import msgspec
import pytest

from orchestr8.api.cluster.network_settings import NetworkSettings, NetworkStatus, NodeOverlay
from orchestr8.api.cluster.node import Node, NodeStatus
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec, ClusterSettingsStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.controllers.network import overlay_mode
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World

KEY = Key("ClusterSettings", "", "cluster")


def node(name: str, wireguard: bool | None) -> Node:
    output = None if wireguard is None else NodeOverlay(wireguard=wireguard, problem=None if wireguard else "no module")
    return Node(metadata=ObjectMeta(name=name), status=NodeStatus(overlay=output))


def settings(**spec: str) -> ClusterSettings:
    return ClusterSettings(
        metadata=ObjectMeta(name="cluster"), spec=ClusterSettingsSpec(network=NetworkSettings(**spec))
    )


def decided(world: World) -> ClusterSettings:
    world.settle(overlay_mode.decide, KEY)
    cluster_settings: ClusterSettings = world.get(ClusterSettings, "cluster", "")
    return cluster_settings


def put(world: World, *nodes: Node) -> World:
    for each in nodes:
        world.put(each)
    return world


def test_wireguard_is_the_default_when_all_nodes_support_it() -> None:
    network = decided(put(World(), node("w1", True), node("w2", True))).status.network
    assert (network.mode, network.encrypted) == ("wireguard", True)


def unencrypted() -> ClusterSettings:
    """The settings of a cluster that 0.3.0 created, or whose owner has turned encryption off before."""
    status = ClusterSettingsStatus(network=NetworkStatus(mode="direct", encrypted=False, reason="WireGuardMissing"))
    return msgspec.structs.replace(settings(), status=status)


@pytest.mark.parametrize("odd", [False, None])
def test_unencrypted_cluster_switches_once_every_node_has_wireguard(odd: bool | None) -> None:
    world = put(World(), node("w1", True), node("w2", odd))
    world.put(unencrypted())
    network = decided(world).status.network
    assert (network.mode, network.encrypted, network.reason) == ("direct", False, "WireGuardMissing")
    assert "w2 (" in (network.message or "")
    assert decided(put(world, node("w2", True))).status.network.mode == "wireguard"


@pytest.mark.parametrize("support", list(itertools.product([True, False, None], repeat=2)))
def test_new_cluster_is_never_unencrypted(support: tuple[bool | None, ...]) -> None:
    world = World()
    assert decided(world).status.network.mode == "wireguard"
    for number, has_wireguard in enumerate(support):
        assert decided(put(world, node(f"w{number}", has_wireguard))).status.network.mode == "wireguard"


@pytest.mark.parametrize("second", [True, False, None])
def test_first_node_without_wireguard_runs_alone_until_it_has_it(second: bool | None) -> None:
    world = put(World(), node("w2", False))
    assert decided(world).status.network.only_node == "w2"
    assert decided(put(world, node("w1", second))).status.network.only_node == "w2"
    assert decided(put(world, node("w2", True))).status.network.only_node is None


def test_node_that_loses_wireguard_does_not_shut_out_the_others() -> None:
    world = put(World(), node("w1", True), node("w2", True))
    decided(world)
    assert decided(put(world, node("w1", False))).status.network.only_node is None


def test_cluster_stays_encrypted_when_a_node_without_wireguard_joins() -> None:
    world = put(World(), node("w1", True))
    decided(world)
    network = decided(put(world, node("w2", False))).status.network
    assert (network.mode, network.encrypted) == ("wireguard", True)
    assert network.message == (
        "these nodes cannot join the encrypted network and run no pods until they can: w2 (no module)"
    )


def test_encryption_can_be_disabled_in_the_settings() -> None:
    world = put(World(), node("w1", True))
    before = decided(world)
    spec = ClusterSettingsSpec(network=NetworkSettings(encrypt="none"))
    world.put(msgspec.structs.replace(before, spec=spec))
    network = decided(world).status.network
    assert (network.mode, network.encrypted, network.reason) == ("direct", False, "EncryptionSwitchedOff")


@pytest.mark.parametrize(
    ("spec", "mode"),
    [({"encrypt": "required"}, "wireguard"), ({"overlay": "wireguard"}, "wireguard"), ({"overlay": "vxlan"}, "vxlan"),
     ({"overlay": "routes"}, "routes"), ({"encrypt": "none"}, "direct")],
)  # fmt: skip
def test_explicit_mode_is_used_regardless_of_node_support(spec: dict[str, str], mode: str) -> None:
    world = put(World(), node("w1", False))
    world.put(settings(**spec))
    assert decided(world).status.network.mode == mode


def test_unchanged_state_causes_no_writes() -> None:
    world = put(World(), node("w1", True))
    decided(world)
    assert overlay_mode.decide(world.view, KEY, world.now).writes == ()
