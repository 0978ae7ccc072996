"""The warnings of `volume list`."""

from __future__ import annotations

from orchestr8.cli.data.volumes.listing import _orphan_warnings


def test_an_orphan_that_cannot_be_measured_is_not_called_empty():
    nodes = [{"node": "w1", "strays": {"pvc-1": 2 << 20, "pvc-2": 0}}, {"node": "w2"}]
    assert list(_orphan_warnings(nodes)) == [
        "node w1 has an orphaned volume directory for pvc-1 (2.0 MiB)",
        "node w1 has an orphaned volume directory for pvc-2",
    ]
