"""Generate a scenario from a seed, and run a scenario against a cluster with several applications in one namespace."""

from __future__ import annotations

import functools
import json
import shlex
import tempfile
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import pytest
import trio

from orchestr8.rpc.methods.workers import HOST_CONTROL
from orchestr8.rpc.service import RpcService
from tests.simulation import steady
from tests.simulation.cluster.world import SimWorker
from tests.simulation.combinations import checks, descriptions, rehearsals, request_log  # noqa: F401 - they add actions
from tests.simulation.combinations.actions import ACTIONS, APPS
from tests.simulation.combinations.health import watch_health
from tests.simulation.combinations.owner import Finding, Owner
from tests.simulation.combinations.programs import BLOG, BLOG_DATABASE, DATABASE, WRONG_SCHEMA
from tests.simulation.combinations.scenario import Scenario, Setup, Step
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.simulation.procedures.harness import SimulatedCluster, simulated_cluster
from tests.simulation.story import Story, Violation

_BALANCER_SHARE = 0.1
_CRASH_SHARE, _PROJECT_SHARE = 0.25, 0.35
_MIGRATIONS = (descriptions.COMMAND, descriptions.JOB)
_COMMANDS_SECONDS = 480  # for all commands to return after the last one has started
_BOOT_SECONDS = 10
_SEEDS_SHARING_SETUPS = 1000

# Receives the directory of a cluster that has just been set up, and returns the scenario to perform on it.
Chooser = Callable[[Path], Scenario]


@dataclass
class Outcome:
    scenario: Scenario
    findings: list[Finding]
    story: Story
    happened: Counter[str]

    @property
    def trace(self) -> int:
        return zlib.crc32(self.story.text().encode())

    def figures(self) -> Counter[str]:
        return self.happened

    def describe(self) -> str:
        lines = [f"{each.kind}: {each.details}" for each in self.findings]
        command = f".venv/bin/python -m tests.simulation.combinations {shlex.quote(str(self.scenario))}"
        return "\n".join([*lines, f"To repeat it, or with --shrink to shorten it: {command}"])


def generate(seed: int) -> Scenario:
    random = Random(seed)
    planned, crashes = ([name for name, each in ACTIONS.items() if each.is_crash == kind] for kind in (False, True))
    names = random.choices(planned, [ACTIONS[each].weight for each in planned], k=random.randint(3, 6))
    calls = [call for name in names for call in _choose_calls(random, name)]
    if random.random() < _CRASH_SHARE:
        calls.insert(random.randint(1, len(calls)), *_choose_calls(random, random.choice(crashes)))
    steps: list[Step] = []
    for name, arguments in calls:
        waits = (random.randint(1, 20), "w"), (random.choice((0, 1, 2, 4, 8, 15)), "s")
        wait, unit = random.choice(waits) if steps else (0, "s")
        steps.append(Step(wait, unit, name, arguments))
    projects = tuple((app, random.choice(_MIGRATIONS)) for app in APPS if random.random() < _PROJECT_SHARE)
    scenario = Scenario(seed, random.choice((2, 2, 6, 15, 25)), tuple(steps), projects, has_blog=True)
    if random.random() < _BALANCER_SHARE:
        scenario = replace(scenario, steps=(Step(0, "s", "add-balancer", ()), *steps))
    shared = replace(scenario.setup, seed=seed // _SEEDS_SHARING_SETUPS)
    return replace(scenario, setup_seed=Random(repr(shared)).randrange(1, 10**6))


def _choose_calls(random: Random, name: str, subject: tuple[str, ...] = ()) -> list[tuple[str, tuple[str, ...]]]:
    """Return an action with its arguments, after the action that it follows. Both name the same application."""
    action = ACTIONS[name]
    arguments = tuple(
        random.choice([each for each in subject if each in choices] or choices) for choices in action.choices
    )
    earlier = _choose_calls(random, random.choice(action.follows), arguments) if action.follows else []
    return [*earlier, (name, arguments)]


def simulate(seed: int) -> Outcome:
    """Run one seed, or raise Violation."""
    return check(generate(seed))


def check(scenario: Scenario, choose: Chooser | None = None) -> Outcome:
    """Run a scenario until its first finding, and raise that as a Violation."""
    outcome = run(scenario, stops_at=lambda finding: True, choose=choose)
    if outcome.findings:
        raise Violation(f"\n{outcome.story.text(last=40)}\n{outcome.describe()}")
    return outcome


def run(
    scenario: Scenario, stops_at: Callable[[Finding], bool] = lambda finding: False, choose: Chooser | None = None
) -> Outcome:
    with tempfile.TemporaryDirectory() as home, pytest.MonkeyPatch.context() as monkeypatch:
        steady.inline_threads(monkeypatch)
        return steady.run(functools.partial(_life, scenario, Path(home), stops_at, choose), scenario.setup.seed)


@asynccontextmanager
async def owned_cluster(scenario: Scenario, home: Path, masters: int, workers: int = 2) -> AsyncIterator[Owner]:
    """Run a cluster that has the models, but no applications yet."""
    owners: list[Owner] = []

    def prepare(cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
        owners.append(Owner(cluster, scenario, home, monkeypatch))
        for worker in cluster.world.workers.values():
            control = functools.partial(_reboot_on_request, owners[0], worker)
            worker.host_services.append(RpcService(HOST_CONTROL.answered_by(control)))

    async with simulated_cluster(home, scenario.setup.seed, masters, prepare, workers):
        yield owners[0]


async def _life(scenario: Scenario, home: Path, stops_at: Callable[[Finding], bool], choose: Chooser | None) -> Outcome:
    async with owned_cluster(scenario, home, scenario.setup.masters) as owner:
        await _set_up(owner, scenario.setup)
        scenario = choose(home) if choose else scenario
        if scenario.setup_seed:
            owner.world.random.seed(scenario.seed)
            steady.seed_scheduler(scenario.seed)
        owner.programs.copy_seconds = scenario.copy_seconds
        owner.cluster.storage.slow_down(scenario.copy_seconds)
        with trio.CancelScope() as scope, owner.excusing(functools.partial(_is_own_schema_mistake, owner)):
            owner.on_finding = lambda finding: scope.cancel() if stops_at(finding) else None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch_health, owner)
                if await _perform(owner, scenario):
                    await checks.check_end(owner)
                nursery.cancel_scope.cancel()
        return Outcome(scenario, list(owner.findings.values()), owner.world.story, owner.world.happened)


def _is_own_schema_mistake(owner: Owner, site: Site, outcome: str) -> bool:
    return outcome == WRONG_SCHEMA and owner.has_risked_schema


async def _set_up(owner: Owner, setup: Setup) -> None:
    """Create the database, a shop with a volume, a wiki without one, and perhaps the blog with its database."""
    cluster, images = owner.cluster, owner.images
    projects, apps = dict(setup.projects), (*APPS, BLOG) if setup.has_blog else APPS
    sites = [Site(app, NAMESPACE, has_volume=app != "wiki", project=projects.get(app, "")) for app in apps]
    for name in (databases := sorted({each.database for each in sites})):
        await cluster.run(f"database create postgres {name} --version 15 --storage-class disk")
    for site in sites:
        version = images.new_version(site.app)
        if setup.follows_branch and site.app == "shop":
            url = images.commit(version, descriptions.source_files(site, version))
            line = f"deploy {url} --every 10s -n {NAMESPACE}"
        else:
            line = descriptions.deploy_command(images, site, version)
        await cluster.run(f"{line} {descriptions.first_options(site)}")
    saved = json.loads(await cluster.run(f"get deploy/{DATABASE} -o json"))
    metadata = {key: saved["metadata"][key] for key in ("name", "labels")}
    owner.database_manifest = json.dumps(
        {key: saved[key] for key in ("apiVersion", "kind", "spec")} | {"metadata": metadata}
    )
    for site in sites:
        owner.add_site(site)
    await trio.sleep(2)
    if setup.has_backups:
        await cluster.set_backup_target()
        for store in sites[0].stores:
            await cluster.run(f"volume backup {owner.claim(store)}")
    owner.neighbours.watch((*apps, *databases))


async def _perform(owner: Owner, scenario: Scenario) -> bool:
    """Start each step at its time, and return whether all of them have ended."""

    async def perform(step: Step) -> None:
        """The blog's actions take turns, because some delete it. Those of the other sites overlap."""
        action = ACTIONS[step.action]
        async with blog_turn if {BLOG, BLOG_DATABASE} & {*step.arguments} else nullcontext():
            owner.neighbours.touch(*step.arguments, *action.changes)
            await action.perform(owner, *step.arguments)

    blog_turn = trio.Lock()
    async with trio.open_nursery() as nursery:
        for step in scenario.steps:
            await (trio.sleep if step.unit == "s" else owner.wait_for_writes)(step.wait)
            owner.world.record(f"STEP {step}")
            owner.world.happened[f"actions: {step.action}"] += 1
            nursery.start_soon(perform, step, name=str(step))
        if await owner.wait_until(lambda: not nursery.child_tasks, _COMMANDS_SECONDS):
            return True
        steps = sorted(each.name for each in nursery.child_tasks)
        waits = [f"{each.name}: {each.status.step}" for each in owner.unfinished()]
        owner.report("needs a person: a command does not end", "; ".join((*steps, *waits)))
        nursery.cancel_scope.cancel()
    return False


async def _reboot_on_request(owner: Owner, worker: SimWorker, request: object) -> None:
    async def reboot() -> None:
        await trio.sleep(2)
        if worker.running and worker.host.boot_id == request.boot_id:
            owner.world.record(f"{worker.name} reboots")
            await worker.lose_power()
            await trio.sleep(_BOOT_SECONDS)
            await worker.start()

    owner.world.nursery.start_soon(reboot)
