"""Tests of the cache of reduced Nodes."""

from __future__ import annotations

import tracemalloc
from types import SimpleNamespace

from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.nodes.assignments import public_node


def test_outdated_versions_of_a_node_are_not_kept():
    def reduce(version):
        node = Node(metadata=ObjectMeta(name="w1", annotations={"padding": f"{version:010000}"}))
        return public_node(SimpleNamespace(name="w1", json=codec.encode(node)))

    first = reduce(0)
    tracemalloc.start()
    try:
        assert all(reduce(version) == first for version in range(200))
        assert tracemalloc.get_traced_memory()[0] < 200_000
    finally:
        tracemalloc.stop()
