"""Tests of which nodes a command waits for after a build."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from orchestr8.cli.data.image_distribution import wait_for_nodes
from orchestr8.cli.deps import BlockingClock
from orchestr8.cli.output.failures import Failure


@pytest.mark.parametrize(("loaded", "missing"), [(["w1", "w2", "w3"], ""), ([], "w1, w2, w3"), (["w1"], "w2, w3")])
def test_every_ready_node_must_load_the_image(loaded, missing):
    response = {
        "nodes": ["w1", "w2", "w3"],
        "status": {"nodes": [{"node": each, "state": "Loaded"} for each in loaded]},
    }
    cluster = SimpleNamespace(api=SimpleNamespace(get=lambda path: response), clock=BlockingClock())
    if missing:
        with pytest.raises(Failure, match=f"on: {missing}$"):
            wait_for_nodes(cluster, "image", [], 0)
    else:
        assert wait_for_nodes(cluster, "image", [], 0)[1] == {}
