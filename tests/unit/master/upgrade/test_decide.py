"""Tests of upgrade decisions: the order of hosts, stop conditions, and recovery from faults."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from orchestr8.master.upgrade import record
from orchestr8.master.upgrade.decide import Observation, after_restore
from orchestr8.master.upgrade.record import AWAY, DONE, PAUSED, RUNNING, STOPPED
from tests.fakes.upgrade_host import FakeUpgradeHost
from tests.support.seeds import seeds
from tests.support.upgrade.model import NEW, OLD, Model
from tests.support.volumes.objects import volume
from tests.support.volumes.replicated_states import in_state


def on(model: Model, version: str) -> list[str]:
    return [name for name, each in model.versions().items() if each == version]


def test_order_is_followers_then_leader_then_one_worker_then_batches() -> None:
    model = Model(workers="w1 w2 w3 w4 w5")
    assert model.run() == DONE
    assert model.order() == [["m2"], ["m3"], ["m1"], ["w1"], ["w2", "w3", "w4"], ["w5"]]
    assert record.summary(model.upgrade) == "to 2.0: done, 8 of 8 hosts"


@pytest.mark.parametrize(("masters", "workers"), [("m1", "m1"), ("m1 m2", "w1"), ("m1 m2 m3", "m1 m2 m3"), ("m1", "")])
def test_every_host_switches_once_whatever_roles_it_has(masters: str, workers: str) -> None:
    model = Model(masters, workers)
    assert model.run() == DONE
    assert all(host.history == [OLD, NEW] and not host.received for host in model.hosts.values())


def test_the_node_with_the_floating_address_restarts_alone() -> None:
    class WithAddress(Model):
        def observe(self) -> Observation:
            return replace(super().observe(), announcer="w3")

    model = WithAddress(workers="w1 w2 w3 w4 w5")
    assert model.run() == DONE
    assert model.order()[3:] == [["w1"], ["w2"], ["w3"], ["w4", "w5"]]


def test_the_two_nodes_of_a_replicated_volume_never_restart_together() -> None:
    model = Model(workers="w1 w2 w3 w4 w5")
    model.volumes = [in_state(volume("db"), "Protected", "w2 w3")]
    assert model.run() == DONE
    assert model.order()[3:] == [["w1"], ["w2"], ["w3", "w4", "w5"]]


@pytest.mark.parametrize(
    ("nodes", "upgraded"),
    [("m1 w5", "m2 m3"), ("w3 w5", "m1 m2 m3 w1 w2"), ("w5 w1", "m1 m2 m3 w1")],
    ids=["current copy on a master", "current copy in a batch", "stale copy on an upgraded node"],
)
def test_upgrade_waits_until_a_volume_is_protected(nodes: str, upgraded: str) -> None:
    model = Model()
    model.volumes = [in_state(volume("db"), "Rebuilding", nodes)]
    for _ in range(200):
        model.tick()
    assert on(model, NEW) == upgraded.split()
    assert "waiting for volume pv/db (Rebuilding) to be Protected" in record.summary(model.upgrade)
    model.volumes = [in_state(volume("db"), "Protected", nodes)]
    assert (model.run(), on(model, OLD)) == (DONE, [])


def test_ignore_replication_and_rollbacks_do_not_wait_for_volumes() -> None:
    model = Model(ignore_replication=True)
    model.volumes = [in_state(volume("db"), "Degraded")]
    assert (model.run(), on(model, OLD)) == (DONE, [])
    model.begin(ignore_replication=False)
    model.roll_back()
    assert (model.run(), on(model, NEW)) == (DONE, [])


def test_no_host_restarts_before_all_have_the_file() -> None:
    model = Model()
    model.hosts["w5"].is_full = True
    assert model.run() == STOPPED
    assert (model.upgrade.message, model.restarts) == ("worker w5: the disk is full", [])
    model.hosts["w5"].is_full = False
    model.begin()
    assert (model.run(), on(model, OLD)) == (DONE, [])


@pytest.mark.parametrize(("sick", "upgraded"), [("m3", ["m2"]), ("w1", ["m1", "m2", "m3"])])
def test_first_unhealthy_host_stops_the_upgrade_and_is_rolled_back(sick: str, upgraded: list[str]) -> None:
    model = Model()
    model.sick.add(sick)
    assert model.run(300) == STOPPED
    assert model.upgrade.message.endswith(f" {sick}: it was not healthy in time; rolled back to 1.0")
    assert (model.hosts[sick].history, on(model, NEW)) == ([OLD, NEW, OLD], upgraded)
    model.roll_back()
    assert (model.run(), on(model, NEW)) == (DONE, [])
    assert model.hosts["w5"].history == [OLD]


def test_master_is_rolled_back_if_the_worker_on_its_host_is_unhealthy() -> None:
    class SickWorker(Model):
        def observe(self) -> Observation:
            seen, node = super().observe(), record.Target("worker", "m2")
            sick = replace(seen.hosts[node], healthy=self.hosts["m2"].version == OLD)
            return replace(seen, hosts={**seen.hosts, node: sick})

    model = SickWorker(workers="m2")
    assert (model.run(), model.hosts["m2"].history) == (STOPPED, [OLD, NEW, OLD])


@pytest.mark.parametrize(("host", "upgraded"), [("m2", "m2"), ("m1", "m1 m2 m3"), ("w3", "m1 m2 m3 w1 w2 w3")])
def test_upgrade_pauses_after_the_named_host(host: str, upgraded: str) -> None:
    model = Model(pause_after=host)
    assert (model.run(300), on(model, NEW)) == (PAUSED, upgraded.split())
    model.begin()
    assert (model.run(), on(model, OLD)) == (DONE, [])


def test_offline_node_is_upgraded_when_it_returns() -> None:
    model = Model()
    model.off.add("w2")
    assert (model.run(), on(model, OLD)) == (DONE, ["w2"])
    assert record.summary(model.upgrade).endswith("7 of 8 hosts; away: w2")
    model.switch_on("w2")
    assert (model.run(2), on(model, OLD)) == (DONE, [])


@pytest.mark.parametrize("changed", [["w2"], ["m1", "m2", "m3"]])
def test_returning_node_is_skipped_if_versions_have_changed_since(changed: list[str]) -> None:
    model = Model()
    model.off.add("w2")
    model.run()
    for name in changed:
        model.hosts[name].version = "3.0"
    model.switch_on("w2")
    assert (model.run(100), model.hosts["w2"].history) == (DONE, [OLD])


def test_no_master_restarts_while_one_of_three_is_offline() -> None:
    model = Model()
    model.hosts["m2"].placed.append(NEW)
    model.off.add("m1")
    for _ in range(300):
        model.tick()
    assert (model.upgrade.state, model.restarts) == (RUNNING, [])
    assert "orchestr8 master remove m1" in record.summary(model.upgrade)
    model.masters.remove("m1")
    assert (model.run(), on(model, OLD)) == (DONE, ["m1"])


def test_upgrade_continues_with_one_of_five_masters_offline() -> None:
    model = Model("m1 m2 m3 m4 m5", "w1")
    model.off.add("m4")
    assert (model.run(), [step.name for step in model.upgrade.having(AWAY)]) == (DONE, ["m4"])


def test_host_lost_during_its_trial_stops_the_upgrade_and_rolls_back_on_boot() -> None:
    model = Model()
    model.run_until(lambda: model.hosts["w1"].trial)
    model.off.add("w1")
    assert model.run() == STOPPED
    assert "worker w1: it did not become healthy within 60 s" in model.upgrade.message
    model.switch_on("w1")
    assert on(model, NEW) == ["m1", "m2", "m3"]


def test_node_that_joins_during_the_upgrade_is_included_or_stops_it() -> None:
    model = Model(workers="w1")
    for name in ("w2", "w3"):
        model.workers.append(name)
        model.hosts[name] = FakeUpgradeHost(name, OLD)
    model.hosts["w3"].obstacle = "it is old"
    assert (model.run(), model.upgrade.message) == (STOPPED, "worker w3: it cannot upgrade itself: it is old")
    model.workers.remove("w3")
    model.begin()
    assert (model.run(), on(model, OLD)) == (DONE, ["w3"])


def test_masters_cannot_roll_back_after_the_feature_level_has_risen() -> None:
    model = Model()
    model.run()
    model.roll_back()
    model.level = 2
    assert (model.run(), on(model, OLD)) == (STOPPED, [])
    assert "kinds of object that 1.0 does not support" in model.upgrade.message


def test_upgrade_from_a_restored_backup_does_not_resume_automatically() -> None:
    model = Model()
    model.run_until(lambda: model.hosts["m2"].trial)
    in_backup = model.upgrade
    model.run()
    model.roll_back()
    model.run()
    model.upgrade = after_restore(in_backup)
    assert (model.run(100), on(model, NEW)) == (STOPPED, [])


@pytest.mark.parametrize("seed", seeds(60))
def test_invariants_hold_under_random_faults_and_the_upgrade_converges(seed: int) -> None:
    """``Model.tick`` checks that only a few healthy hosts restart at once, never the leader, and keeps the quorum."""
    rng = Random(seed)
    masters = [f"m{number}" for number in range(1, rng.choice((1, 2, 3, 3, 5)) + 1)]
    workers = [*(name for name in masters if rng.random() < 0.5), *(f"w{n}" for n in range(rng.randrange(6)))]
    model = Model(" ".join(masters), " ".join(workers), workers_at_once=rng.randint(1, 4))
    model.sick = {name for name in model.hosts if rng.random() < 0.1}
    for _ in range(200):
        name, luck = rng.choice(list(model.hosts)), rng.random()
        if luck < 0.02:
            model.off.add(name)
        elif luck < 0.3 and name in model.off:
            model.switch_on(name)
        elif 0.3 < luck < 0.33:
            model.elect()
        elif 0.33 < luck < 0.4 and not model.upgrade.is_busy and not any(each.trial for each in model.hosts.values()):
            model.roll_back() if rng.random() < 0.3 else model.begin()
        model.tick(messages_arrive=rng.random() < 0.8)
        assert all(model.hosts[each].version == OLD or model.hosts[each].trial for each in model.sick)
    model.sick.clear()
    for name in list(model.off):
        model.switch_on(name)
    if model.run(70) != DONE:
        model.begin()
    assert model.run(5) == DONE
    assert set(model.versions().values()) == {model.upgrade.version}
    assert not any(host.trial for host in model.hosts.values())
