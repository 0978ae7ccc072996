"""One table of mistakes, made through every entrance. The outcome is read from the site, the processes and the disks.

Each entrance has one cluster, which must take all mistakes in a row.

Add each new entrance to entrances.py. The required outcomes are:

- A crashing image: The release fails and shows the log. Every service runs the previous version. (`compose up`:
  Nothing is undone.)
- A failing migration: The same, and the new version never starts.
- A migration that breaks the previous version: The report says that the site is down, and `rollback --with-data`
  repairs it. (`compose up`: It does not check the site.)
- A lost client, or a killed leader: The release finishes, and its migration runs once.
- A half-copied Docker volume: The release is refused, and no process or data changes.
- A claim with data in the trash: The release is refused, and no empty claim is created.

Databases have no migrations. The dashboard's requests are sent without a browser. Most entrances are `slow`.
"""

from __future__ import annotations

from functools import partial

import pytest
import trio

from orchestr8.applications.databases.objects import CONTAINER
from tests.simulation import steady
from tests.simulation.combinations import entrances
from tests.simulation.combinations.descriptions import COMMAND, JOB
from tests.simulation.combinations.programs import BROKEN_DATABASE, DATABASE, OK
from tests.simulation.combinations.run import owned_cluster
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.support.seeds import FIRST_SEED

COPY_STATE = "compose.orchestr8.io/docker-copy"


class Shop:
    """An application with a volume and a database. ``good`` is the last version that was released."""

    name, claim = "shop", "shop-data"

    def __init__(self, entrance, project, owner):
        self.owner, self.site = owner, Site(self.name, NAMESPACE, has_volume=True, project=project)
        self.release = partial(entrance, owner, self.site)
        self.is_like_docker = entrance is entrances.compose_up  # it undoes nothing
        self.good, self._writes = None, []

    async def prepare(self):
        if self.good is None and not self.site.project:  # a project creates its own
            await self.owner.cluster.run(f"database create postgres {DATABASE} --storage-class disk")

    def new_version(self, flaw="", migration="adds"):
        return self.owner.images.new_version(self.name, flaw, migration)

    def is_under_way(self, version):
        return version.migrations

    def running(self):
        return [each.version for each in self.owner.programs.listeners() if each.version]

    async def check_serves(self, version):
        """Every service runs the version, whose migration ran once. The site takes a write, and has lost none."""
        owner, expected = self.owner, [version] * (2 if self.site.project else 1)
        self._writes.append(write := f"write-{len(self._writes)}")
        assert await owner.proxies.request(owner.proxies.running()[0], self.site.host, write) == OK
        await owner.wait_until(lambda: len(self.running()) <= len(expected), 30)  # replaced pods may be stopping
        assert self.running() == expected and version.migrations == 1
        assert owner.read(self.name) == self._writes
        assert [each.split()[-1] for each in owner.read(DATABASE) if each.startswith("row ")] == self._writes
        self.good = version


class Database:
    """A database, whose versions are images. It cannot be updated, so each release creates it again over its claim."""

    name, claim, is_like_docker = DATABASE, "db-postgres15", False

    def __init__(self, entrance, owner):
        self.owner, self.release = owner, partial(entrance, owner)
        self.good, self._writes, self._count = None, [], 0

    async def prepare(self):
        await self.owner.cluster.run(f"delete deploy/{DATABASE} --ignore-not-found --cascade foreground")

    def new_version(self, flaw=""):
        self._count += 1
        return self.owner.cluster.push(f"{BROKEN_DATABASE if flaw else 'mirror.test'}/postgres:15.{self._count}")

    def is_under_way(self, version):
        return any(each.status.committed for each in self.owner.unfinished())

    def running(self):
        return [each for each in self.owner.programs.listeners() if each.spec.name == CONTAINER]

    async def check_serves(self, version):
        (server,) = self.running()
        assert server.spec.image == version and server.read()[1:] == self._writes
        self._writes.append(f"write-{len(self._writes)}")
        server.append(self._writes[-1])
        self.good = version


async def no_mistake(subject):
    report = await subject.release(version := subject.new_version())
    assert report.has_succeeded, report.text
    await subject.check_serves(version)


async def crashing_image(subject):
    report = await subject.release(version := subject.new_version("crash"))
    assert not report.has_succeeded and "missing library" in report.text, report.text  # the program's last words
    if subject.is_like_docker:
        assert subject.running() == [version]  # only the worker
        await no_mistake(subject)
    elif isinstance(subject, Shop):  # a new database has no previous version
        await subject.check_serves(subject.good)


async def failing_migration(subject):
    report = await subject.release(version := subject.new_version("migration"))
    assert not report.has_succeeded and "syntax error" in report.text, report.text
    assert version.migrations == 1 and not version.has_started
    await subject.check_serves(subject.good)


async def destructive_migration(subject):
    """The new version crashes, and the old one has lost its column. Only a restore point from before can help."""
    report = await subject.release(subject.new_version("crash", "breaks"))
    assert not report.has_succeeded and subject.good.column_line not in subject.owner.read(DATABASE), report.text
    assert subject.is_like_docker or f"{subject.site.host} is down" in report.text, report.text
    await subject.owner.cluster.run("rollback app/shop --with-data --yes")
    await subject.check_serves(subject.good)


async def lost_client(subject):
    owner, version = subject.owner, subject.new_version()
    async with trio.open_nursery() as client:
        client.start_soon(subject.release, version)
        await owner.cluster.wait_for("the release exists", owner.unfinished)
        client.cancel_scope.cancel()
    assert owner.unfinished()
    await owner.cluster.wait_for("the release has ended", lambda: not owner.unfinished())
    await subject.check_serves(version)


async def killed_leader(subject):
    async def kill():
        await cluster.wait_for("the release is under way", lambda: subject.is_under_way(version))
        assert subject.owner.unfinished()
        await cluster.kill_leader()
        await cluster.restart_masters()

    cluster, version = subject.owner.cluster, subject.new_version()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(kill)
        report = await subject.release(version)
    assert report.has_succeeded, report.text
    await subject.check_serves(version)


async def half_copied_volume(subject):
    cluster, claim = subject.owner.cluster, subject.claim
    await cluster.run(f"annotate pvc/{claim} {COPY_STATE}=copying")
    before = subject.owner.programs.listeners(), subject.owner.read(DATABASE)
    report = await subject.release(subject.new_version())
    assert not report.has_succeeded and f"the data in {claim} is incomplete" in report.text, report.text
    assert (subject.owner.programs.listeners(), subject.owner.read(DATABASE)) == before
    await cluster.run(f"annotate pvc/{claim} {COPY_STATE}-")


async def data_in_the_trash(subject):
    owner, cluster = subject.owner, subject.owner.cluster
    claim, lines = subject.claim, set(cluster.storage.lines(subject.claim))
    await cluster.run(f"delete pvc/{claim} --wait=false")
    for pod in cluster.pods(f"{subject.name}-"):
        await cluster.run(f"delete pod {pod.metadata.name}")
    await cluster.wait_for("the data is in the trash", lambda: lines <= cluster.storage.trashed_lines())
    report = await subject.release(subject.new_version())
    assert claim in report.text and "trash" in report.text, report.text
    assert not report.has_succeeded and not owner.has_claim(claim), report.text
    assert lines <= cluster.storage.trashed_lines()


MIGRATIONS = [failing_migration, destructive_migration]
MISTAKES = [no_mistake, crashing_image, *MIGRATIONS, lost_client, killed_leader, half_copied_volume, data_in_the_trash]
ENTRANCES = {
    "deploy-image": partial(Shop, entrances.deploy_image, ""),
    "deploy-dockerfile": partial(Shop, entrances.deploy_directory, ""),
    "deploy-compose": partial(Shop, entrances.deploy_directory, JOB),
    "compose-up": partial(Shop, entrances.compose_up, JOB),
    "apply": partial(Shop, entrances.apply_application, ""),
    "push-dockerfile": partial(Shop, entrances.push, ""),
    "push-compose": partial(Shop, entrances.push, COMMAND),
    "dashboard-image": partial(Shop, entrances.dashboard_form, ""),
    "dashboard-compose": partial(Shop, entrances.dashboard_form, JOB),
    "dashboard-database": partial(Database, entrances.dashboard_database),
    "database-create": partial(Database, entrances.database_create),
}
QUICK = ("deploy-compose", "database-create")


@pytest.mark.parametrize(
    "entrance", [pytest.param(each, marks=() if each in QUICK else pytest.mark.slow) for each in ENTRANCES]
)
def test_same_outcome(entrance, tmp_path, inline_threads):
    async def make_mistakes():
        async with owned_cluster(Scenario(seed, 2, ()), tmp_path, masters) as owner:
            subject = ENTRANCES[entrance](owner)
            try:
                for mistake in (each for each in MISTAKES if isinstance(subject, Shop) or each not in MIGRATIONS):
                    owner.world.record(f"STEP {mistake.__name__}")
                    await subject.prepare()
                    await mistake(subject)
            finally:
                print(owner.world.story.text())
            assert not owner.findings

    # A lone master costs half as much, and resumes from its disk. The dashboard's request needs one that stays up.
    masters = 3 if entrance.startswith("dashboard") else 1
    steady.run(make_mistakes, seed := FIRST_SEED + 1)
