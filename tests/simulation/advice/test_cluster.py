"""Tests that cause a problem of the cluster itself, run the command that `status` prints, and see the problem go."""

from __future__ import annotations

import json

import pytest
import trio

from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.backup.protocols import BackupLocation
from orchestr8.config import BackupSection, NetworkSection
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request
from tests.simulation.cluster.world import authority
from tests.support.apiserver.local_api import ADMIN
from tests.support.problems.advice import fixes, workload

HOUR = 3600


def step_clocks(world, seconds):
    for each in world.masters.values():
        each.clock.step_seconds += seconds


@fixes("MasterAway", "NoQuorum", "NodeNotReady")
@pytest.mark.parametrize(
    ("reason", "names"), [("MasterAway", ["m3"]), ("NoQuorum", ["m2", "m3"]), ("NodeNotReady", ["w1"])]
)
async def test_a_service_is_started_only_on_a_host_that_has_power(operating, autojump_clock, reason, names):
    async with operating(masters=3) as operator:
        hosts = [(operator.world.masters | operator.world.workers)[name] for name in names]
        for each in hosts:
            await each.kill()
            each.has_power = False
        await trio.sleep(10)
        problem = await operator.problem(reason)
        assert problem["remedy"].startswith(f"check the power and network of {' and '.join(names)}")
        assert not problem["hosts"] and "systemctl start" not in problem["remedy"] and "remove" not in problem["remedy"]
        for each in hosts:
            each.has_power = True
        await operator.fix(reason)


@fixes("EvenVoters")
async def test_a_master_is_removed_only_after_a_long_absence(operating, autojump_clock):
    async with operating(masters=3, workers=0) as operator:
        await operator.world.masters["m3"].kill()
        assert "remove" not in (await operator.problem("MasterAway"))["remedy"]
        assert "remove" not in (await operator.attempt("master list")).output
        step_clocks(operator.world, HOUR)
        await operator.follow_alternative(await operator.problem("MasterAway"))
        await operator.follow_alternative(await operator.problem("EvenVoters"))
        await operator.until_healthy()


async def test_a_node_is_removed_after_a_long_absence(operating, autojump_clock):
    async with operating() as operator:
        await operator.world.workers["w1"].lose_power()
        await operator.problem("NodeNotReady")
        step_clocks(operator.world, HOUR)
        await operator.follow_alternative(await operator.problem("NodeNotReady"))
        await operator.until_healthy()


async def test_a_planned_reboot_needs_no_action_until_it_is_overdue(operating, autojump_clock):
    def share_host(world):
        world.workers["m3"] = world.workers.pop("w1")
        world.workers["m3"].name = "m3"

    async with operating(masters=3, prepare=share_host) as operator:
        world = operator.world
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
        await operator.apply(claim, workload(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]))
        await operator.run("rollout status deploy/web")
        await operator.run("cordon m3")
        await operator.run(f"annotate node m3 {REBOOTS_FROM}={world.workers['m3'].host.boot_id}")
        await world.masters["m3"].kill()
        await world.workers["m3"].lose_power()
        await operator.problem("NodeNotReady")
        assert {each["reason"]: each["remedy"] for each in await operator.problems()} == dict.fromkeys(
            ("MasterAway", "NodeNotReady", "VolumeNodeDown"), "wait: m3 is rebooting as planned"
        )
        step_clocks(world, HOUR)
        assert "as planned" not in json.dumps(await operator.problems())


@fixes("MasterNotJoined")
async def test_master_that_never_joined(operating, autojump_clock):
    async with operating(workers=0) as operator:
        await operator.run("master add m2 m2:7443")
        await operator.follow_alternative(await operator.problem("MasterNotJoined"))
        await operator.until_healthy()


@fixes("RuntimeNotReady")
async def test_dead_podman(operating, autojump_clock):
    async with operating() as operator:
        operator.world.workers["w1"].runtime.available = False
        await operator.fix("RuntimeNotReady")


@fixes("CAEnds")
async def test_expiring_ca(operating, autojump_clock):
    async with operating(workers=0) as operator:
        life = authority().certificate.not_valid_after_utc - operator.world.clock.now()
        step_clocks(operator.world, life.total_seconds() - 240 * HOUR)
        await operator.follow(await operator.problem("CAEnds"))
        await operator.follow(await operator.problem("CARotating"))
        step_clocks(operator.world, 25 * HOUR)
        await operator.until_healthy()


@fixes("BackupOld", "BackupFails", "BackupDamaged")
async def test_backup_problems_are_fixed_on_the_master_that_has_them(operating, autojump_clock, tmp_path):
    def with_backups(world):
        for name, master in world.masters.items():
            (pki := tmp_path / name / "pki").mkdir(parents=True)
            master.backups = BackupLocation(BackupSection(), NetworkSection(), pki.with_name("backups"), pki)

    async def fix_all(reason):
        problems = await operator.problems()
        assert {each["reason"] for each in problems} == {reason}
        for each in problems:
            await operator.follow(each)
        assert await operator.problems() == []  # at once, and not by the next scheduled backup

    async with operating(masters=3, workers=0, prepare=with_backups) as operator:
        await trio.sleep(20)
        step_clocks(operator.world, 48 * HOUR)
        await fix_all("BackupOld")

        directory = tmp_path / "m3" / "backups"
        moved = directory.rename(tmp_path / "moved")
        directory.touch()
        with pytest.raises(AssertionError, match="could not be written"):
            await operator.shell("orchestr8 backup create", "m3")
        directory.unlink()
        moved.rename(directory)
        await trio.sleep(2)
        await fix_all("BackupFails")

        for file in directory.glob("orchestr8-*"):
            file.write_bytes(file.read_bytes()[:-40])
        with pytest.raises(AssertionError):
            await operator.shell("orchestr8 backup verify latest", "m3")
        await trio.sleep(2)
        await fix_all("BackupDamaged")


async def test_status_names_each_master_that_could_not_sync_a_source(operating, autojump_clock):
    async def missing():
        found = await operator.problems()
        return {(*each["hosts"], each["remedy"]) for each in found if each["reason"] == "SourceProgramMissing"}

    async def add_source(name, **spec):
        request = Request(
            "PUT", f"/orchestr8/v1/sources/default/{name}", Query.parse(""), {}, json.dumps(spec).encode(), ADMIN
        )
        assert (await ApiHandler(operator.world.api()[0]).handle(request)).status == 200
        await trio.sleep(1)

    async with operating(masters=3) as operator:
        for name, program in {"m1": "git", "m2": "git", "m3": "ssh"}.items():
            operator.world.masters[name].missing_programs = {program}
        assert not await missing()
        await add_source("web", url="https://git.example.org/web.git")
        assert await missing() == {("m1", "apt install git"), ("m2", "apt install git")}
        await add_source("api", url="git@git.example.org:api.git", secret="key")
        assert ("m3", "apt install ssh") in await missing()
        for master in operator.world.masters.values():
            master.missing_programs = set()
        assert not await missing()
