"""The masters' clocks jump a month ahead, and are then corrected."""

from __future__ import annotations

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.storage.backup_status import read_backup_status
from tests.simulation.procedures.harness import simulated_cluster

CLAIM = "shop-data"


async def test_backups_continue_and_clones_and_restore_points_stay(tmp_path, inline_threads, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        clocks = [each.clock for each in cluster.world.masters.values()]
        for clock in clocks:
            await cluster.world.nursery.start(clock.watch_steps, None)

        async def deploy(version):
            script = f"trap 'exit 0' TERM; echo {version} >> /data/log; while true; do sleep 1; done"
            image = cluster.push(f"registry.test/shop:{version}", script)
            await cluster.run(f"deploy --image {image} --volume /data:64Mi --storage-class disk")

        def has_current_backup():
            last = read_backup_status(cluster.storage.volume(CLAIM)).last
            return last and abs(clocks[0].now() - last.at).total_seconds() < 600

        await deploy("v0")
        await cluster.set_backup_target()
        await cluster.run("clone default test --ttl 2h")
        for version, days in (("v1", 30), ("v2", 0)):
            for clock in clocks:
                clock.step_seconds = days * 86_400
            await cluster.wait_for("a scheduled backup", has_current_backup)
            await deploy(version)
        assert cluster.view.get(Namespace, "", "test").metadata.deletion_timestamp is None
        await cluster.run("rollback deploy/shop --with-data --yes")
        assert {line.split()[0] for line in cluster.storage.lines(CLAIM)} == {"v0", "v1"}
