"""Tests of the preflight checks for an upgrade or a rollback."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from orchestr8.master.upgrade import checks
from orchestr8.master.upgrade.decide import Observation
from orchestr8.master.upgrade.record import Target
from tests.fakes.upgrade_host import manifest_of
from tests.support.upgrade.model import NEW, OLD, Model


def reporting(model: Model, *names: str, **fields: object) -> Observation:
    seen = model.observe()
    hosts = dict(seen.hosts)
    for target in (Target("worker", name) for name in names):
        hosts[target] = replace(hosts[target], report=replace(hosts[target].report, **fields))
    return replace(seen, hosts=hosts)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        (
            {"obstacle": "it is old"},
            "cannot upgrade itself because it is old: use `orchestr8 cluster upgrade-over-ssh`",
        ),
        ({"version": "0.9"}, "0.9 is too old for 2.0, which requires 1.0 or later"),
        ({"version": "10.0"}, "the file's version 2.0 is older than 10.0"),
        ({"architecture": "aarch64"}, "the file is for x86_64, not aarch64"),
        ({"free_bytes": 499_000_000}, "the disk has 499 MB free, but 501 MB are needed"),
        ({"on_trial": True}, "a version is still on trial"),
    ],
)
def test_each_obstacle_is_named_once_with_its_hosts(fields: dict[str, object], words: str) -> None:
    model = Model()
    assert checks.upgrade_obstacles(model.upgrade, model.observe(), manifest_of(NEW)) == []
    (line,) = checks.upgrade_obstacles(model.upgrade, reporting(model, "w2", "w4", **fields), manifest_of(NEW))
    assert line.startswith(f"w2, w4: {words}")


def test_offline_master_blocks_the_upgrade_but_an_offline_node_does_not() -> None:
    model = Model()
    model.off = {"m3", "w1"}
    model.begin()
    (line,) = checks.upgrade_obstacles(model.upgrade, model.observe(), manifest_of(NEW))
    assert line.startswith("without m3, restarting another master would lose the quorum")


def test_pause_after_an_unknown_host_is_rejected() -> None:
    model = Model("m1", "w1", pause_after="w9")
    (line,) = checks.upgrade_obstacles(model.upgrade, model.observe(), manifest_of(NEW))
    assert line == "--pause-after w9: specify one of the hosts that will change: m1, w1"


def test_a_rollback_needs_the_old_version_on_each_host_and_the_old_feature_level() -> None:
    model = Model(backup="the-backup.o8b")
    model.run()
    model.roll_back()
    assert checks.continuing_obstacles(model.upgrade, model.observe()) == []
    model.hosts["w1"].placed.remove(OLD)
    model.level = 2
    missing, too_late = checks.continuing_obstacles(model.upgrade, model.observe())
    assert missing.startswith("w1: 1.0 is not installed on the host")
    assert "from the backup the-backup.o8b" in too_late


def test_upgrade_cannot_resume_without_its_release_file() -> None:
    model = Model()
    model.hosts["m1"].received.clear()
    (line,) = checks.continuing_obstacles(model.upgrade, model.observe())
    assert line == "no master has the binary of 2.0 any more: run orchestr8 upgrade FILE"
