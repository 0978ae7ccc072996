"""One table of mistakes, repaired through every entrance for going back, beside a neighbour that takes writes.

Each entrance has one cluster, which takes in a row all mistakes that the entrance can reach. The outcome is always the
same: one rewind has run, the shop serves the version, variables, rows and files from before the mistake, and the blog
has noticed nothing. The dashboard's requests are sent without a browser. Compose projects are `slow`.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple
from urllib.parse import urlencode

import pytest
import trio

from orchestr8.api.operation import REWIND, SUCCEEDED
from orchestr8.master.access.operation_requests import operations_in
from tests.simulation import steady
from tests.simulation.combinations import entrances
from tests.simulation.combinations.descriptions import JOB, deploy_command, first_options
from tests.simulation.combinations.programs import BLOG, BLOG_DATABASE, DATABASE, OK
from tests.simulation.combinations.rewinds import newest_point, take_snapshots
from tests.simulation.combinations.run import owned_cluster
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.support.seeds import FIRST_SEED


class Shop:
    """``before`` is a time before the last mistake."""

    def __init__(self, owner, project):
        self.owner, self.cluster = owner, owner.cluster
        self.site = Site("shop", NAMESPACE, has_volume=True, project=project)
        self.before, self._writes = "", 0

    async def run(self, line):
        result = await self.owner.attempt(line)
        assert not result.exit_code, result.output
        return result.output

    async def release(self, migration=""):
        version = self.owner.images.new_version("shop", migration=migration)
        await self.run(deploy_command(self.owner.images, self.site, version))

    async def write(self):
        self._writes += 1
        proxies = self.owner.proxies
        assert await proxies.request(proxies.running()[0], self.site.host, f"order-{self._writes}") == OK

    def delete_lines(self, workload, prefix):
        """Change the data as a shell in the pod would."""
        (process,) = (each for each in self.owner.programs.listeners() if self._workload_of(each) == workload)
        assert any(each.startswith(prefix) for each in process.read())
        process.replace([each for each in process.read() if not each.startswith(prefix)])

    async def observe(self):
        await self.owner.wait_until(lambda: len(self._processes()) == (2 if self.site.project else 1), 30)
        return {
            "processes": sorted(
                (e.spec.name, e.version.number, dict(e.spec.env).get("MODE")) for e in self._processes()
            ),
            "rows": sorted(self.owner.read(DATABASE)),
            "files": self.owner.read("shop"),
        }

    def rewinds(self):
        return {each.id: each.status.phase for each in operations_in(self.cluster.view) if each.spec.type == REWIND}

    def _processes(self):
        return [each for each in self.owner.programs.listeners() if each.version and each.version.app == "shop"]

    def _workload_of(self, process):
        names = {each.metadata.uid: each.metadata.name for each in self.cluster.pods()}
        return names.get(process.sandbox.pod_uid, "").rsplit("-", 2)[0]


# -- the mistakes --


async def bad_image(shop):
    await shop.release()


async def bad_variable(shop):
    await shop.run("set env app/shop MODE=bad")
    await shop.run("rollout status app/shop")


async def destructive_migration(shop):
    await shop.release("breaks")
    shop.delete_lines(DATABASE, "row ")
    shop.delete_lines("shop", "order-")


async def bad_writes(shop):
    """The new version works, but what it writes is wrong."""
    await shop.release("adds")
    await shop.write()


async def deleted_rows(shop):
    shop.delete_lines(DATABASE, "row ")
    await trio.lowlevel.checkpoint()


async def deleted_files(shop):
    shop.delete_lines("shop", "order-")
    await trio.lowlevel.checkpoint()


async def deleted_claim(shop):
    await shop.run("delete pvc/shop-data --wait=false")
    for pod in shop.cluster.pods("shop-"):
        await shop.run(f"delete pod {pod.metadata.name}")
    await shop.cluster.wait_for("the data is in the trash", lambda: not shop.owner.read("shop"))


async def deleted_application(shop):
    await shop.run("delete app/shop")
    await shop.cluster.wait_for("its pods are gone", lambda: not shop.cluster.pods("shop-"))


async def deleted_application_and_claim(shop):
    await deleted_application(shop)
    await deleted_claim(shop)


OF_VERSION = [bad_image, bad_variable]
OF_RELEASE = [bad_image, destructive_migration, bad_writes]  # a restore point precedes each
DELETIONS = [deleted_application, deleted_application_and_claim]
MISTAKES = [bad_variable, *OF_RELEASE, deleted_rows, deleted_files, deleted_claim, *DELETIONS]


# -- the entrances --


async def command(line, shop):
    point = await newest_point(shop.owner, line.split()[1]) if "{point}" in line else ""
    await shop.run(f"{line.format(point=point, before=shop.before)} --yes")


async def dashboard(target, choose, shop):
    """Read the timeline and the plan, and confirm it, as components/past/dialog.js does."""
    path = f"/orchestr8/v1/rewind/{NAMESPACE}/{target}"
    to, data = choose(shop, json.loads(await shop.cluster.run(f"get --raw {path}"))["entries"])
    query = urlencode({"to": to, "data": json.dumps(data), "include": ""})
    plan = json.loads(await shop.cluster.run(f"get --raw '{path}?{query}'"))
    report = await entrances.post(shop.owner, path, {"to": to, "data": data, "include": [], "token": plan["token"]})
    assert report.has_succeeded, report.text
    if to == "previous":  # the operation only writes the templates
        await shop.run("rollout status app/shop")


def previous_version(shop, entries):
    return "previous", False


def suggested_point(shop, entries):
    return next(each["point"]["id"] for each in entries if each.get("point", {}).get("isDefault")), True


def typed_time(shop, entries):
    return shop.before, True


def last_deletion(shop, entries):
    return next(each["to"] for each in entries if each["type"] == "deletion" and each["text"].startswith("app/")), False


class Entrance(NamedTuple):
    repair: Callable[[Shop], Awaitable[None]]
    mistakes: list[Callable[[Shop], Awaitable[None]]]


ENTRANCES = {
    "app": Entrance(partial(command, "rollback app/shop --wait"), OF_VERSION),
    "app-with-data": Entrance(partial(command, "rollback app/shop --with-data"), OF_RELEASE),
    "app-to-point": Entrance(partial(command, "rollback app/shop --to-point {point}"), OF_RELEASE),
    "app-at": Entrance(partial(command, "rollback app/shop --at {before}"), MISTAKES),
    "deploy-with-data": Entrance(partial(command, "rollback deploy/shop --with-data"), OF_RELEASE),
    "deploy-to-point": Entrance(partial(command, "rollback deploy/shop --to-point {point}"), OF_RELEASE),
    "revert": Entrance(partial(command, "revert app/shop"), DELETIONS),
    "database": Entrance(partial(command, "database restore db --at {before}"), [deleted_rows]),
    "dashboard-version": Entrance(partial(dashboard, "app/shop", previous_version), OF_VERSION),
    "dashboard-point": Entrance(partial(dashboard, "app/shop", suggested_point), OF_RELEASE),
    "dashboard-time": Entrance(partial(dashboard, "app/shop", typed_time), MISTAKES),
    "dashboard-deleted": Entrance(partial(dashboard, "app/shop", last_deletion), DELETIONS),
    "dashboard-database": Entrance(partial(dashboard, "database/db", typed_time), [deleted_rows]),
}
QUICK = ("app", "app-with-data", "app-at", "deploy-to-point", "revert", "database", "dashboard-point")


def cases():
    for name in ENTRANCES:
        yield pytest.param(name, "", id=name, marks=() if name in QUICK else pytest.mark.slow)
        yield pytest.param(name, JOB, id=f"{name}-project", marks=pytest.mark.slow)


async def set_up(owner, project):
    shop, blog = Shop(owner, project), Site(BLOG, NAMESPACE, has_volume=True)
    for site in (blog, shop.site):
        await owner.cluster.run(f"database create postgres {site.database} --storage-class disk")
        line = deploy_command(owner.images, site, owner.images.new_version(site.app))
        await owner.cluster.run(f"{line} {first_options(site)}")
    owner.add_site(blog)
    owner.neighbours.watch((BLOG, BLOG_DATABASE))
    return shop, blog


async def make_and_repair(shop, mistake, repair):
    await shop.write()
    good, rewinds = await shop.observe(), shop.rewinds()
    await take_snapshots(shop.owner)
    shop.before = shop.owner.world.clock.now().isoformat(timespec="seconds")
    await trio.sleep(2)
    await mistake(shop)
    assert await shop.observe() != good
    await repair(shop)
    assert await shop.observe() == good
    assert [phase for key, phase in shop.rewinds().items() if key not in rewinds] == [SUCCEEDED]


@pytest.mark.parametrize(("entrance", "project"), list(cases()))
def test_same_outcome(entrance, project, tmp_path, inline_threads):
    async def repair_mistakes():
        async with owned_cluster(Scenario(seed, 2, ()), tmp_path, masters=1) as owner:
            try:
                shop, blog = await set_up(owner, project)
                for mistake in ENTRANCES[entrance].mistakes:
                    owner.world.record(f"STEP {mistake.__name__}")
                    started_at = trio.current_time()
                    await make_and_repair(shop, mistake, ENTRANCES[entrance].repair)
                    owner.neighbours.check()
                    assert blog.answered_since(started_at) and not owner.findings
                await shop.write()
            finally:
                print(owner.world.story.text())
            assert not any(owner.missing_writes(blog, store, owner.read(store)) for store in blog.stores)

    steady.run(repair_mistakes, seed := FIRST_SEED + 1)
