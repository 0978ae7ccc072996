"""A rehearsal stops bad versions and passes good ones. No request may fail in these stories."""

from __future__ import annotations

import json
import re

import pytest
import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.master.access.identity import Identity
from orchestr8.master.operations.failures import failed_releases
from orchestr8.master.operations.output import revealed_output
from tests.simulation.combinations.actions import ACTIONS, Action
from tests.simulation.combinations.descriptions import application, deploy_command, source_files
from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario


@pytest.fixture
def perform(monkeypatch):
    def run(story, projects=""):
        monkeypatch.setitem(ACTIONS, "story", Action(story, (), 0, (), is_crash=False))
        check(Scenario.parse(f"seed=1 copy=2 {projects}; 0s story"))

    return run


async def deploy(owner, options="", *, app="wiki", passes=False, flaw="", migration="", **traits):
    version = owner.images.new_version(app, flaw, migration)
    vars(version).update(traits)
    result = await owner.attempt(f"{deploy_command(owner.images, owner.site(app), version)} {options}")
    assert (not result.exit_code, owner.version(app) is version) == (passes, passes), result.output
    return " ".join(result.output.split())


def test_breaking_migration_passes_and_a_visited_page_that_breaks_does_not(perform):
    async def story(owner):
        report = await deploy(owner, "--rehearse", migration="breaks", passes=True)
        assert "breaks the old release" in report and "The migration took" in report
        refusal = " ".join((await owner.attempt("rollout undo app/wiki")).stderr.split())
        assert "revision 1 fails on the migrated data" in refusal
        await owner.cluster.run(re.search("`orchestr8 (annotate .*?)`", refusal)[1])
        proxy, uid = owner.proxies.running()[0], owner.cluster.view.get(Namespace, "", "default").metadata.uid
        lines = "".join(f"{uid} wiki.default.test {path}\n" for path in ("/visited", "/gone"))
        proxy.worker.host.volumes.sampled[proxy.sandbox.pod_uid] = lines.encode()
        report = await deploy(owner, pages={"/visited": 500, "/gone": 404, "/site.css": 404})
        assert "breaks wiki.default.test/visited: 200 before, 500 now" in report and "| 500 for /visited" in report
        assert "/site.css: 200 before, 404 now, although / refers to it" in report
        assert "removes wiki.default.test/gone" in report
        status = (await owner.attempt("status -o json")).output
        assert "RehearsalFailed" in status
        assert "/visited" not in status + await owner.cluster.run("get operations,apps,events -o json")
        ((_, release),) = failed_releases(view := owner.cluster.view)
        assert "/visited" not in str([*revealed_output(view, release, Identity("guest", ()))])

    perform(story)


@pytest.mark.slow
@pytest.mark.parametrize(("app", "projects"), [("shop", ""), ("wiki", "wiki=job"), ("shop", "shop=command")])
def test_each_kind_of_application_stops_flaws(perform, app, projects):
    async def story(owner):
        assert "breaks the old" in await deploy(owner, "--rehearse", app=app, migration="breaks", passes=True)
        assert "fails on the migrated data" in (await owner.attempt(f"rollout undo app/{app}")).stderr
        assert not projects or owner.version(f"{app}-worker") is owner.version(app)
        assert "syntax error" in await deploy(owner, app=app, flaw="migration")
        assert "crashed after some requests" in await deploy(owner, app=app, crashes_after=20)
        report = await deploy(owner, "--ignore-rehearsal", app=app, passes=True, pages={"/site.css": 404})
        assert "the rehearsal failed" in report and "breaks the old" not in report

    perform(story, projects)


def test_page_that_is_slow_only_at_first_is_compared(perform):
    async def story(owner):
        owner.version("wiki").warm_up_seconds = 8
        assert "breaks wiki.default.test/: 200 before, 500 now" in await deploy(owner, "--rehearse", pages={"/": 500})

    perform(story)


def test_advice_takes_a_project_back_across_a_breaking_migration(perform):
    async def story(owner):
        before = owner.version("wiki")
        await deploy(owner, "--rehearse", migration="breaks", passes=True)
        refusal = await owner.cluster.fail("rollback app/wiki --with-data --yes", 4)
        result = await owner.attempt(
            f"rollback app/wiki --with-data --yes {re.search('--include [a-z/]+', refusal)[0]}"
        )
        assert not result.exit_code, result.output
        assert owner.version("wiki") is owner.version("wiki-worker") is before

    perform(story, "wiki=command")


@pytest.mark.slow
def test_edits_and_pushes_are_rehearsed_but_releases_in_a_copy_are_not(perform):
    async def story(owner):
        cluster, images, site = owner.cluster, owner.images, owner.site("wiki")
        edited = application(site, images.publish(images.new_version("wiki", "500")))
        edited["spec"]["rehearse"] = True
        await owner.attempt("apply -f -", json.dumps(edited))
        assert await owner.wait_until(lambda: any(failed_releases(cluster.view)), 120)
        good, bad = images.new_version("wiki"), images.new_version("wiki", "500")
        await cluster.run(f"deploy {images.commit(good, source_files(site, good))} --name wiki --every 10s --rehearse")
        assert not any(failed_releases(cluster.view))
        images.commit(bad, source_files(site, bad))
        assert await owner.wait_until(lambda: any(failed_releases(cluster.view)), 120)
        await cluster.run("clone default staging")
        result = await owner.attempt(f"deploy --image {images.publish(good)} --name wiki -n staging")
        assert not result.exit_code and "Rehearsing" not in result.output

    perform(story)


@pytest.mark.slow
def test_release_fails_if_the_old_version_does_not_respond_in_the_copy(perform):
    async def story(owner):
        proxy, uid = owner.proxies.running()[0], owner.cluster.view.get(Namespace, "", "default").metadata.uid
        proxy.worker.host.volumes.sampled[proxy.sandbox.pod_uid] = f"{uid} wiki.default.test /visited\n".encode()
        await trio.sleep(10)  # the worker collects the sample
        owner.version("wiki").crashes_after = 1
        assert "could not run: the old release does not respond" in await deploy(owner, "--rehearse", flaw="500")

    perform(story)


@pytest.mark.slow
def test_release_fails_without_room_for_a_copy(perform):
    async def story(owner):
        await owner.cluster.run("cordon w1 w2")
        image = owner.images.publish(owner.version("wiki"))  # no node could inspect a new one
        result = await owner.cluster.attempt(f"deploy --image {image} -e A=b --rehearse")
        assert result.exit_code and "the rehearsal could not run" in result.output
        await owner.cluster.run("uncordon w1 w2")

    perform(story)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["4s cancel oldest cancel", "12s cancel oldest delete", "12s kill-leader 5"])
def test_copy_is_removed_after_an_interruption(event):
    check(Scenario.parse(f"seed=1 copy=2; 0s rehearse wiki adds; {event}"))
