"""Tests that nodes stay connected throughout a key rotation, in any order of events."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.worker.network.base import NodeRoute, OverlaySpec
from tests.support.network.overlay.simulated_nodes import Node, shake_hands

NODES = 3


def desired(generation: int) -> OverlaySpec:
    return OverlaySpec(mode="wireguard", generation=generation)


def settled(nodes: list[Node], generation: int) -> list[NodeRoute]:
    reports = [node.reported() for node in nodes]
    for _ in range(8):
        for node in nodes:
            node.look(desired(generation), tuple(each for each in reports if each.node != node.name))
            reports[node.number - 1] = node.reported()
        shake_hands(nodes)
    return reports


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(["look", "hear", "shake", "ask"]), st.integers(0, NODES - 1)), max_size=60))
def test_rotation_completes_without_losing_connectivity(steps: list[tuple[str, int]]) -> None:
    """Run random steps.

    ``look`` reconciles a node, ``hear`` delivers its latest report to the other nodes, ``shake`` runs the handshakes,
    and ``ask`` requests a new key generation.
    """
    nodes = [Node(number) for number in range(1, NODES + 1)]
    reports, generation = settled(nodes, 1), 1
    received = list(reports)
    for what, index in steps:
        node = nodes[index]
        if what == "look":
            node.look(desired(generation), tuple(each for each in received if each.node != node.name))
        elif what == "hear":
            received[index] = node.reported()
        elif what == "shake":
            shake_hands(nodes)
        else:
            generation += 1
        assert all(one.reaches(other) for one in nodes for other in nodes if one is not other)
    for _ in range(generation):
        settled(nodes, generation)
    assert {node.settled for node in nodes} == {generation}
    assert all([key.key.generation for key in node.keys] == [generation] for node in nodes)


def test_offline_node_keeps_its_tunnels_until_it_returns() -> None:
    nodes = [Node(number) for number in range(1, NODES + 1)]
    reports = settled(nodes, 1)
    away = reports[2]
    present = nodes[:2]
    for _ in range(8):
        for node in present:
            others = tuple(each.reported() for each in present if each is not node)
            node.look(desired(2), (*others, away))
        shake_hands(nodes)
    assert all(one.reaches(nodes[2]) and nodes[2].reaches(one) for one in present)
    assert {node.settled for node in present} == {1}
    settled(nodes, 2)
    assert {node.settled for node in nodes} == {2}
