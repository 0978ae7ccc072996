"""What every way back promises: it fetches before it stops, can be cancelled, and stays within its application."""

from __future__ import annotations

import json
import re
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.operation import REWIND
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import node_of
from orchestr8.errors import Unavailable
from orchestr8.master.access.operation_requests import operations_in
from tests.simulation.procedures import storage
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, served, writer

FILES, INTERVAL = "shop-data", 10
LOCAL = "--volume /data --storage-class local"


@pytest.fixture
def shop(tmp_path, inline_threads, monkeypatch):
    """Run the shop beside a blog, and check at the end that the blog has kept its pod and its data."""
    monkeypatch.setattr("orchestr8.worker.agent.storage.disk_keeper.PERIODIC_SNAPSHOT_SECONDS", INTERVAL)

    @asynccontextmanager
    async def start(options=VOLUME, blog_options=""):
        async with simulated_cluster(tmp_path, masters=1) as cluster:
            await cluster.run("create secret generic mail --from-literal HOST=first")
            image = cluster.push("registry.test/blog:v1", writer("/data"))
            await cluster.run(f"deploy --image {image} -e VERSION=post --port 80 {VOLUME} {blog_options}")
            await release(cluster, "v1", f"{options} --port 80")
            pods = names(cluster.pods("blog-"))
            yield cluster
            assert (names(cluster.pods("blog-")), cluster.storage.read("blog-data")) == (pods, ["post"])

    return start


def names(objects):
    return [each.metadata.name for each in objects]


async def release(cluster, version, options=""):
    await cluster.run(deploy(cluster, version, options, script=writer("/data")))


async def settled_time(cluster):
    await trio.sleep(INTERVAL + 7)
    time = cluster.world.clock.now().isoformat(timespec="seconds")
    await trio.sleep(1)  # a restore point of the same second would stand for that time
    return time


def undo_command(output):
    return re.search(r"To undo this \w+: orchestr8 (.*)", output)[1] + " --yes"


def rewinds(cluster):
    return [each for each in operations_in(cluster.view) if each.spec.type == REWIND]


async def back_up_and_release(cluster):
    await cluster.set_backup_target()
    await cluster.run(f"volume backup {FILES}")
    at = await settled_time(cluster)
    await release(cluster, "v2")
    return at


def check_nothing_is_left(cluster):
    assert names(cluster.view.list(PersistentVolumeClaim, "default")) == ["blog-data", FILES]


async def test_site_serves_while_the_backup_is_fetched(shop, autojump_clock):
    async with shop(LOCAL) as cluster:
        at, seconds_down = await back_up_and_release(cluster), 0
        cluster.storage.slow_down(200)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.run, f"rollback app/shop --at {at} --yes")
            await cluster.wait_for("the rewind starts", lambda: rewinds(cluster))
            started = trio.current_time()
            while not rewinds(cluster)[0].is_finished:
                seconds_down += not served(cluster)
                await trio.sleep(1)
        assert trio.current_time() - started > 200 and seconds_down < 15, "this is virtual time"
        assert (served(cluster), cluster.storage.read(FILES)) == (["v1"], ["v1", "v1"])
        check_nothing_is_left(cluster)
        assert "rewind-" not in await cluster.run("volume list --deleted")


async def test_cancellation_during_an_outage_of_the_target_stops_nothing(shop, monkeypatch, autojump_clock):
    async def hang(*_, **__):
        await trio.sleep_forever()

    async with shop(LOCAL) as cluster:
        at = await back_up_and_release(cluster)
        pods = names(cluster.pods("shop-"))
        monkeypatch.setattr(storage._Restic, "restore", hang)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.attempt, f"rollback app/shop --at {at} --yes")
            await trio.sleep(60)
            with trio.fail_after(15):
                await cluster.run("rollout cancel app/shop")
                await cluster.wait_for("the rewind has ended", lambda: rewinds(cluster)[0].is_finished)
        assert rewinds(cluster)[0].status.phase == "Cancelled"
        assert (names(cluster.pods("shop-")), cluster.storage.read(FILES)) == (pods, ["v1", "v2"])
        check_nothing_is_left(cluster)


async def test_editor_reaches_the_point_of_a_release_without_the_target(shop, monkeypatch, autojump_clock):
    async def refuse(*_, **__):
        raise Unavailable("the target is unreachable")

    async with shop() as cluster:
        await cluster.run("create rolebinding ed --clusterrole edit --user ed")
        await cluster.set_backup_target()
        await trio.sleep(400)
        await release(cluster, "v2")
        monkeypatch.setattr("orchestr8.master.storage.recovery.history.list_backups", refuse)
        timeline = await cluster.run("rollback app/shop --dry-run")
        second = re.search(r"(\S+ \S+) +release .* shop:v2 \(revision 2, current\); undo: --to-point auto-", timeline)[
            1
        ]
        plan = await cluster.run(f"rollback app/shop --at '{second}' --dry-run --as ed")
        assert f"Its writes since {second} " in plan, "the second of a release means its own restore point"
        await cluster.run("rollback app/shop --with-data --yes --as ed")
        assert (served(cluster), cluster.storage.read(FILES)) == (["v1"], ["v1", "v1"])


@pytest.mark.parametrize("volume", [VOLUME, LOCAL])
async def test_undo_leaves_a_moved_volume_on_its_new_node(shop, volume, autojump_clock):
    async with shop(volume) as cluster:
        output = await cluster.run(f"rollback app/shop --at {await back_up_and_release(cluster)} --yes")
        (other,) = cluster.world.workers.keys() - {node_of(cluster.storage.volume(FILES))}
        await cluster.run(f"volume move {FILES} --to {other} --stop-pods")
        await cluster.run(undo_command(output))
        assert node_of(cluster.storage.volume(FILES)) == other
        assert (served(cluster), cluster.storage.read(FILES)) == (["v2"], ["v1", "v2", "v2"])
        check_nothing_is_left(cluster)


async def test_shared_secret_goes_back_only_if_it_is_included(shop, autojump_clock):
    async def host():
        return await cluster.run("get secret mail -o jsonpath={.data.HOST}")

    async with shop(f"{VOLUME} --env-from mail", "--env-from mail") as cluster:
        at, first = await settled_time(cluster), await host()
        await cluster.run("""patch secret/mail -p '{"stringData": {"HOST": "second"}}'""")
        second = await host()
        output = await cluster.run(f"rollback app/shop --at {at} --yes")
        assert "secret/mail is left as it is, because app/blog also uses it" in output and "only in part" in output
        assert await host() == second != first
        assert "does not use secret/other" in await cluster.fail(f"rollback app/shop --at {at} --include secret/other")
        output = await cluster.run(f"rollback app/shop --at {at} --yes --include secret/mail")
        assert await host() == first
        await cluster.run(undo_command(output))
        assert await host() == second


async def test_plan_says_how_much_older_the_data_of_a_claim_is(shop, autojump_clock):
    async with shop() as cluster:
        claim = {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "local",
            "resources": {"requests": {"storage": "1Gi"}},
        }
        await cluster.apply(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "old"}, "spec": claim}
        )
        pod = '{"volumes": [{"name": "old", "persistentVolumeClaim": {"claimName": "old"}}]}'
        await cluster.run(f"""patch deploy/shop -p '{{"spec": {{"template": {{"spec": {pod}}}}}}}'""")
        await cluster.run("rollout status deploy/shop")
        await cluster.run("annotate pvc --all orchestr8.io/backup=false")
        await cluster.set_backup_target()
        await trio.sleep(INTERVAL + 7)
        await cluster.run("volume backup old")
        await trio.sleep(60)
        await release(cluster, "v2")
        plan = await cluster.run(f"rollback app/shop --at {await settled_time(cluster)} --dry-run")
        assert re.search(r"The data of claim old is \S+ older than that of claim shop-data", plan)


async def test_deleted_application_has_a_timeline_and_returns_with_its_deleted_claim(shop, autojump_clock):
    async with shop() as cluster:
        await release(cluster, "v2")
        await cluster.run("delete app/shop")
        await cluster.run(f"delete pvc/{FILES}")
        await trio.sleep(5)
        timeline = await cluster.run("rollback app/shop --dry-run")
        assert re.search(f"app/shop was deleted\n.*claim {FILES} was deleted", timeline) and "blog" not in timeline
        entries = json.loads(await cluster.run("get --raw /orchestr8/v1/rewind/default/app/shop"))["entries"]
        has_target = {each["text"]: bool(each["to"]) for each in entries}
        assert has_target[f"claim {FILES} was deleted"] and not has_target[f"claim {FILES} was created"]
        assert f"Claim {FILES} is restored from the trash" in await cluster.run("revert app/shop --yes")
        assert (served(cluster), cluster.storage.read(FILES)) == (["v2"], ["v1", "v2", "v2"])


async def test_revert_of_a_deleted_application_can_be_undone_and_redone(shop, autojump_clock):
    async with shop() as cluster:
        await settled_time(cluster)
        await cluster.run("delete app/shop")
        undo = undo_command(await cluster.run("revert app/shop --yes"))
        redo = undo_command(await cluster.run(undo))
        assert (cluster.pods("shop-"), cluster.storage.read(FILES)) == ([], ["v1"])
        await cluster.run(redo)
        assert (served(cluster), cluster.storage.read(FILES)) == (["v1"], ["v1", "v1", "v1"])
        assert "must be KIND/NAME" in await cluster.fail("rollback app/shop --with-data --include db", 2)


@pytest.mark.parametrize("command", ["revert app/shop", "rollback app/shop --at {at}"])
async def test_claim_that_was_deleted_while_in_use_returns_with_its_application(shop, command, autojump_clock):
    async with shop() as cluster:
        await cluster.run(f"delete pvc/{FILES} --wait=false")
        at = await settled_time(cluster)
        await trio.sleep(2)
        await cluster.run("delete app/shop")
        await trio.sleep(5)
        assert f"Claim {FILES} is restored from" in await cluster.run(f"{command.format(at=at)} --yes")
        assert (served(cluster), cluster.storage.read(FILES)) == (["v1"], ["v1", "v1"])


@pytest.mark.parametrize("rolled_back", [True, False], ids=["revert", "rewind"])
async def test_bad_version_stays_held_after_the_application_was_deleted(shop, rolled_back, autojump_clock):
    async with shop() as cluster:
        tag = cluster.push("registry.test/shop:latest", writer("/data"))
        await cluster.run(f"deploy --image {tag}")
        at = await settled_time(cluster)
        await trio.sleep(2)
        cluster.push(tag, f"echo migrated > /data/log; {writer('/data')}")
        await cluster.run(f"deploy --image {tag}")
        if rolled_back:
            await cluster.run("rollback app/shop --with-data --yes")
        await cluster.run("delete app/shop")
        await cluster.run("revert app/shop --yes" if rolled_back else f"rollback app/shop --at {at} --yes")
        assert "Keeping " in await cluster.fail(f"deploy --image {tag} -e COLOR=red", 0)
        assert "migrated" not in cluster.storage.read(FILES)


async def test_release_that_was_rolled_back_is_never_suggested(shop, autojump_clock):
    async with shop() as cluster:
        for version in ("v2", "v3"):
            await release(cluster, version)
            await trio.sleep(5)
        for version in ("v2", "v1"):
            await cluster.run("rollback app/shop --yes --wait")
            assert served(cluster) == [version]
        refusal = await cluster.fail("rollback app/shop --yes", 3)
        assert "shop:v3 (revision 3, rolled back)" in refusal and "not rolled back" in refusal
        assert re.findall(r"(shop:v\d)(?: \([^)]*\))?; undo: --to-point", refusal) == ["shop:v2"], (
            "only that leads to v1"
        )
        await cluster.run("rollback app/shop --to-revision 3 --wait")
        assert served(cluster) == ["v3"]
