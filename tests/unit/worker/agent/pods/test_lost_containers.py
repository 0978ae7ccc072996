"""Tests of containers that another program removes from the runtime. All sleeps are in virtual time."""

import contextlib

import pytest
import trio
from msgspec.structs import replace

from orchestr8.api.pods.pod import EphemeralContainer
from tests.support.agent.world import IMAGE, container, pod, world

UID = "uid-web"
KEY = ("Pod", "default", "web")
with_and_without_agent = pytest.mark.parametrize("stops_agent", [True, False])


@contextlib.asynccontextmanager
async def tampering(w, stops_agent):
    """Yield the pod's sandbox once its status is saved, and afterwards wait for a listing."""
    await trio.sleep(3)
    if stops_agent:
        await w.kill_agent()
    (sandbox,) = await w.runtime.list_sandboxes()
    yield sandbox
    if stops_agent:
        await w.start_agent()
    await trio.sleep(35)


def starts(w, name):
    return w.cluster.events.count(("Started", f"Started container {name}"))


@with_and_without_agent
@pytest.mark.parametrize("removes_sandbox", [True, False])
@pytest.mark.parametrize(("policy", "phase", "restarts"), [("Never", "Failed", 0), ("OnFailure", "Running", 1)])
async def test_removed_container_follows_its_restart_policy(
    autojump_clock, stops_agent, removes_sandbox, policy, phase, restarts
):
    async with world() as w:
        w.cluster.put(pod(restart_policy=policy, init_containers=(container("setup", "exit 0"),)))
        await w.cluster.until(lambda: w.cluster.ready(UID))
        async with tampering(w, stops_agent) as sandbox:
            for state in sandbox.containers:
                await w.runtime.remove_container(state.id)
            if removes_sandbox:
                await w.runtime.remove_sandbox(sandbox.id)
        assert (w.cluster.phase(UID), w.cluster.restarts(UID), len(await w.running(UID))) == (phase, restarts, restarts)
        assert starts(w, "setup") == (2 if restarts and removes_sandbox else 1)
        (status,) = w.cluster.statuses[UID].container_statuses
        end = (status.last_state if restarts else status.state).terminated
        assert (end.exit_code, end.reason) == (137, "ContainerStatusUnknown")


@with_and_without_agent
async def test_removed_init_container_fails_a_pod_that_never_restarts(autojump_clock, stops_agent):
    async with world() as w:
        w.cluster.put(pod(restart_policy="Never", init_containers=(container("setup"),)))
        async with tampering(w, stops_agent) as sandbox:
            await w.runtime.remove_sandbox(sandbox.id)
        assert (w.cluster.phase(UID), starts(w, "setup"), starts(w, "main")) == ("Failed", 1, 0)


@with_and_without_agent
@pytest.mark.parametrize("policy", ["Never", "OnFailure"])
async def test_pruning_completed_containers_changes_nothing(autojump_clock, stops_agent, policy):
    debugger = EphemeralContainer(name="debugger", image=IMAGE, command=("sh", "-c", "exit 0"))
    containers = (container(), container("done", "exit 0"))
    async with world() as w:
        w.cluster.put(pod(restart_policy=policy, containers=containers, ephemeral_containers=(debugger,)))
        async with tampering(w, stops_agent) as sandbox:
            before = w.cluster.statuses[UID]
            for state in sandbox.containers[:2]:
                await w.runtime.remove_container(state.id)
        assert w.cluster.statuses[UID] == before
        assert [state.name for state in await w.containers(UID)] == ["main"]


@with_and_without_agent
async def test_pruned_crashing_pod_keeps_counting_without_a_failed_create(autojump_clock, stops_agent):
    async with world() as w:
        w.cluster.put(pod(containers=(container(script="exit 1"),)))
        await w.cluster.until(lambda: w.cluster.waiting(UID) == "CrashLoopBackOff")
        async with tampering(w, stops_agent) as sandbox:
            await w.runtime.remove_sandbox(sandbox.id)
        assert w.cluster.restarts(UID) == starts(w, "main") - 1 >= 3
        assert "Failed" not in dict(w.cluster.events)


@pytest.mark.parametrize("verb", ["start_sandbox", "start_container"])
async def test_step_does_not_retry_a_removed_id(autojump_clock, verb):
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready(UID))
        (sandbox,) = await w.runtime.list_sandboxes()
        await w.kill_agent()
        w.runtime.lose_power()
        original, ids = getattr(w.runtime, verb), []

        async def remove_first(target):
            ids.append(target)
            await w.runtime.remove_sandbox(sandbox.id)
            return await original(target)

        setattr(w.runtime, verb, remove_first)
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.ready(UID) and w.cluster.restarts(UID) == 1)
        assert ids.count(ids[0]) == 1


@with_and_without_agent
async def test_restored_pod_starts_afresh_despite_its_status(autojump_clock, stops_agent):
    async with world() as w:
        w.cluster.put(pod(restart_policy="Never"))
        await w.cluster.until(lambda: w.cluster.ready(UID))
        backup = w.cluster.objects[KEY]
        await w.kill_agent()
        await w.start_agent()
        w.cluster.delete(backup, w.clock)
        await w.cluster.until(lambda: UID in w.cluster.finished)
        await trio.sleep(3)
        if stops_agent:
            await w.kill_agent()
        w.cluster.put(backup)
        if stops_agent:
            await w.start_agent()
        await trio.sleep(5)
        assert (w.cluster.phase(UID), w.cluster.restarts(UID), len(await w.running(UID))) == ("Running", 0, 1)


async def test_target_of_a_debug_container_is_not_removed(autojump_clock):
    debugger = EphemeralContainer(
        name="debugger", image=IMAGE, command=("sh", "-c", "serve"), target_container_name="main"
    )
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready(UID))
        stored, calls = w.cluster.objects[KEY], []
        w.cluster.put(replace(stored, spec=replace(stored.spec, ephemeral_containers=(debugger,))))
        await w.cluster.until(lambda: starts(w, "debugger") == 1)
        w.runtime.fail = calls.append
        for _ in range(3):
            w.runtime.kill((await w.running(UID))[-1].id)
            await trio.sleep(25)
        assert [state.attempt for state in await w.containers(UID) if state.name == "main"] == [0, 2, 3]
        assert calls.count("remove_container") == 1
