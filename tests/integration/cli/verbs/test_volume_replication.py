"""Tests of `volume protect`, `unprotect`, `recover` and `list` against an API server with the real controller."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio
from click.testing import CliRunner, Result

from orchestr8.api.storage import volume as storage
from orchestr8.cli.main import main
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.cli.api_server import status
from tests.support.volumes.protectable import ProtectableClaim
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


def test_a_master_without_the_route_is_reported_as_too_old(cli, api):
    not_found = status(404, "NotFound", NO_SUCH_RESOURCE)
    api.canned["POST", "/orchestr8/v1/volumes/default/data/protect"] = (404, not_found)
    assert "too old to replicate volumes" in cli("volume protect data").stderr
