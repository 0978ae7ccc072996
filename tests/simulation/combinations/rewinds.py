"""The actions that go back with data. See actions.py. discards.py checks the data of each rewind."""

from __future__ import annotations

import re

import trio

from orchestr8.api.operation import REWIND
from tests.simulation.combinations.actions import KINDS, SECONDS, action, deploy
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import BLOG, DATABASES
from tests.simulation.combinations.sites import Site

_WITH_VOLUME = ("shop", BLOG)
_SHARING = ("include", "alone")  # whether the owner confirms the shared database


def _is_good_moment(owner: Owner, site: Site) -> bool:
    """An owner would not choose a time at which the site was down."""
    is_up = all(owner.deployment(each).spec.replicas == 1 for each in site.stores) and not owner.version(site.app).flaw
    return is_up and not owner.unfinished() and all(each.running for each in owner.world.workers.values())


async def take_snapshots(owner: Owner) -> None:
    """Play the timer of the periodic snapshots, and wait for the next second."""
    for worker in owner.world.workers.values():
        for volume in list(worker.host.volumes.data):
            await worker.host.volumes.disks.take_periodic(volume)
    await trio.sleep(1.001 - owner.world.clock.now().microsecond / 1e6)


async def newest_point(owner: Owner, target: str) -> str:
    """Return the newest restore point in an application's timeline or a workload's history, or ""."""
    line = f"rollback {target} --dry-run" if target.startswith("app/") else f"rollout history {target}"
    return max(re.findall(r"auto-[\w-]+", (await owner.attempt(line)).stdout), default="")


class _Moment:
    """A time just after the periodic snapshots, and the version and data that the site had then."""

    def __init__(self, owner: Owner, site: Site) -> None:
        self._owner, self._site = owner, site
        self._lines = {store: set(owner.read(store)) for store in site.stores}

    async def note(self) -> bool:
        """Return whether the site was up."""
        await take_snapshots(self._owner)
        self.at, self.version = self._owner.world.clock.now().isoformat(), self._owner.version(self._site.app)
        is_good = _is_good_moment(self._owner, self._site)
        await trio.sleep(1)
        self._sent = len(self._site.requests)
        return is_good

    def later_writes(self) -> list[str]:
        return [each.write for each in self._site.requests[self._sent :] if each.outcome]

    def has_data(self, store: str, later: list[str]) -> bool:
        lines = set(self._owner.read(store))
        return self._lines[store] <= lines and lines.isdisjoint(self._site.line(store, each) for each in later)


async def _choose_moment(owner: Owner, site: Site) -> _Moment | None:
    if not await owner.wait_until(lambda: _is_good_moment(owner, site), 60):
        return None
    moment = _Moment(owner, site)
    return moment if await moment.note() else None


def _confirm(owner: Owner, site: Site, sharing: str) -> tuple[str, tuple[str, ...]]:
    """Return the options that confirm a rewind, and the stores that it must then take back."""
    if site.app == BLOG:  # no other application uses its database
        return "--yes", site.stores
    if sharing == "alone":
        return "--yes", (site.app,)
    owner.has_risked_schema = True  # the wiki keeps its version
    return f"--include database/{site.database} --yes", site.stores


@action(("nothing", "good", "adds"), SECONDS[:2], _WITH_VOLUME, _SHARING, ("keep", "undo"), weight=4)
async def rewind(
    owner: Owner, change: str, seconds: str, app: str, sharing: str = "include", then: str = "keep"
) -> None:
    """Note a time, deploy a change, and later return to that time."""
    if (moment := await _choose_moment(owner, site := owner.site(app))) is None:
        return
    if change != "nothing":
        await deploy(owner, app, change)
    await trio.sleep(int(seconds))
    later, (options, stores) = moment.later_writes(), _confirm(owner, site, sharing)

    def is_rewound() -> bool:
        return owner.version(app) is moment.version and all(moment.has_data(each, later) for each in stores)

    result = await owner.expect(f"rollback app/{app} --at {moment.at} {options}", is_rewound, REWIND)
    if then == "undo" and (undo := re.search(r"To undo this rewind: orchestr8 (.*)", result.output)):
        await owner.attempt(f"{undo[1]} --yes")


@action(_WITH_VOLUME, KINDS, _SHARING, ("previous", "point"), weight=3, follows=("deploy", "rehearse"))
async def roll_back_with_data(owner: Owner, app: str, kind: str, sharing: str, to: str) -> None:
    """Return to the suggested restore point, or to the newest one that is listed."""
    moment, site = "--with-data", owner.site(app)
    await owner.wait_until(lambda: not owner.unfinished(), 20)  # a release refuses it
    point = await newest_point(owner, f"{kind}/{app}") if to == "point" else ""
    # Unlike the timeline, the history lists every point, also one with a flawed version that no owner would ask for.
    if point and (kind == "app" or not any(each.flaw for each in owner.images.versions if each.app == app)):
        moment = f"--to-point {point}"
    options, stores = _confirm(owner, site, sharing)
    known = len(owner.discards)

    def is_rolled_back() -> bool:
        has_schema = site.database not in stores or owner.suits_schema(site)
        return has_schema and {*stores} <= {each.store for each in owner.discards[known:]}

    await owner.expect(f"rollback {kind}/{app} {moment} {options}", is_rolled_back, REWIND)


@action(DATABASES, SECONDS[:2], weight=2)
async def restore_database(owner: Owner, name: str, seconds: str) -> None:
    if (moment := await _choose_moment(owner, next(each for each in owner.sites if each.database == name))) is None:
        return
    await trio.sleep(int(seconds))
    later, owner.has_risked_schema = moment.later_writes(), True
    await owner.expect(f"database restore {name} --at {moment.at} --yes", lambda: moment.has_data(name, later), REWIND)


@action((BLOG,), ("revert", "at"), ("application", "claim"), weight=2)
async def delete_and_return(owner: Owner, app: str, way: str, what: str) -> None:
    """Delete an application, perhaps with its claim, and bring it back."""
    if (moment := await _choose_moment(owner, site := owner.site(app))) is None:
        return
    line = f"revert app/{app} --yes" if way == "revert" else f"rollback app/{app} --at {moment.at} --yes"
    with owner.excusing(lambda failing, outcome: failing is site):
        await owner.insist(f"delete app/{app} --ignore-not-found")
        if what == "claim":
            await owner.insist(f"delete pvc/{owner.claim(app)} --ignore-not-found")
        await trio.sleep(5)
        await owner.insist(line, unless=lambda: owner.deployment(app) and not owner.unfinished())
    if owner.version(app) is not moment.version:
        owner.report("untrue success: a deleted application returned with another version", line)
