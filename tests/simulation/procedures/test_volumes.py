"""Operations on the volume of an application that keeps writing, with the leader killed at each of their steps.

tests/simulation/operations/test_kills.py has more types and victims, but neither Raft nor agents.
"""

from __future__ import annotations

import json
import tarfile
from contextlib import asynccontextmanager

import pytest

from orchestr8.api.storage import volume as storage
from orchestr8.master.access.operation_requests import operations_in
from tests.simulation.procedures.harness import simulated_cluster

CLAIM = "shop-data"


def deploy(cluster, version):
    script = f"trap 'exit 0' TERM; while true; do echo {version} >> /data/log; sleep 0.4; done"
    image = cluster.push(f"registry.test/shop:{version}", script)
    return f"deploy --image {image} --volume /data:64Mi --storage-class disk"


@pytest.fixture
def shop(tmp_path, inline_threads):
    @asynccontextmanager
    async def start():
        async with simulated_cluster(tmp_path) as cluster:
            await cluster.run(deploy(cluster, "v0"))
            yield cluster
            assert cluster.kills >= 3 and all(each.is_finished for each in operations_in(cluster.view))

    return start


async def writes_again(cluster):
    """Wait for a new write, and return the lines of the volume."""
    count = len(cluster.storage.writes)
    await cluster.wait_for("the application writes", lambda: len(cluster.storage.writes) > count)
    assert storage.BUSY not in cluster.storage.volume(CLAIM).metadata.annotations
    return cluster.storage.lines(CLAIM)


async def back_up_once(cluster):
    await cluster.run(f"annotate pvc/{CLAIM} orchestr8.io/backup=false")  # no scheduled backup interferes
    await cluster.set_backup_target()
    await cluster.run(f"volume backup {CLAIM}")
    return cluster.storage.backups[f"volumes/default/{CLAIM}"]


async def test_backup(shop, autojump_clock):
    async with shop() as cluster:
        backups = await back_up_once(cluster)
        for step in cluster.every_step():
            before = await writes_again(cluster)
            async with cluster.killing_leader_at(step):
                printed = await cluster.run(f"volume backup {CLAIM}")
            (data,) = (data for record, data in backups if record.id in printed)
            assert data.decode().splitlines()[: len(before)] == before


async def test_restore(shop, tmp_path, autojump_clock):
    async with shop() as cluster:
        ((_, data),) = await back_up_once(cluster)
        saved = data.decode().splitlines()
        with tarfile.open(archive := tmp_path / "data.tar", "w") as tar:
            tar.addfile(tarfile.TarInfo("log"))
        pods = [each.metadata.uid for each in cluster.pods()]
        for source in ("--from latest", archive):
            declined = await cluster.attempt(f"volume restore {CLAIM} {source}", stdin="n\n")
            assert declined.exit_code == 1 and f"This replaces the data of {CLAIM}" in declined.output
            assert [each.metadata.uid for each in cluster.pods()] == pods and not cluster.storage.trashed_lines()
        for step in cluster.every_step():
            later = (await writes_again(cluster))[len(saved) :]
            async with cluster.killing_leader_at(step):
                await cluster.run(f"volume restore {CLAIM} --from latest --yes")
                count = len(cluster.storage.writes)
            lines = await writes_again(cluster)
            assert lines[: len(saved)] == saved and not set(later) & set(lines)
            assert set(cluster.storage.writes[count:]) <= set(lines), "the restore was repeated"
            assert set(cluster.storage.writes) <= set(lines) | cluster.storage.trashed_lines(), "a write was lost"


async def test_move(shop, autojump_clock):
    async with shop() as cluster:
        for step in cluster.every_step():
            (target,) = cluster.world.workers.keys() - {storage.node_of(cluster.storage.volume(CLAIM))}
            async with cluster.killing_leader_at(step):
                await cluster.run(f"volume move {CLAIM} --to {target} --stop-pods")
            assert await writes_again(cluster) == cluster.storage.writes
            assert [each.spec.node_name for each in cluster.pods()] == [target]


async def test_move_takes_along_the_other_claims_of_its_pods(shop, tmp_path, autojump_clock):
    claims = ("wiki-pages-dir", "wiki-srv-wiki-dir", "wiki-index-dir")

    def service(*sources):
        script = "; ".join(f"echo {each} >> /{number}/log" for number, each in enumerate(sources))
        volumes = [f"{each}:/{number}" for number, each in enumerate(sources)]
        return {
            "image": cluster.push("registry.test/wiki:1"),
            "command": f"sh -c '{script}; sleep 99999'",
            "volumes": volumes,
        }

    def nodes():
        return {storage.node_of(cluster.storage.volume(each)) for each in claims}

    async with shop() as cluster:
        (directory := tmp_path / "wiki").mkdir()
        services = {"wiki": service("./pages", "/srv/wiki"), "search": service("/srv/wiki", "./index")}
        (directory / "compose.yaml").write_text(json.dumps({"services": services}))
        await cluster.run(f"deploy {directory} -n default")
        neighbour = storage.node_of(cluster.storage.volume(CLAIM))
        for step in cluster.every_step():
            before, (target,) = [cluster.storage.lines(each) for each in claims], cluster.world.workers.keys() - nodes()
            async with cluster.killing_leader_at(step):
                await cluster.run(f"volume move {claims[0]} --to {target} --stop-pods")
            assert nodes() == {target} == {each.spec.node_name for each in cluster.pods("wiki")}
            assert all(
                old and cluster.storage.lines(each)[: len(old)] == old for each, old in zip(claims, before, strict=True)
            )
        assert storage.node_of(cluster.storage.volume(CLAIM)) == neighbour


async def test_rollback_with_data(shop, autojump_clock):
    async with shop() as cluster:
        for step in cluster.every_step():
            before = await writes_again(cluster)
            await cluster.run(deploy(cluster, f"v{step}"))
            assert (await writes_again(cluster))[-1].startswith(f"v{step} ")
            async with cluster.killing_leader_at(step):
                await cluster.run("rollback deploy/shop --with-data --yes")
            assert (await writes_again(cluster))[: len(before)] == before
            assert set(cluster.storage.read(CLAIM)) == {"v0"}, "the new version's data is left, or it has run again"


async def test_clone(shop, autojump_clock):
    async with shop() as cluster:
        for step in cluster.every_step():
            before, copy = await writes_again(cluster), f"copy{step}"
            async with cluster.killing_leader_at(step):
                assert "is a copy of default" in await cluster.run(f"clone default {copy}")
            assert cluster.storage.lines(CLAIM, copy)[: len(before)] == before
            assert [each.is_ready for each in cluster.pods(namespace=copy)] == [True]
            await cluster.run(f"scale deploy/shop -n {copy} --replicas 0")
