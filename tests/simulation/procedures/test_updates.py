"""`deploy --every` releases each new digest of a tag once."""

from __future__ import annotations

import datetime as dt
import re

import pytest
import trio
from msgspec.structs import replace

from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import CLAIM, CRASH, VOLUMES, deploy
from tests.simulation.procedures.tags import TAG, finish_update, images, move, updates


async def why(cluster):
    return " ".join((await cluster.run("why app/shop")).split())


async def test_only_the_images_of_the_pods_architectures_count(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("label node w2 kubernetes.io/arch=arm64 --overwrite")
        running = move(cluster, 1).partition("@")[2]
        await cluster.run(f"deploy --image {TAG} --every 1m --replicas 2")
        assert {each.spec.node_name for each in cluster.pods("shop-")} == {"w1", "w2"}

        def move_index(version, *unchanged):
            index = move(cluster, version).partition("@")[2]
            for node in unchanged:
                cluster.world.workers[node].runtime.images.indexes[index] = [running]

        move_index(2, "w1", "w2")
        await trio.sleep(150)
        assert not updates(cluster)
        move_index(3, "w1")
        await finish_update(cluster, 1)


async def test_a_digest_waits_and_is_released_once(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        first = move(cluster, 1)
        assert "remove the digest" in await cluster.fail(f"deploy --image {first} --every 1m", 2)
        await cluster.run(f"deploy --image {TAG} --every 1m --min-age 2m")
        second = move(cluster, 2)
        await trio.sleep(110)
        assert (await cluster.run("get apps")).count("shop:2") == 2 and not updates(cluster)
        assert re.search(r"is waiting for its minimum age, which it reaches at [-\d: ]+ UTC\.", await why(cluster))
        await cluster.run(f"cluster maintenance set 'daily {(cluster.world.clock.now().hour + 2) % 24:02}:00-23:59'")
        await trio.sleep(130)
        assert not updates(cluster) and "is waiting for the maintenance window (Daily" in await why(cluster)
        await cluster.run("cluster maintenance set 'daily 00:00-23:59'")
        await finish_update(cluster, 1)
        assert images(cluster, "shop") == [second]

        await cluster.patch("app shop", updates={"minAgeSeconds": 0})
        await cluster.run("rollout undo deploy/shop")
        await trio.sleep(100)
        assert images(cluster, "shop") == [first] and (await cluster.run("get apps")).count("shop:2") == 1

        move(cluster, 3, script=CRASH)
        await finish_update(cluster, 2, "Failed")
        await cluster.kill_leader()
        await cluster.restart_masters()
        await trio.sleep(70)
        assert len(updates(cluster)) == 2 and images(cluster, "shop") == [first]
        assert [each["reason"] for each in await cluster.problems()] == ["UpdateFailed"]
        assert " ".join((await cluster.attempt("why app/shop")).output.split()).count("the rehearsal failed") == 1
        assert "has failed or was replaced" in (await cluster.attempt(f"deploy --image {TAG} -e A=1")).stderr
        assert images(cluster, "shop") == [first]
        assert "the rehearsal failed" in (await cluster.attempt(f"deploy --image {TAG} --again")).stderr

        await cluster.run(f"deploy --image {first}")
        move(cluster, 4)
        await trio.sleep(100)
        assert len(updates(cluster)) == 2


@pytest.mark.slow
async def test_a_project_migrates_and_keeps_its_digests(tmp_path, autojump_clock):
    services = {
        "migrate": {"image": TAG, "command": ["sh", "-c", "echo ran >> /data/log"], "volumes": ["data:/data"]},
        "web": {"image": TAG, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
        "db": {"image": (database := "registry.test/postgres:latest")},
    }
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.apply(CLAIM)
        first, server = move(cluster, 1), move(cluster, 1, database)
        await cluster.run(f"{(command := deploy(tmp_path, services, volumes=VOLUMES))} --every 1m")
        assert images(cluster, "web") == [first]
        await trio.sleep(35)
        move(cluster, 2, database)
        second = move(cluster, 2)
        await finish_update(cluster, 1)
        pods = {each.metadata.name for each in cluster.pods()}
        await cluster.run(command)
        assert {each.metadata.name for each in cluster.pods()} == pods
        assert (images(cluster, "web"), images(cluster, "db")) == ([second], [server])
        assert cluster.storage.read("data") == ["ran", "ran"]
        assert "must name its major version" in (await cluster.problem("ImageNotChecked"))["cause"]

        third = move(cluster, 3)
        await finish_update(cluster, 2)
        assert images(cluster, "web") == [third]
        await cluster.run("rollout undo app/shop")
        await trio.sleep(30)
        assert images(cluster, "web") == [second]
        await cluster.run(command)
        assert images(cluster, "web") == [second]
        await cluster.run("rollout undo app/shop")
        await cluster.run(command)
        assert images(cluster, "web") == [first]


@pytest.mark.slow
async def test_a_digest_is_tried_again_if_its_rehearsal_had_no_room(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr("orchestr8.master.status.update_waits._RETRY_AFTER", dt.timedelta(seconds=100))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        move(cluster, 1)
        await cluster.run(f"deploy --image {TAG} --every 1m")
        await cluster.run("cordon w1 w2")
        second = move(cluster, 2)
        await cluster.problem("UpdateFailed")
        await cluster.run("uncordon w1 w2")
        await finish_update(cluster, 2)
        assert images(cluster, "shop") == [second]


@pytest.mark.slow
async def test_a_digest_is_tried_again_if_its_pull_failed(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr("orchestr8.master.status.update_waits._RETRY_AFTER", dt.timedelta(seconds=100))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        move(cluster, 1)
        await cluster.run(f"deploy --image {TAG} --every 1m")
        with monkeypatch.context() as outage:
            for worker in cluster.world.workers.values():
                outage.setattr(worker.runtime.images, "registry", set())
            second = move(cluster, 2)
            assert "cannot get the image" in (await cluster.problem("UpdateFailed"))["cause"]
        await finish_update(cluster, 2)
        assert images(cluster, "shop") == [second]


@pytest.mark.slow
async def test_the_old_version_keeps_its_digest_in_the_copy(tmp_path, autojump_clock):
    def copied_images():
        pods = cluster.pods("web-", namespace=None)
        return [each.spec.containers[0].image for each in pods if "-rehearsal-" in each.metadata.namespace]

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        first = move(cluster, 1)
        await cluster.run(deploy(tmp_path, {"web": {"image": TAG}}))
        await cluster.patch("app shop", updates={"everySeconds": 60})
        second = move(cluster, 2)
        assert await cluster.wait_for("the copy starts", copied_images) == [first]
        await finish_update(cluster, 1)
        assert images(cluster, "web") == [second]


WATCHTOWER = "com.centurylinklabs.watchtower."


async def test_watchtowers_labels_exclude_a_service_even_if_it_shares_its_tag(tmp_path, autojump_clock):
    ledger, feed = "registry.test/ledger:2", "registry.test/feed:2"
    services = {
        "site": {"image": TAG, "labels": [f"{WATCHTOWER}enable=true"]},
        "twin": {"image": TAG, "labels": [f"{WATCHTOWER}no-pull=true"]},
        "ledger": {"image": ledger, "labels": [f"{WATCHTOWER}enable=false"]},
        "feed": {"image": feed, "labels": {f"{WATCHTOWER}monitor-only": True}},
    }
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        first = {tag: move(cluster, 1, tag) for tag in (TAG, ledger, feed)}
        await cluster.run(f"{(command := deploy(tmp_path, services))} --every 1m")
        second = {tag: move(cluster, 2, tag) for tag in first}
        await finish_update(cluster, 1)
        for _ in range(2):
            await trio.sleep(130)
            assert [images(cluster, each) for each in services] == [[second[TAG]], *([each] for each in first.values())]
            await cluster.run(command)
        assert len(updates(cluster)) == 1 and not await cluster.problems()
        listed = await cluster.run("get apps")
        assert "feed:2" in listed and listed.count("ledger:2") <= 1
        assert f"An update of {feed} is available" in await cluster.run("why app/shop")


async def test_watchtowers_labels_on_an_image_apply_unless_the_service_overrides_them(tmp_path, autojump_clock):
    other = "registry.test/other:2"
    services = {"site": {"image": TAG, "labels": [f"{WATCHTOWER}enable=true"]}, "other": {"image": other}}
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        first = {tag: move(cluster, 1, tag) for tag in (TAG, other)}
        for published in (each.runtime.images.published for each in cluster.world.workers.values()):
            for name, each in published.items():
                published[name] = each._replace(image=replace(each.image, labels=((f"{WATCHTOWER}enable", "false"),)))
        await cluster.run(f"{deploy(tmp_path, services)} --every 1m")
        await cluster.run(f"deploy --image {other} --name alone --every 1m")
        second = {tag: move(cluster, 2, tag) for tag in first}
        await finish_update(cluster, 1)
        await trio.sleep(130)
        assert [images(cluster, each) for each in (*services, "alone")] == [[second[TAG]], *[[first[other]]] * 2]
        assert len(updates(cluster)) == 1 and not await cluster.problems()
