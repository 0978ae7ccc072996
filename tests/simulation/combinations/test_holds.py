"""Every way back from a bad version, against every way to change an option afterwards.

The bad version must neither run nor migrate again, the option must take effect, and a neighbour must not notice. In the
end the user asks for the bad version and gets it. Each case takes all of its changes in a row.
"""

from __future__ import annotations

import json
import re
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8.api.operation import WATCH
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.sources.record import all_sources
from tests.simulation import steady
from tests.simulation.combinations import entrances
from tests.simulation.combinations.descriptions import COMMAND, JOB, first_options, source_files
from tests.simulation.combinations.images import commit_id
from tests.simulation.combinations.programs import BUG, DATABASE, OK
from tests.simulation.combinations.proxies import count_requests
from tests.simulation.combinations.rewinds import take_snapshots
from tests.simulation.combinations.run import check, owned_cluster
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.simulation.story import Violation
from tests.support.seeds import FIRST_SEED

TAG = "registry.test/shop:stable"


class Shop:
    """``line`` deploys the source as it is now. ``good`` is the version that must run."""

    def __init__(self, owner, project=""):
        self.owner, self.cluster = owner, owner.cluster
        self.site = Site("shop", NAMESPACE, has_volume=True, project=project)
        self.line, self.good, self.bad, self.before_bad, self.revision = "", None, None, "", ""

    async def run(self, line):
        result = await self.owner.attempt(line)
        assert not result.exit_code, result.output
        return " ".join(result.output.split())

    async def release(self, version, options=""):
        self.offer(version)
        return not (await self.owner.attempt(f"{self.line} {options}")).exit_code

    async def settle(self):
        await trio.sleep(15)  # longer than the interval at which a branch is polled
        assert await self.owner.wait_until(lambda: not self.owner.unfinished(), 120)

    def running(self):
        listeners = self.owner.programs.listeners()
        return {e.version for e in listeners if e.version and (e.version.app, e.namespace) == ("shop", NAMESPACE)}

    def variables(self):
        return self.cluster.variables(self.owner.deployment("shop"))

    async def ask(self):
        await self.run(f"{self.line} --again")


class Branch(Shop):
    def offer(self, version):
        files = source_files(self.site, version)
        if self.site.project:
            project = json.loads(files["compose.yaml"])
            project["services"]["shop"]["environment"] = {"A": "${A:-}"}
            files["compose.yaml"] = json.dumps(project)
        self.line = f"deploy {self.owner.images.commit(version, files)} -n {NAMESPACE}"

    def kept(self):
        return f"Keeping commit {commit_id(self.good)[:7]}, because"


class Directory(Shop):
    def offer(self, version):
        directory = self.owner.images.check_out(version, source_files(self.site, version))
        self.line = f"deploy {directory} --name shop -n {NAMESPACE}"

    def kept(self):
        return f"Keeping {self.owner.deployment('shop').spec.template.spec.containers[0].image}, because"


class Tag(Shop):
    def offer(self, version):
        self.line = f"deploy --image {self.owner.images.publish(version, TAG)}"

    def kept(self):
        return (
            f"Keeping {self.owner.deployment('shop').spec.template.spec.containers[0].image[: len(TAG) + 20]}, because"
        )


# -- the ways back --


async def rollback(shop):
    await shop.run("rollback app/shop --yes")


async def with_data(shop):
    await shop.run(f"rollback app/shop --with-data --include database/{DATABASE} --yes")


async def rewind(shop):
    await shop.run(f"rollback app/shop --at {shop.before_bad} --yes")


async def rollout_undo(shop):
    await shop.run("rollout undo app/shop")


async def revert(shop):
    await shop.run(f"revert deploy/shop --to-revision {shop.revision} --yes")


async def dashboard(shop):
    """Send the requests of the Roll back button."""
    path = f"/orchestr8/v1/revisions/{NAMESPACE}/deployments/shop"
    number = json.loads(await shop.cluster.run(f"get --raw {path}"))["suggested"]
    request = {"to": f"revision/{number}", "data": False}
    report = await entrances.post(shop.owner, f"/orchestr8/v1/rewind/{NAMESPACE}/app/shop", request)
    assert report.has_succeeded, report.text


async def watch(shop):
    await count_requests(shop.owner, BUG, 35)
    (undo,) = (each for each in operations_in(shop.cluster.view) if each.spec.type == WATCH)
    assert undo.status.phase == "Failed"


async def failure(shop):
    """The release has undone itself."""


# -- the changes --


async def deploy_variable(shop):
    assert shop.kept() in (output := await shop.run(f"{shop.line} -e A=1")), output
    assert shop.variables()["A"] == "1"


async def deploy_unchanged(shop):
    assert shop.kept() in (output := await shop.run(shop.line)), output


async def deploy_host(shop):
    await shop.run(f"{shop.line} --host {shop.site.host} --host www.{shop.site.host}")
    assert await shop.owner.proxies.request(shop.owner.proxies.running()[0], f"www.{shop.site.host}", "") == OK


async def deploy_every(shop):
    await shop.run(f"{shop.line} --every 1m")
    await trio.sleep(70)
    assert '"everySeconds": 10' not in await shop.cluster.run("get app shop -o json")
    await shop.run(f"{shop.line} --every {'10s' if isinstance(shop, Branch) else '0'}")


async def deploy_previews(shop):
    await shop.run(f"{shop.line} --previews 'feature/*'")
    assert await shop.owner.wait_until(
        lambda: any(each.version is shop.bad for each in shop.owner.programs.listeners()), 120
    )
    await shop.run(f"{shop.line} --previews ''")


async def deploy_build_argument(shop):
    """A branch builds the commit that runs again. A directory has only the bad files."""
    if isinstance(shop, Branch):
        assert shop.kept() in (output := await shop.run(f"{shop.line} --build-arg B=1")) and "Building" in output
    else:
        assert "was rolled back" in await shop.cluster.fail(f"{shop.line} --build-arg B=1", 4)
        await shop.run(f"{shop.line} --build-arg ''")


async def deploy_other_file(shop):
    """The directory gets a new digest, but the image stays the same."""
    shop.owner.images.check_out(shop.bad, {"README.md": "notes"})
    await (deploy_refused(shop) if shop.site.project else deploy_variable(shop))


async def deploy_refused(shop):
    assert "add --again" in await shop.cluster.fail(f"{shop.line} --every 1d", 4)


async def edit_application(shop):
    await shop.cluster.patch("app shop", **({"rehearsePaths": ["/a"]} if shop.site.project else {"env": {"E": "1"}}))
    await shop.settle()
    status = json.loads(await shop.cluster.run("get app shop -o json"))["status"]
    assert status["currentRelease"]["phase"] == "Succeeded" and status["currentRelease"]["generation"]
    assert shop.site.project or shop.variables()["E"] == "1"


async def set_env(shop):
    await shop.run("set env app/shop S=1")


async def dashboard_form(shop):
    """The form keeps the version that runs, and changes only its own fields."""
    report = await entrances.submit_form(shop.owner, shop.site, {}, secretVariables={"D": "1"})
    assert report.has_succeeded, report.text
    await shop.cluster.wait_for("the variable is released", lambda: shop.variables().get("D") == "1")
    await shop.owner.wait_for_operations()


async def follow_again(shop):
    """A new source knows nothing about the commits of the earlier one."""
    await shop.run("source remove shop")
    assert "was rolled back" in await shop.cluster.fail(f"{shop.line} --build-arg B=1", 4)
    await shop.run("source remove shop")
    assert "Keeping" in await shop.run(shop.line)
    (source,) = all_sources(shop.cluster.view)
    assert source.application.released is None
    assert "was rolled back" in await shop.cluster.fail(f"{shop.line} --build-arg B=2", 4)
    assert "was rolled back" in await shop.cluster.fail(f"{shop.line} --build-arg B=3", 4)
    assert "Keeping" in await shop.run(f"{shop.line} --build-arg ''")


OF_PROJECT = [deploy_variable, deploy_host, deploy_every, edit_application, set_env, deploy_unchanged]
CHANGES = {
    (Branch, ""): [*OF_PROJECT, deploy_build_argument, deploy_variable],
    (Branch, JOB): OF_PROJECT,
    (Branch, COMMAND): OF_PROJECT,
    (Tag, ""): [*OF_PROJECT, dashboard_form],
    (Directory, ""): [
        deploy_variable,
        deploy_host,
        edit_application,
        set_env,
        deploy_build_argument,
        deploy_other_file,
    ],
    (Directory, JOB): [deploy_refused, set_env, deploy_refused, deploy_other_file],
}
WAYS_BACK = [rollback, with_data, rewind, rollout_undo, revert, dashboard, watch, failure]
QUICK = [(Branch, "", with_data), (Branch, JOB, rollback), (Tag, "", rollout_undo)]


def cases():
    for source, project in CHANGES:
        for way in WAYS_BACK:
            is_for_one_workload = way in (revert, dashboard)
            is_retry = way is failure and source is not Branch  # the user has chosen that version, and repeats it
            if not (is_retry or (project and is_for_one_workload)):
                marks = () if (source, project, way) in QUICK else pytest.mark.slow
                name = "-".join(filter(None, (source.__name__.lower(), project, way.__name__)))
                yield pytest.param(source, project, way, marks=marks, id=name)


@pytest.fixture
def tell(tmp_path, inline_threads):
    """Return a function that runs a story about a shop, beside a wiki that shares its namespace and database."""

    async def run(source, project, story, masters=1):
        async with owned_cluster(Scenario(FIRST_SEED + 1, 2, ()), tmp_path, masters) as owner:
            shop, wiki = source(owner, project), Site("wiki", NAMESPACE, has_volume=False, project="")
            try:
                await owner.cluster.run(f"database create postgres {DATABASE} --storage-class disk")
                neighbour = owner.images.new_version("wiki")
                await owner.cluster.run(f"deploy --image {owner.images.publish(neighbour)} {first_options(wiki)}")
                shop.good = owner.images.new_version("shop")
                assert await shop.release(shop.good, first_options(shop.site) + " --every 10s" * (source is Branch))
                await story(shop)
            finally:
                print(owner.world.story.text())
            assert (owner.version("wiki"), neighbour.migrations, owner.findings) == (neighbour, 1, {})

    return lambda *arguments: steady.run(lambda: run(*arguments), FIRST_SEED + 1)


async def go_back(shop, way):
    owner = shop.owner
    if way is watch:
        await count_requests(owner, OK, 66)
    await take_snapshots(owner)
    shop.before_bad = owner.world.clock.now().isoformat()
    shop.revision = max(map(int, re.findall(r"^\d+", await shop.cluster.run("history deploy/shop"), re.MULTILINE)))
    await trio.sleep(2)
    shop.bad = owner.images.new_version("shop", "crash" if way is failure else "", "adds")
    assert await shop.release(shop.bad, "--watch 2m" if way is watch else "") == (way is not failure)
    await way(shop)
    await shop.settle()
    assert shop.running() == {shop.good}


@pytest.mark.parametrize(("source", "project", "way"), list(cases()))
def test_an_option_changes_only_itself(tell, source, project, way):
    async def story(shop):
        await go_back(shop, way)
        for change in CHANGES[source, project]:
            shop.owner.world.record(f"STEP {change.__name__}")
            await change(shop)
            await shop.settle()
            assert (shop.running(), shop.bad.migrations) == ({shop.good}, 1), change.__name__
        shop.bad.flaw = ""
        await shop.ask()
        await shop.settle()
        assert shop.running() == {shop.bad} and shop.bad.migrations > 1

    tell(source, project, story)


@pytest.mark.parametrize("source", [Branch, Directory, Tag])
def test_a_new_version_ends_the_hold(tell, source):
    async def story(shop):
        await go_back(shop, rollback)
        await deploy_variable(shop)
        assert await shop.release(fix := shop.owner.images.new_version("shop"))
        assert "Keeping" not in await shop.run(f"{shop.line} -e A=2")
        await shop.settle()
        assert (shop.running(), shop.variables()["A"]) == ({fix}, "2")

    tell(source, "", story)


def test_source_commands_show_the_hold_and_only_a_sync_ends_it(tell):
    async def story(shop):
        await go_back(shop, rollback)
        await deploy_variable(shop)
        listed = await shop.run("source list shop")
        assert "Overridden" in listed and f"new options only; kept {commit_id(shop.good)[:7]}" in listed
        await shop.run("source sync shop")
        await shop.settle()
        assert shop.running() == {shop.bad} and "Overridden" not in await shop.run("source list")
        await rollout_undo(shop)
        await follow_again(shop)
        await shop.settle()
        assert (shop.running(), shop.bad.migrations) == ({shop.good}, 2)

    tell(Branch, "", story)


@pytest.mark.slow
def test_a_preview_of_the_bad_commit_leaves_production_alone(tell):
    async def story(shop):
        await go_back(shop, with_data)
        shop.owner.images.other_branches["feature/fix"] = commit_id(shop.bad)
        await deploy_previews(shop)
        await shop.settle()
        assert shop.running() == {shop.good} and shop.bad.column_line not in shop.owner.read(DATABASE)

    tell(Branch, "", story)


def test_an_option_that_arrives_during_a_failing_release_does_not_repeat_it(tell):
    async def story(shop):
        shop.offer(bad := shop.owner.images.new_version("shop", "crash", "adds"))
        await shop.owner.wait_until(lambda: bad.migrations)
        await deploy_variable(shop)
        assert bad.migrations == 1 and "Failed" in await shop.run("source list")

    tell(Branch, "", story)


def test_an_option_that_arrives_during_a_build_releases_that_commit(tell):
    async def story(shop):
        shop.offer(new := shop.owner.images.new_version("shop"))
        await shop.owner.wait_until(shop.owner.unfinished)
        await shop.run(f"{shop.line} -e A=1")
        assert (shop.owner.version("shop"), shop.variables()["A"]) == (new, "1")

    tell(Branch, "", story)


def test_another_tag_is_a_request_for_its_image(tell):
    async def story(shop):
        bad = shop.owner.images.new_version("shop")
        await shop.run(line := f"deploy --image {shop.owner.images.publish(bad)}")
        await rollback(shop)
        await shop.run(line)
        assert shop.owner.version("shop") is bad

    tell(Tag, "", story)


@pytest.mark.slow
def test_a_new_leader_keeps_the_image_too(tell):
    async def story(shop):
        await go_back(shop, rollback)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shop.owner.attempt, f"{shop.line} -e A=1")
            await shop.cluster.wait_for("it commits", lambda: any(e.status.committed for e in shop.owner.unfinished()))
            await shop.cluster.kill_leader()
        await shop.settle()
        assert (shop.running(), shop.variables()["A"], shop.bad.migrations) == ({shop.good}, "1", 1)

    tell(Directory, "", story, 3)


@pytest.mark.slow
def test_the_search_notices_a_version_that_returns(monkeypatch):
    scenario = Scenario.parse("seed=1 copy=2; 0s push adds; 1s change-branch-option variable")
    assert "Keeping commit" in check(scenario).story.text()
    monkeypatch.setattr("orchestr8.master.applications.holds.find_hold", lambda *_: None)
    monkeypatch.setattr("orchestr8.master.applications.preparation.keep_running_image", AsyncMock(return_value=False))
    with pytest.raises(Violation, match="a rolled-back version returned"):
        check(scenario)
