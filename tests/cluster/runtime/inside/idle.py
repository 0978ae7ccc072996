"""Tests, run inside a host, that Podman's service exits on an idle node, and that nothing is missed without it."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.worker.runtime import podman_service
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer, Sandbox, SandboxSpec
from orchestr8.worker.runtime.isolation import ResourceLimits
from orchestr8.worker.runtime.podman import PodmanRuntime, open_podman
from tests.cluster.runtime.inside.real import FOREVER, MIB, SOCKET, WAIT_SECONDS, find_processes, output_of, started


@pytest.fixture(autouse=True)
def short_service_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(podman_service, "_UNUSED_SECONDS", 2)


@asynccontextmanager
async def opened() -> AsyncIterator[tuple[PodmanRuntime, Sandbox]]:
    async with open_podman(SOCKET, idle_seconds=1) as runtime:
        await runtime.images.directory()
        spec = SandboxSpec(pod_uid="uid-1", namespace="default", name="web", hostname="web", may_pin=True)
        sandbox = await runtime.create_sandbox(spec)
        try:
            yield runtime, sandbox
        finally:
            with trio.CancelScope(shield=True):
                await runtime.remove_sandbox(sandbox.id)


async def poll_until_the_service_exits(runtime: PodmanRuntime) -> tuple[RuntimeContainer, ...]:
    """Make the agent's periodic calls, and return the containers of a listing that did not start the service."""
    with trio.fail_after(WAIT_SECONDS):
        while True:
            await runtime.ping()
            await runtime.images.list()
            (sandbox,) = await runtime.list_sandboxes()
            if not find_processes("podman.*system service"):
                return sandbox.containers
            await trio.sleep(0.5)


async def test_oom_kill_and_outside_removal_of_the_exited_container_are_noticed() -> None:
    async with opened() as (runtime, sandbox), runtime.events() as events:
        script = "trap 'exec tail /dev/zero' USR1; sleep 600 & wait"
        state = await started(runtime, sandbox, script, limits=ResourceLimits(memory_bytes=16 * MIB))
        assert await poll_until_the_service_exits(runtime) == (state,)
        os.kill(state.pid, signal.SIGUSR1)
        with trio.fail_after(WAIT_SECONDS):
            assert (await anext(events)).container_id == state.id
        killed = await runtime.inspect_container(state.id)
        assert (killed.phase, killed.exit_code, killed.oom_killed) == (ContainerPhase.EXITED, 137, True)

        assert await poll_until_the_service_exits(runtime) == (killed,)
        await trio.run_process(["podman", "rm", state.id])
        assert [each.containers for each in await runtime.list_sandboxes()] == [()]


async def test_exec_starts_the_service_and_outside_removal_of_a_running_container_is_noticed() -> None:
    async with opened() as (runtime, sandbox), runtime.events() as events:
        state = await started(runtime, sandbox, FOREVER)
        await poll_until_the_service_exits(runtime)
        assert await output_of(runtime, state.id, "sleep 3; echo outlasts the timeout") == b"outlasts the timeout\n"

        await poll_until_the_service_exits(runtime)
        await trio.run_process(["podman", "rm", "--force", "--time=0", state.id])
        with trio.fail_after(WAIT_SECONDS):
            assert (await anext(events)).container_id == state.id
        assert [each.containers for each in await runtime.list_sandboxes()] == [()]
