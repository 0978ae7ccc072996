"""Tests of the automatic snapshot while the volume's node has no connection to a master."""

from __future__ import annotations

import pytest

from tests.support.volumes.operated import operated_app


@pytest.mark.parametrize(("outage_seconds", "snapshots"), [(1, 1), (600, 0)])
async def test_new_image_waits_only_briefly_for_the_node(autojump_clock, outage_seconds, snapshots):
    async with operated_app() as world:
        world.nodes.kill(outage_seconds)
        await world.migrate()
        assert (len(world.nodes.snapshots), world.images) == (snapshots, {"app:2"})
