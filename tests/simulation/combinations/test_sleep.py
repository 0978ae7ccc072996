"""Applications that sleep. No request may fail in these stories, unless they excuse it."""

from __future__ import annotations

import json
import math

import msgspec
import pytest
import trio

from orchestr8.api.application import DOWN, SLEEPING, STORED_KIND
from orchestr8.api.operation import SUCCEEDED
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.sleep import sleep_reason
from tests.simulation.combinations.actions import ACTIONS, Action
from tests.simulation.combinations.descriptions import deploy, deploy_command
from tests.simulation.combinations.neighbours import EVERYTHING
from tests.simulation.combinations.programs import BLOG, BLOG_DATABASE, OK
from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import NAMESPACE, Request
from tests.simulation.combinations.sleep import is_sleeping
from tests.simulation.procedures.tags import finish_update, images, move
from tests.support.problems.advice import fixes


@pytest.fixture
def live(monkeypatch):
    """Run a story. Unless it ``changes`` more, it must leave the blog's neighbours alone."""

    def run(story, setup="", then="", changes=(BLOG, BLOG_DATABASE)):
        monkeypatch.setitem(ACTIONS, "story", Action(story, (), 0, (), is_crash=False, changes=changes))
        check(Scenario.parse(f"seed=1 copy=2 blog=yes {setup}; 0s story{then}"))

    return run


async def put_to_sleep(owner, app=BLOG, options="--sleep-after 5s"):
    owner.site(app).rests_until = math.inf
    if options:
        await owner.cluster.run(f"{deploy(owner, app)} {options}")
    assert await owner.wait_until(lambda: is_sleeping(owner, app), 120), status(owner, app)


async def visit(owner, app=BLOG):
    site = owner.site(app)
    site.requests.append(request := Request(f"{NAMESPACE}-{len(site.requests)}", trio.current_time()))
    request.outcome = await owner.proxies.request(owner.proxies.running()[0], site.host, request.write)
    request.ended_at = trio.current_time()
    return request.outcome


def status(owner, app=BLOG):
    return find_application(owner.cluster.view, NAMESPACE, app).status


def pods(owner, name):
    return [each.metadata.uid for each in owner.cluster.pods(f"{name}-") if not each.has_finished]


def test_sleep_is_neither_a_fault_nor_an_edit_and_our_own_checks_do_not_end_it(live):
    async def story(owner):
        cluster = owner.cluster
        await put_to_sleep(owner)
        before, revision = (
            json.loads(await cluster.run("get app/blog deploy/blog -o json"))["items"],
            cluster.view.revision,
        )
        assert not pods(owner, BLOG) and not pods(owner, BLOG_DATABASE)
        assert status(owner).ready.status == "True"
        assert "rolled out" in await cluster.run("rollout status deploy/blog --timeout 5s")
        assert "Sleeping" in await cluster.run("get apps blog") and "Sleeping" in await cluster.run("database list")
        why = await cluster.run("why app/blog")
        assert "is asleep" in why and "next:" not in why
        assert "app/blog is asleep" in (await cluster.attempt_once("top app/blog")).output
        await trio.sleep(200)
        changes = cluster.view.changes_since(revision, 10_000)
        assert [each.key for each in changes if each.key.name.startswith(BLOG)] == []
        problems = json.loads((await cluster.attempt_once("status -o json")).stdout)["problems"]
        assert [each for each in problems if BLOG in each["hurts"] and "ackup" not in each["reason"]] == []

        assert await visit(owner) == OK
        await put_to_sleep(owner, options="")
        after = json.loads(await cluster.run("get app/blog deploy/blog -o json"))["items"]
        for old, new in zip(before, after, strict=True):
            assert (new["spec"], new["metadata"]["generation"]) == (old["spec"], old["metadata"]["generation"])
        assert after[0]["status"]["conditions"] == before[0]["status"]["conditions"], "Ready never changed"
        assert after[0]["spec"]["sleepAfter"] == "5s"

        await cluster.patch("app blog", sleepAfter=None)
        assert await owner.wait_until(lambda: not sleep_reason(owner.deployment(BLOG_DATABASE)), 60)
        await trio.sleep(30)
        assert pods(owner, BLOG) and pods(owner, BLOG_DATABASE)

    live(story)


@pytest.mark.slow
def test_a_shared_database_stays_awake_and_a_worker_keeps_its_application_awake(live):
    async def story(owner):
        database = pods(owner, "db")
        await put_to_sleep(owner, "wiki")
        assert pods(owner, "db") == database
        owner.site("shop").rests_until = math.inf
        line = deploy_command(owner.images, owner.site("shop"), owner.images.new_version("shop"))
        assert "shop cannot sleep: its service" in (await owner.attempt(f"{line} --sleep-after 5s")).output
        await trio.sleep(30)
        assert status(owner, "shop").health == "Healthy" and pods(owner, "shop")
        assert "it cannot sleep: its service shop-worker may be a worker" in status(owner, "shop").message

    live(story, "shop=command", changes=("shop", "wiki"))


@pytest.mark.slow
def test_the_backups_have_every_write_before_an_application_counts_as_asleep(live):
    async def story(owner):
        await owner.cluster.set_backup_target()
        site = owner.site(BLOG)
        for options in ("--sleep-after 5s", ""):
            await put_to_sleep(owner, options=options)
            for store in site.stores:
                assert owner.backups(store)[-1][1].decode().splitlines() == owner.read(store)
            assert await visit(owner) == OK
        await put_to_sleep(owner, options="")
        counts = [len(owner.backups(each)) for each in site.stores]
        await trio.sleep(330)
        assert [len(owner.backups(each)) for each in site.stores] == counts

    live(story, changes=EVERYTHING)


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "set env deploy/blog A=1",
        "rollout restart deploy/blogdb",
        "rollback app/blog --yes",
        "rollback app/blog --with-data --yes",
        "database upgrade blogdb --to 16",
    ],
)
def test_commands_wake_the_whole_application(live, line):
    async def story(owner):
        await put_to_sleep(owner)
        await owner.cluster.run(line.replace("blogdb", BLOG_DATABASE))
        assert await owner.wait_until(lambda: pods(owner, BLOG) and pods(owner, BLOG_DATABASE), 5)
        await put_to_sleep(owner, options="")
        assert await visit(owner) == OK

    live(story)


@pytest.mark.slow
def test_an_operation_that_wakes_it_is_named_in_the_status(live):
    async def story(owner):
        await put_to_sleep(owner)
        revision = owner.cluster.view.revision
        await owner.cluster.run("rollback app/blog --with-data --yes")
        changes = owner.cluster.view.changes_since(revision, 10_000)
        stored = (
            json.loads(each.after.json)["status"] for each in changes if each.key == (STORED_KIND, NAMESPACE, BLOG)
        )
        asleep = [each["message"] for each in stored if each["health"] == SLEEPING]
        assert any(each.startswith("it is waiting for operation ") for each in asleep), asleep

    live(story, changes=EVERYTHING)


@pytest.mark.slow
def test_a_backup_and_a_clone_leave_it_asleep_and_the_copy_sleeps_too(live):
    async def story(owner):
        await owner.cluster.set_backup_target()
        await put_to_sleep(owner)
        condition = owner.deployment(BLOG).status.conditions
        await owner.cluster.run(f"volume backup {owner.claim(BLOG_DATABASE)}")
        revision = owner.cluster.view.revision
        await owner.cluster.run(f"clone {NAMESPACE} copy")
        assert owner.read(BLOG_DATABASE, "copy") == owner.read(BLOG_DATABASE)
        assert await owner.wait_until(lambda: is_sleeping(owner, BLOG, "copy"), 60)
        assert owner.deployment(BLOG).status.conditions == condition
        changes = owner.cluster.view.changes_since(revision, 10_000)
        stored = (each.after for each in changes if each.key == (STORED_KIND, "copy", BLOG) and each.after)
        assert {json.loads(each.json).get("status", {}).get("health") for each in stored} & {DOWN, SLEEPING} == {
            SLEEPING
        }
        await owner.cluster.run("delete namespace copy")

    live(story, changes=EVERYTHING)


@fixes("CannotWake")
def test_it_wakes_on_a_cordoned_node_but_not_on_a_drained_one(live):
    async def story(owner):
        cluster = owner.cluster
        await put_to_sleep(owner)
        node = owner.node(BLOG)
        await cluster.run(f"cordon {node}")
        assert await visit(owner) == OK
        await put_to_sleep(owner, options="")
        assert f"{NAMESPACE}/{BLOG}" in (await cluster.attempt_once(f"whatif drain {node}")).output
        with owner.excusing(lambda site, outcome: site.app != BLOG):
            drained = await cluster.attempt_once(f"drain {node} --ignore-daemonsets")
            assert f"cannot wake until you uncordon it: {NAMESPACE}/{BLOG}" in drained.output
            assert "is asleep and cannot wake" in (await cluster.attempt_once("exec deploy/blog -- true")).output
            problem = await cluster.problem("CannotWake")
            assert f"its volume is on node {node}, which is drained" in problem["cause"]
            await cluster.shell(problem["remedy"])
        await put_to_sleep(owner, options="")
        assert await visit(owner) == OK

    live(story, changes=EVERYTHING)


@pytest.mark.slow
def test_sleep_does_not_hide_a_stopped_database(live):
    async def story(owner):
        await put_to_sleep(owner)
        await owner.cluster.run(f"scale deploy/{BLOG_DATABASE} --replicas 0")
        assert await owner.wait_until(lambda: status(owner).health == "Degraded", 5)
        assert status(owner).message == f"its database {BLOG_DATABASE} is scaled to 0 replicas"
        await owner.cluster.run(f"scale deploy/{BLOG_DATABASE} --replicas 1")
        await put_to_sleep(owner, options="")
        assert await visit(owner) == OK

    live(story)


@pytest.mark.slow
def test_a_new_leader_wakes_it_for_a_request_that_arrived_without_one(live):
    async def story(owner):
        await put_to_sleep(owner)
        with owner.excusing(lambda site, outcome: site.app != BLOG):
            await owner.cluster.kill_leader()
            assert await visit(owner) == OK
            await owner.cluster.restart_masters()
        await put_to_sleep(owner, options="")

    live(story, then="; 200s kill-leader 5", changes=EVERYTHING)


@pytest.mark.slow
def test_an_update_wakes_it_and_an_unchanged_tag_does_not(live):
    async def story(owner):
        cluster = owner.cluster
        (tag,) = images(cluster, BLOG_DATABASE)
        move(cluster, 1, tag)
        await put_to_sleep(owner, options="--sleep-after 5s --every 60s")
        await finish_update(cluster, 1)
        await trio.sleep(70)
        await put_to_sleep(owner, options="")
        condition = owner.deployment(BLOG).status.conditions
        await trio.sleep(130)
        assert owner.deployment(BLOG).status.conditions == condition
        newer = move(cluster, 2, tag)
        await finish_update(cluster, 2)
        assert images(cluster, BLOG_DATABASE) == [newer]
        await put_to_sleep(owner, options="")
        assert {each.status.phase for each in operations_in(cluster.view)} == {SUCCEEDED}

    live(story)


def test_when_memory_is_short_an_idle_application_makes_room_or_the_wake_waits(live):
    async def story(owner):
        async def measure(*arguments):
            running = sum(bool(pods(owner, each)) for each in ("shop", BLOG))
            available = (150 + 500 * (room - running)) << 20
            return msgspec.structs.replace(await original(*arguments), memory_available_bytes=available)

        await put_to_sleep(owner)
        if owner.node("shop") != (node := owner.node(BLOG)):
            await owner.cluster.run(f"volume move {owner.claim('shop')} --to {node} --stop-pods")
        await owner.cluster.run(f"{deploy(owner, 'shop')} --sleep-after 1h")
        host, room = owner.world.workers[node].host, 1
        original, host.measure = host.measure, measure

        async with trio.open_nursery() as nursery:  # the shop is in use, so it stays
            nursery.start_soon(visit, owner)
            await trio.sleep(40)
            assert pods(owner, "shop") and not pods(owner, BLOG)
            assert (status(owner).health, status(owner).reason) == ("Down", "CannotWake")
            assert f"node {node} has too little free memory" in status(owner).message
            owner.site("shop").rests_until = math.inf
        assert owner.site(BLOG).requests[-1].outcome == OK and not pods(owner, "shop")
        room = 9

    live(story, changes=EVERYTHING)


def test_every_advice_for_a_wake_without_the_database_is_to_bring_that_back(live):
    async def story(owner):
        cluster = owner.cluster
        await put_to_sleep(owner)
        await cluster.run(f"database delete {BLOG_DATABASE} --yes")
        await cluster.attempt_once("exec app/blog -- true")
        problems = json.loads((await cluster.attempt_once("why app/blog -o json")).stdout)["problems"]
        (remedy,) = {each["remedy"] for each in problems}
        assert len(problems) == 2 and remedy.startswith(f"orchestr8 database create postgres {BLOG_DATABASE} ")
        await cluster.run(remedy.removeprefix("orchestr8 "))
        assert await visit(owner) == OK

    live(story)
