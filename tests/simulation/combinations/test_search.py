"""The search itself: its checks notice damage, its scenarios can be repeated, and failures shrink."""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest
import trio

from orchestr8.applications.boundary import Boundaries
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.master.applications.health import HealthJudge
from orchestr8.master.past.scope import SharedParts
from tests.simulation.combinations import sites
from tests.simulation.combinations.actions import ACTIONS, Action
from tests.simulation.combinations.batches import run_batch
from tests.simulation.combinations.run import generate, run
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.shrink import shrink
from tests.simulation.results import Found


def test_checks_notice_damage(monkeypatch):
    async def damage(owner):
        volume = sites.volume_of(owner.cluster, "default", "shop").metadata.name
        _, second, *rest = owner.read("shop")
        data = "".join(f"{line}\n" for line in (second, second, *rest))
        owner.world.workers[owner.node("shop")].host.volumes.data[volume] = data.encode()
        await owner.expect("cordon w1", lambda: False)
        await owner.attempt("scale deploy/wiki --replicas 0")
        await trio.sleep(10)
        await owner.attempt("scale deploy/wiki --replicas 1")

    monkeypatch.setitem(ACTIONS, "damage", Action(damage, (), 0, (), is_crash=False))
    assert {each.kind for each in run(Scenario.parse("seed=1 copy=2; 2s damage")).findings} == {
        "lost write",
        "repeated write",
        "failed request: 503, no pod",
        "untrue success: cordon",
        "left behind: a cordoned node",
    }


@pytest.mark.parametrize("how", ["fails", "hangs"])
def test_checks_notice_a_health_that_ignores_the_sites(monkeypatch, how):
    scenario = Scenario.parse(f"seed=1 copy=2; 0s malfunction wiki {how}")
    assert not run(scenario).findings
    monkeypatch.setattr(HealthJudge, "_site_findings", lambda _: ())
    assert [each.kind for each in run(scenario).findings] == ["untrue status: Healthy, but the site fails"]


def test_checks_notice_a_change_of_a_neighbour(monkeypatch):
    async def meddle(owner):
        """It claims to change nothing."""
        image = owner.images.publish(owner.images.new_version("blog"))
        await owner.cluster.run(f"deploy --image {image}")
        with owner.excusing():
            await owner.cluster.run("scale deploy/wiki --replicas 0")
            await trio.sleep(10)
            await owner.cluster.run("scale deploy/wiki --replicas 1")

    monkeypatch.setitem(ACTIONS, "meddle", Action(meddle, (), 0, (), is_crash=False, changes=()))
    assert {each.kind for each in run(Scenario.parse("seed=1 copy=2 blog=yes; 0s meddle")).findings} == {
        f"changed a neighbour: {part}" for part in ("objects", "processes", "restore points", "requests")
    }


def everything(boundaries):
    return frozenset().union(*(boundaries.of(each).members for each in boundaries.scopes))


FAULTS = {
    "changed a neighbour: data": ("rewind nothing 5 shop alone", SharedParts, "is_left_alone", lambda *_: False),
    "changed a neighbour: restore points": ("deploy shop good", Boundaries, "users_of", lambda self, _: self.scopes),
    "copied a neighbour": ("rehearse shop good", CopiedPart, "members", lambda _, found: everything(found)),
}


@pytest.mark.parametrize("kind", FAULTS)
def test_checks_notice_a_boundary_that_is_too_wide(monkeypatch, kind):
    def plant_after_setup(home):
        monkeypatch.setattr(*fault)
        return scenario

    step, *fault = FAULTS[kind]
    scenario = Scenario.parse(f"seed=1 copy=2 blog=yes; 0s {step}")
    assert kind in {each.kind for each in run(scenario, lambda each: each.kind == kind, plant_after_setup).findings}


def test_printed_scenario_repeats_the_run_in_another_process():
    scenario = Scenario.parse("seed=5 copy=2; 0s push good; 4w move db")
    run(Scenario.parse("seed=6 copy=2"))  # nothing may depend on the caches that an earlier run has filled
    command = [sys.executable, "-m", "tests.simulation.combinations", str(scenario)]
    printed = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert run(scenario).story.text() in printed.stdout, printed.stderr


def test_scenarios_that_share_a_setup_run_as_they_would_alone():
    steps = ("seed=1 setup=7 copy=6; 0s edit wiki", "seed=2 setup=7 copy=2; 0s edit shop")
    scenarios, alone = [Scenario.parse(each) for each in steps], Found()
    for each in scenarios:
        alone.add(Found.of(each.seed, run(each)))
    with ProcessPoolExecutor(
        1, multiprocessing.get_context("spawn")
    ) as pool:  # forking needs a process without threads
        assert pool.submit(run_batch, scenarios).result() == alone


def test_seeds_use_every_action_and_survive_their_text_form():
    scenarios = [generate(seed) for seed in range(100)]
    assert {step.action for each in scenarios for step in each.steps} == ACTIONS.keys()
    assert [Scenario.parse(str(each)) for each in scenarios] == scenarios


def test_shrinking_keeps_only_what_the_failure_needs():
    def fails(scenario):
        return "move db" in str(scenario) and "deploy" in str(scenario).partition("move db")[2]

    long = Scenario.parse("seed=1 copy=25; 0s edit db; 3w move db; 2s cordon w2 45; 4s deploy wiki 500; 1s reboot w1")
    assert str(shrink(long, fails)) == "seed=1 copy=2; 0s move db; 6s deploy shop good"
