"""Tests of which nodes a command waits for after a build."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from orchestr8.cli.builds.distribution import wait_for_nodes
from orchestr8.cli.deps import BlockingClock
from orchestr8.cli.failures import Failure


@pytest.mark.parametrize(
    ("loaded", "needed", "missing"),
    [
        (["w1"], set(), ""),
        (["w1"], {"w1", "down"}, ""),
        (["w1"], {"w2"}, "w2"),
        ([], set(), "w1, w2, w3"),
        (["w1"], None, "w2, w3"),
    ],
)
def test_only_the_needed_nodes_delay_a_rollout(loaded, needed, missing):
    response = {
        "nodes": ["w1", "w2", "w3"],
        "status": {"nodes": [{"node": each, "state": "Loaded"} for each in loaded]},
    }
    cluster = SimpleNamespace(api=SimpleNamespace(get=lambda path: response), clock=BlockingClock())
    if missing:
        with pytest.raises(Failure, match=f"on: {missing}$"):
            wait_for_nodes(cluster, "image", [], 0, needed)
    else:
        assert wait_for_nodes(cluster, "image", [], 0, needed)[1] == {}
