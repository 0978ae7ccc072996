"""Updates and watches of an application with a site and a database."""

from __future__ import annotations

import pytest

from orchestr8.api.application import FollowedImage
from orchestr8.api.operation import WATCH
from orchestr8.applications.databases.objects import CONTAINER
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.state.application_members import find_application
from orchestr8.master.status.update_waits import update_waits
from tests.simulation.combinations.actions import delete_wiki
from tests.simulation.combinations.descriptions import deploy
from tests.simulation.combinations.programs import BUG, OK
from tests.simulation.combinations.proxies import count_requests
from tests.simulation.procedures import projects
from tests.simulation.procedures.tags import finish_update, images, move
from tests.support.problems.advice import fixes


def watches(owner):
    found = (each.status for each in operations_in(owner.cluster.view) if each.spec.type == WATCH)
    return [each.phase for each in sorted(found, key=lambda each: each.arrival)]


@fixes("ErrorsAfterRelease")
def test_a_watch_yields_to_the_owner_and_undoes_only_a_release_that_adds_errors(perform):
    async def story(owner):
        cluster = owner.cluster
        await count_requests(owner, OK, 66)  # a namespace's first minute is not counted
        assert "undoes this release" in (await cluster.attempt(f"{deploy(owner, 'shop')} --watch 10m")).output
        app, now = find_application(cluster.view, "default", "shop"), owner.world.clock.now()
        (wait,) = update_waits(cluster.view, app, FollowedImage("shop"), now, 0)
        assert wait.startswith("the watch of the previous release")
        await cluster.run("rollout undo deploy/shop")
        await cluster.wait_for("the watch ends", lambda: watches(owner) == ["Succeeded"])
        await cluster.run(deploy(owner, "shop"))
        good = images(cluster, "shop")
        await cluster.run(deploy(owner, "shop"))
        await cluster.kill_leader()
        await cluster.restart_masters()
        await count_requests(owner, BUG, 35)
        problem = await cluster.problem("ErrorsAfterRelease")
        assert watches(owner) == ["Succeeded", "Succeeded", "Failed"] and set(images(cluster, "shop")) == set(good)
        await cluster.shell(f"{problem['remedy'].partition('#')[0]} --yes")
        await cluster.until(lambda problems: all(each["reason"] != "ErrorsAfterRelease" for each in problems))

        await count_requests(owner, BUG, 10)
        await cluster.run(f"{deploy(owner, 'shop')} --watch 30s")
        await count_requests(owner, BUG, 45)
        assert watches(owner)[3:] == ["Succeeded"]

    perform(story)


@pytest.mark.slow
def test_a_database_follows_its_tag(perform):
    async def story(owner):
        cluster = owner.cluster
        (tag,) = images(cluster, "db")
        newer = move(cluster, 2, tag)
        await delete_wiki(owner, "app")  # updates leave a shared database alone
        await cluster.patch("app shop", updates={"everySeconds": 60})
        await finish_update(cluster, 1)
        assert images(cluster, "db") == [newer]
        await cluster.run(f"database create postgres db --image {tag}")

    perform(story)


def move_base_system(owner, number, tag, libraries):
    image = move(owner.cluster, number, tag)
    owner.programs.libraries[image.partition("@")[2]] = libraries
    return image


def test_a_database_stays_with_its_c_library(perform):
    async def story(owner):
        cluster = owner.cluster
        (tag,), pods = images(cluster, "db"), [each.metadata.uid for each in cluster.pods("db-")]
        await delete_wiki(owner, "app")  # updates leave a shared database alone
        await cluster.patch("app shop", updates={"everySeconds": 60})
        others = {"glibc 2.41": "glibc 2.41", "/lib/ld-musl-x86_64.so.1": "musl", "": "an unknown C library"}
        for number, (output, name) in enumerate(others.items(), 1):
            move_base_system(owner, number, tag, output)
            await finish_update(cluster, number, "Failed")
            assert f"has moved from glibc 2.36 to {name}," in (await cluster.problem("UpdateFailed"))["cause"]
        assert [each.metadata.uid for each in cluster.pods("db-")] == pods

    perform(story)


@pytest.mark.slow
def test_a_projects_own_server_stays_with_its_c_library(perform, tmp_path):
    async def story(owner):
        cluster, tag = owner.cluster, "registry.test/postgres:17"
        await cluster.apply(projects.CLAIM)
        first = move(cluster, 1, tag)
        services = {CONTAINER: {"image": tag, "entrypoint": ["postgres"], "volumes": ["data:/data"]}}
        line = projects.deploy(tmp_path, services, volumes=projects.VOLUMES).replace("--name shop", "--name forge")
        await cluster.run(f"{line} --every 1m")
        move_base_system(owner, 2, tag, "glibc 2.41")
        await finish_update(cluster, 1, "Failed")
        await cluster.run(line)
        assert images(cluster, CONTAINER) == [first]
        patched = move(cluster, 3, tag)
        await finish_update(cluster, 2)
        assert images(cluster, CONTAINER) == [patched]

    perform(story)
