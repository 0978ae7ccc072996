"""Tests of `volume protect`, `unprotect`, `recover` and `list` against an API server with the real controller."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner, Result

from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Toleration
from orchestr8.api.storage import volume as storage
from orchestr8.cli.main import main
from orchestr8.problems import Problem, RecentStatus, by_id
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.volumes.protectable import ProtectableClaim, node
from tests.support.volumes.replicated_states import in_state


@asynccontextmanager
async def volume_command(world: ProtectableClaim, directory: Path) -> AsyncIterator[Callable[..., Awaitable[Result]]]:
    async with kubectl_for(world.api, directory) as kubectl:
        environment = {"KUBECONFIG": str(kubectl.kubeconfig()), "HOME": str(directory)}

        async def run(line: str, stdin: str = "") -> Result:
            invoke = partial(CliRunner().invoke, main, ["volume", *line.split()], input=stdin, env=environment)
            return await trio.to_thread.run_sync(invoke)

        yield run


async def test_protect_and_unprotect_ask_first(tmp_path):
    world = ProtectableClaim()
    async with volume_command(world, tmp_path) as volume, world.running():
        declined = await volume("protect data", "n\n")
        assert "second copy of data on w2. These pods are restarted: db-0." in declined.output
        assert (declined.exit_code != 0, world.record) == (True, None)
        assert (await volume("protect data", "y\n")).stdout.endswith("protected data, with copies on w1 and w2\n")
        assert (await volume("protect data")).stdout == "data is already protected, with copies on w1 and w2\n"

        declined = await volume("unprotect data", "n\n")
        assert "The copy on w2 goes to the trash." in declined.output and world.record.stage == "Active"
        assert (await volume("unprotect data --yes")).stdout == "unprotected data; its only copy is on w1\n"
        assert world.record is None
        unknown = await volume("protect other")
        assert (unknown.exit_code, '"other" not found' in unknown.stderr) == (3, True)


async def test_protect_warns_before_it_changes_anything_and_when_the_volume_is_already_protected(tmp_path):
    world = ProtectableClaim()
    world.store.put(change(world.pod, spec=change(world.pod.spec, tolerations=(Toleration(operator="Exists"),))))
    warning = "data: losing host w1 would leave pod db-0 down: it tolerates a lost node"
    async with volume_command(world, tmp_path) as volume, world.running():
        declined = await volume("protect data", "n\n")
        assert (warning in " ".join(declined.stderr.split()), world.record) == (True, None)
        world.replicate()
        again = await volume("protect data")
        assert (again.exit_code, again.stdout) == (0, "data is already protected, with copies on w1 and w2\n")
        assert warning in " ".join(again.stderr.split()) and "orchestr8 master add" in " ".join(again.stderr.split())


@pytest.mark.parametrize(("verb", "running"), [("protect", "unprotect"), ("unprotect", "protect")])
async def test_no_success_is_reported_while_the_opposite_command_runs(tmp_path, verb, running):
    world = ProtectableClaim()
    if running == "unprotect":
        world.replicate()
    lock = {storage.BUSY: f"2999-01-01T00:00:00+00:00 {running}-1"}
    world.store.put(with_metadata(world.volume, annotations=world.volume.metadata.annotations | lock))
    async with volume_command(world, tmp_path) as volume:
        refused = await volume(f"{verb} data --yes")
    assert (refused.exit_code, refused.stdout) == (4, "")
    assert f'the volume of "data" is busy: {running}-1' in " ".join(refused.stderr.split())


async def test_protect_names_a_second_node_that_is_down(tmp_path):
    world = ProtectableClaim()
    world.replicate()
    world.store.put(node("w2", ready=False))
    async with volume_command(world, tmp_path) as volume:
        warned = " ".join((await volume("protect data --no-wait")).stderr.split())
    assert "node w2, which has the second copy, is not ready" in warned and "losing host" not in warned


async def test_recover_does_not_call_a_copy_with_a_disk_error_a_loss(tmp_path):
    world = ProtectableClaim()
    world.replicate()
    world.lose_primary_while_degraded()
    world.store.put(node("w1"))
    world.report("w1", disk="Diskless", has_failed=True, is_mounted=False, asks_to_write_alone=False)
    world.reconcile()
    async with volume_command(world, tmp_path) as volume:
        stale = await volume("recover data")
        assert "keep its data: `orchestr8 volume recover data -n default --from w1`" in " ".join(stale.stdout.split())
        newest = await volume("recover data --from w1")
        assert newest.stdout.startswith("The copy on w1 is the newest, but its disk had an error.")
        assert (stale.exit_code, newest.exit_code) == (1, 1)
        assert "Bring" not in stale.output + newest.output and "give up" not in newest.output


async def test_list_has_the_warnings_of_the_status(tmp_path):
    world = ProtectableClaim()
    world.replicate()
    problem = Problem(
        reason="VolumeNeedsMasters", cause="why", hurts="persistentvolumeclaim default/data", remedy="fix"
    )

    async def recent():
        return RecentStatus(world.api.deps.clock.now(), {}, by_id([problem]))

    world.api.deps = dataclasses.replace(world.api.deps, recent_status_fn=recent)
    async with volume_command(world, tmp_path) as volume:
        (row,) = json.loads((await volume("list -o json")).stdout)["volumes"]
        assert row["replication"]["warnings"] == ["why. Next: fix"]
        assert "default/data: why. Next: fix" in (await volume("list")).stderr


async def test_recover_explains_the_options_until_the_loss_is_accepted(tmp_path):
    world = ProtectableClaim()
    world.replicate()
    world.lose_primary_while_degraded()
    async with volume_command(world, tmp_path) as volume, world.running():
        explained = await volume("recover data --yes")
        assert "The copy on w2 lacks the writes since 2026-01-02 03:04" in explained.stdout
        assert "Bring w1 back" in explained.stdout and "--from latest" in explained.stdout
        declined = await volume("recover data --accept-loss", "n\n")
        assert "must really be off" in declined.output
        assert (explained.exit_code, declined.exit_code != 0, storage.node_of(world.volume)) == (1, True, "w1")
        assert "recovered data from the copy on w2" in (await volume("recover data --accept-loss", "y\n")).stdout
        assert storage.node_of(world.volume) == "w2"


async def test_list_shows_state_and_copies_only_if_a_volume_is_replicated(tmp_path):
    world = ProtectableClaim()
    async with volume_command(world, tmp_path) as volume:
        assert "COPIES" not in (await volume("list")).stdout
        world.store.put(in_state(world.volume, "Rebuilding", percent=40, message="copying the data"))
        listed = await volume("list")
        titles, row = (" ".join(line.split()) for line in listed.stdout.splitlines()[:2])
        assert "STATUS STATE COPIES CLASS" in titles and "Bound Rebuilding w1*, w2 (40%) disk" in row
        assert "default/data is Rebuilding: copying the data" in listed.stderr
