"""Every command names the data that no backup holds. "shop" keeps some in a host path, beside two neighbours."""

from __future__ import annotations

import json
import re
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.application import STORED_KIND
from orchestr8.api.well_known import HOSTNAME_LABEL
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, served

PLACE = "host path /srv/media of deployment/shop"
WRITER = f"echo start >> /data/log; {SERVER}"


@pytest.fixture
def start(tmp_path, inline_threads, monkeypatch):
    monkeypatch.setattr("orchestr8.worker.agent.storage.disk_keeper.PERIODIC_SNAPSHOT_SECONDS", 10)

    @asynccontextmanager
    async def start(options="", **pod):
        async with simulated_cluster(tmp_path, masters=1) as cluster:
            await cluster.run(f"deploy --image {cluster.push('registry.test/plain:1')}")
            await cluster.run(deploy(cluster, "v1", options))
            name = cluster.pods("shop-")[0].spec.containers[0].name
            pod["containers"] = [{"name": name, "volumeMounts": [{"name": "media", "mountPath": "/media"}]}]
            pod["volumes"] = [{"name": "media", "hostPath": {"path": "/srv/media"}}]
            await cluster.run(f"patch deploy/shop -p '{json.dumps({'spec': {'template': {'spec': pod}}})}'")
            await cluster.run("rollout status deploy/shop")
            await trio.sleep(20)
            yield cluster

    return start


async def say(cluster, line):
    return await cluster.fail(line, 0)


async def data_becomes(cluster, name, state):
    await cluster.wait_for(state, lambda: cluster.view.stored(STORED_KIND, "default", name).obj.status["data"] == state)


def now(cluster):
    return cluster.world.clock.now().isoformat(timespec="seconds")


async def test_status_and_applications_never_count_it_as_backed_up(start, autojump_clock):
    async with start() as cluster:
        await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1', WRITER)} {VOLUME}")
        assert "claim blog-data (the cluster has no backup target)" in await say(cluster, "describe app/blog")
        await cluster.set_backup_target()
        await trio.sleep(1)
        assert "claim blog-data (no backup yet)" in await say(cluster, "describe app/blog")
        await cluster.run("volume backup blog-data")
        await data_becomes(cluster, "blog", "backed up")
        rows = r"blog \S+ Healthy backed up <\d.* plain \S+ Healthy no data .* shop \S+ Healthy not backed up"
        assert re.search(rows, await say(cluster, "get apps"))
        assert PLACE in await say(cluster, "describe app/shop")
        status = await cluster.fail("status --check", 11)
        assert "1 of 2 up to date" in status and f"Not backed up: {PLACE}" in status

        await cluster.run("annotate deploy/shop orchestr8.io/backup=false")
        await cluster.run("annotate pvc/blog-data orchestr8.io/backup=false")
        await cluster.run(deploy(cluster, "v2"))
        await data_becomes(cluster, "blog", "not backed up")
        await cluster.until_healthy()
        status = await say(cluster, "status --check")
        assert "up to date" not in status and PLACE in status and "claim blog-data in default (excluded" in status


async def test_no_advice_starts_a_pinned_pod_on_another_node(start, autojump_clock):
    async with start(nodeSelector={HOSTNAME_LABEL: "w1"}) as cluster:
        forecast = await cluster.fail("whatif lose w1", 11)
        assert f"Not backed up: {PLACE} in default on w1" in forecast
        assert "would fit if: the node that has host path /srv/media" in forecast and "label node" not in forecast
        assert PLACE not in (await cluster.attempt("whatif lose w2")).output
        await cluster.run("drain w1")
        (pod,) = await cluster.wait_for("a new pod waits", lambda: cluster.pods("shop-"))
        why = " ".join((await cluster.attempt(f"why {pod.metadata.name}")).output.split())
        assert "Would fit if: orchestr8 uncordon w1" in why and "label node" not in why and "nodeSelector" not in why
        assert f"stores the only copy of {PLACE}" in await cluster.fail("node remove w1", 4)


async def test_a_pod_that_would_move_away_from_it_is_a_harm(start, autojump_clock):
    async with start() as cluster:
        (pod,) = cluster.pods("shop-")
        for action in ("drain", "lose"):
            assert "1 pod would start on empty data" in await cluster.fail(f"whatif {action} {pod.spec.node_name}", 11)
        assert PLACE in await cluster.fail(f"node remove {pod.spec.node_name}", 4)
        assert cluster.pods("shop-") == [pod]


async def test_rewind_is_refused_until_it_is_excluded_and_then_names_it(start, autojump_clock):
    async with start() as cluster:
        at = now(cluster)
        await trio.sleep(2)
        await cluster.run(deploy(cluster, "v2"))
        refusal = await cluster.fail(line := f"rollback app/shop --at {at} --yes", 4)
        assert f"{PLACE} has no earlier data" in refusal and served(cluster) == ["v2"]
        await cluster.run(f"deploy --image registry.test/plain:1 {VOLUME}")
        printed = await say(cluster, f"rollback app/plain --at {at} --yes")
        assert "app/plain rewound to" in printed and printed.count("Claim plain-data is left as it is") == 2

        await cluster.run(refusal.partition("first run: orchestr8 ")[2])
        printed = await say(cluster, line)
        assert printed.count(f"{PLACE} is left as it is") == 2, "in the plan and in the result"
        assert "rewound" not in printed and served(cluster) == ["v1"]


async def test_excluded_claim_stays_and_a_deleted_one_has_its_true_time(start, autojump_clock):
    async with start() as cluster:
        image = cluster.push("registry.test/blog:1", WRITER)
        await cluster.run(f"deploy --image {image} --volume /data --storage-class local")
        await cluster.run("annotate pvc/blog-data orchestr8.io/backup=false")
        await trio.sleep(20)
        line, lines = f"rollback app/blog --at {now(cluster)} --yes", cluster.storage.lines("blog-data")
        await trio.sleep(2)
        printed = await say(cluster, line)
        assert "claim blog-data is left as it is (excluded" in printed and "rewound" not in printed

        await cluster.run("delete app/blog")
        await cluster.run("delete pvc/blog-data")
        await cluster.wait_for("it is in the trash", cluster.storage.trashed_lines)
        await trio.sleep(3)
        printed = await say(cluster, line)
        assert "as it was when it was deleted" in printed and "rewound" not in printed
        assert re.search(r"its objects to (.+), claim blog-data to (?!\1)", printed)
        assert cluster.storage.lines("blog-data")[: len(lines)] == lines


async def test_rollback_with_data_names_what_it_leaves(start, autojump_clock):
    async with start(VOLUME) as cluster:
        await cluster.run(deploy(cluster, "v2"))
        printed = await say(cluster, "rollback app/shop --with-data --yes")
        assert printed.count(PLACE) == 2 and "and its data" not in printed
        assert "app/shop went back only in part: deployment/shop to revision 2 (shop:v1), claim shop-data to" in printed
