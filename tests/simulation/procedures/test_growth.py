"""The size of a thin volume follows its use through copies and moves, and a move that cannot fit is refused."""

from __future__ import annotations

from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from tests.simulation.procedures.harness import simulated_cluster

GIB = 1 << 30


async def test_bulk_load_does_not_enlarge_a_volume_for_good(tmp_path, inline_threads, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:

        def volume():
            return cluster.storage.volume("shop-data")

        async def load(size_bytes, size):
            cluster.storage.bulk_bytes[volume().metadata.name] = size_bytes
            await cluster.wait_for(f"the size is {size}", lambda: volume().spec.capacity["storage"] == size)

        image = cluster.push("registry.test/shop:1", "echo start >> /data/log; trap 'exit 0' TERM; serve")
        await cluster.run(f"deploy --image {image} --volume /data:100Mi")
        other = next(name for name in cluster.world.workers if name != storage.node_of(volume()))
        await load(40 * GIB, "45Gi")
        refusal = await cluster.fail(move := f"volume move shop-data --to {other} --stop-pods")
        assert f"needs about 40 GiB, but node {other} can spare only" in " ".join(refusal.split())
        await load(8 * GIB, "9Gi")
        await cluster.run(move)
        assert storage.node_of(volume()) == other and growth.grows_on_node(volume())
        await load(0, "100Mi")
        assert cluster.storage.read("shop-data")[0] == "start"
