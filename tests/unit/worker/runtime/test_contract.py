"""Contract tests of every runtime (worker/runtime/base.py), run here with the fake and in a lab with Podman."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest
import trio

from orchestr8.worker.runtime.base import (
    LABEL_POD_IP,
    LABEL_POD_NAME,
    AttachSpec,
    ContainerNotFound,
    ContainerPhase,
    ContainerSpec,
    ExecSpec,
    LogOptions,
    Runtime,
    RuntimeFailed,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.image_store import ImagePullFailed
from orchestr8.worker.runtime.isolation import ResourceLimits
from tests.support.runtime.fixtures import IMAGE, OpenRuntime

ANSWER_SECONDS = 30.0
VirtualClock = trio.abc.Clock | None


def shell(script: str, *, name: str = "main", attempt: int = 0, env: dict[str, str] | None = None) -> ContainerSpec:
    return ContainerSpec(name=name, attempt=attempt, image=IMAGE, command=("sh", "-c", script), env=env or {})


async def sandbox(runtime: Runtime, uid: str = "uid-1") -> Sandbox:
    spec = SandboxSpec(
        pod_uid=uid, namespace="default", name="web", hostname="web", labels={LABEL_POD_IP: "10.0.0.7"}, may_pin=True
    )
    return await runtime.create_sandbox(spec)


def with_stdin(spec: ContainerSpec) -> ContainerSpec:
    """Give the container an open stdin, so that ``cat`` in its script blocks until ``close_stdin`` is called."""
    return msgspec.structs.replace(spec, stdin=True)


async def close_stdin(runtime: Runtime, container_id: str) -> None:
    async with runtime.attach(container_id, AttachSpec(stdin=True, stdin_once=True)) as session:
        await session.send_eof()


async def started(runtime: Runtime, script: str) -> str:
    container_id = await runtime.create_container(await sandbox(runtime), shell(script))
    await runtime.start_container(container_id)
    return container_id


async def read(runtime: Runtime, container_id: str, options: LogOptions) -> bytes:
    with trio.fail_after(ANSWER_SECONDS):
        async with runtime.logs(container_id, options) as pieces:
            return b"".join([piece async for piece in pieces])


async def wait_for_log(runtime: Runtime, container_id: str, text: bytes) -> None:
    with trio.fail_after(ANSWER_SECONDS):
        while text not in await read(runtime, container_id, LogOptions()):  # noqa: ASYNC110
            await trio.sleep(0.05)


@asynccontextmanager
async def ended(runtime: Runtime, container_id: str) -> AsyncIterator[None]:
    """On leaving the block, wait for the runtime's event about the container's exit, without polling."""
    async with runtime.events() as events:
        yield
        with trio.fail_after(ANSWER_SECONDS):
            async for event in events:
                if event.container_id == container_id:
                    return


async def test_container_is_kept_while_another_has_joined_its_processes(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        target = await started(runtime, "sleep 600")
        (made,) = await runtime.list_sandboxes()
        spec = msgspec.structs.replace(shell("sleep 600", name="debugger"), process_namespace=target)
        debugger = await runtime.start_container(await runtime.create_container(made, spec))
        assert (made.containers[0].process_namespace, debugger.process_namespace) == ("", target)
        await runtime.stop_container(target, 0)
        with pytest.raises(RuntimeFailed, match="dependent containers"):
            await runtime.remove_container(target)
        await runtime.remove_sandbox(made.id)
        assert await runtime.list_sandboxes() == []


async def test_sandbox_runs_and_is_listed_with_its_labels(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        made = await sandbox(runtime)
        assert made.netns != "" and made.pod_uid == "uid-1"
        (listed,) = await runtime.list_sandboxes()
        assert (listed.id, listed.netns, listed.containers) == (made.id, made.netns, ())
        assert listed.labels[LABEL_POD_IP] == "10.0.0.7" and listed.labels[LABEL_POD_NAME] == "web"


async def test_second_sandbox_for_one_pod_is_rejected(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        await sandbox(runtime)
        with pytest.raises(RuntimeFailed):
            await sandbox(runtime)
        assert len(await runtime.list_sandboxes()) == 1


async def test_a_container_is_created_runs_and_exits_with_its_code(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        spec = with_stdin(shell("cat; sleep 0.1; exit 3"))
        container_id = await runtime.create_container(await sandbox(runtime), spec)
        assert (await runtime.inspect_container(container_id)).phase is ContainerPhase.CREATED
        async with ended(runtime, container_id):
            state = await runtime.start_container(container_id)
            assert state.phase is ContainerPhase.RUNNING and state.pid > 0 and state.started_at is not None
            await close_stdin(runtime, container_id)
        state = await runtime.inspect_container(container_id)
        assert (state.phase, state.exit_code, state.oom_killed, state.pid) == (ContainerPhase.EXITED, 3, False, 0)
        assert state.started_at is not None and state.finished_at is not None and state.started_at < state.finished_at
        ((listed,),) = [known.containers for known in await runtime.list_sandboxes()]
        assert listed == state


async def test_containers_are_listed_by_name_and_attempt(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        made = await sandbox(runtime)
        for name, attempt in (("b", 0), ("a", 1), ("a", 0)):
            await runtime.create_container(made, shell("sleep 600", name=name, attempt=attempt))
        (listed,) = await runtime.list_sandboxes()
        assert [(state.name, state.attempt) for state in listed.containers] == [("a", 0), ("a", 1), ("b", 0)]
        with pytest.raises(RuntimeFailed):
            await runtime.create_container(made, shell("sleep 600", name="b"))


async def test_a_command_that_does_not_exist_fails_to_start(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        spec = ContainerSpec(name="main", attempt=0, image=IMAGE, command=("nope",))
        container_id = await runtime.create_container(await sandbox(runtime), spec)
        with pytest.raises(RuntimeFailed, match="nope"):
            await runtime.start_container(container_id)


async def test_container_with_a_missing_image_is_rejected(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        spec = ContainerSpec(name="main", attempt=0, image="localhost/not-here:1")
        with pytest.raises(RuntimeFailed):
            await runtime.create_container(await sandbox(runtime), spec)
        assert await runtime.images.find("localhost/not-here:1") is None


async def test_process_that_handles_sigterm_exits_with_its_own_code(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "trap 'exit 5' TERM; echo ready; while true; do sleep 0.1; done")
        await wait_for_log(runtime, container_id, b"ready")
        start_time = trio.current_time()
        await runtime.stop_container(container_id, grace_seconds=2 * ANSWER_SECONDS)
        assert trio.current_time() - start_time < ANSWER_SECONDS
        assert (await runtime.inspect_container(container_id)).exit_code == 5


async def test_ignored_sigterm_becomes_sigkill_after_the_grace_period(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "trap '' TERM; echo ready; while true; do sleep 0.1; done")
        await wait_for_log(runtime, container_id, b"ready")
        start_time = trio.current_time()
        await runtime.stop_container(container_id, grace_seconds=1)
        assert trio.current_time() - start_time >= 1
        assert (await runtime.inspect_container(container_id)).exit_code == 137


async def test_limits_are_updated_without_restarting_the_process(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        made = msgspec.structs.replace(shell("sleep 60"), limits=ResourceLimits(memory_bytes=64 << 20, cpu_millis=500))
        container_id = await runtime.create_container(await sandbox(runtime), made)
        before = await runtime.start_container(container_id)
        for limits in (ResourceLimits(memory_bytes=96 << 20, cpu_millis=250, cpu_shares=100), made.limits):
            await runtime.update_container(container_id, limits)
            await runtime.update_container(container_id, limits)  # the update is idempotent
        after = await runtime.inspect_container(container_id)
        assert (after.phase, after.started_at) == (ContainerPhase.RUNNING, before.started_at)
        with pytest.raises(ContainerNotFound):
            await runtime.update_container("0" * 64, ResourceLimits())


async def test_stop_and_remove_are_idempotent(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "exit 0")
        await runtime.stop_container(container_id, grace_seconds=5)
        await runtime.remove_container(container_id)
        await runtime.remove_container(container_id)
        await runtime.stop_container(container_id, grace_seconds=5)
        (listed,) = await runtime.list_sandboxes()
        await runtime.remove_sandbox(listed.id)
        await runtime.remove_sandbox(listed.id)
        with pytest.raises(ContainerNotFound):
            await runtime.inspect_container(container_id)


async def test_removing_a_sandbox_removes_its_running_containers(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "trap '' TERM; while true; do sleep 0.1; done")
        (listed,) = await runtime.list_sandboxes()
        await runtime.remove_sandbox(listed.id)
        assert await runtime.list_sandboxes() == []
        with pytest.raises(ContainerNotFound):
            await runtime.start_container(container_id)


async def test_environment_reaches_the_process_and_logs_keep_its_lines(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        spec = with_stdin(shell("echo $GREETING; echo two; cat; echo three >&2", env={"GREETING": "hello there"}))
        container_id = await runtime.create_container(await sandbox(runtime), spec)
        async with ended(runtime, container_id):
            await runtime.start_container(container_id)
            await wait_for_log(runtime, container_id, b"two\n")  # nothing else orders stdout before stderr
            await close_stdin(runtime, container_id)
        await runtime.inspect_container(container_id)
        assert await read(runtime, container_id, LogOptions()) == b"hello there\ntwo\nthree\n"
        assert await read(runtime, container_id, LogOptions(tail_lines=2)) == b"two\nthree\n"
        assert await read(runtime, container_id, LogOptions(tail_lines=0)) == b""
        assert await read(runtime, container_id, LogOptions(limit_bytes=5)) == b"hello"
        stamped = await read(runtime, container_id, LogOptions(timestamps=True, tail_lines=1))
        assert stamped.endswith(b" three\n") and stamped[:2] in (b"19", b"20")


async def test_following_logs_ends_with_the_container(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "echo one; sleep 1; echo two")
        assert await read(runtime, container_id, LogOptions(follow=True)) == b"one\ntwo\n"


async def test_exec_passes_stdin_and_returns_output_and_exit_code(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "while true; do sleep 1; done")
        spec = ExecSpec(command=("sh", "-c", "cat; echo complaint >&2; exit 7"), stdin=True)
        output = {"stdout": b"", "stderr": b""}
        with trio.fail_after(ANSWER_SECONDS):
            async with runtime.exec(container_id, spec) as session:
                await session.send(b"typed ")
                await session.send(b"text\n")
                await session.send_eof()
                while (piece := await session.receive()) is not None:
                    output[piece[0]] += piece[1]
                assert await session.exit_code() == 7
        assert output == {"stdout": b"typed text\n", "stderr": b"complaint\n"}


async def test_exec_of_a_missing_command_exits_with_127(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "while true; do sleep 1; done")
        with trio.fail_after(ANSWER_SECONDS):
            async with runtime.exec(container_id, ExecSpec(command=("nope",))) as session:
                output = b""
                while (piece := await session.receive()) is not None:
                    output += piece[1]
                assert await session.exit_code() == 127
        assert b"not found" in output


async def test_exec_in_an_exited_container_fails(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "sleep 600")
        await runtime.stop_container(container_id, 0)
        with pytest.raises((RuntimeFailed, ContainerNotFound)):
            async with runtime.exec(container_id, ExecSpec(command=("true",))):
                pass


async def attached_output(runtime: Runtime, container_id: str, typed: bytes, spec: AttachSpec) -> bytes:
    """Attach, send ``typed``, close stdin, and return the output up to the container's exit."""
    output = b""
    with trio.fail_after(ANSWER_SECONDS):
        async with runtime.attach(container_id, spec) as session:
            await session.send(typed)
            await session.send_eof()
            while (piece := await session.receive()) is not None:
                output += piece[1]
    return output


async def test_stdin_once_closes_after_the_first_client(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        spec = with_stdin(shell("cat; echo over"))
        container_id = await runtime.create_container(await sandbox(runtime), spec)
        await runtime.start_container(container_id)
        output = await attached_output(runtime, container_id, b"typed\n", AttachSpec(stdin=True, stdin_once=True))
        assert output == b"typed\nover\n"


async def test_stdin_stays_open_for_the_next_client(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        spec = with_stdin(shell("cat; echo over"))
        container_id = await runtime.create_container(await sandbox(runtime), spec)
        await runtime.start_container(container_id)
        for output in (b"one\n", b"two\n"):
            async with runtime.attach(container_id, AttachSpec(stdin=True)) as session:
                await session.send(output)
        await attached_output(runtime, container_id, b"three\n", AttachSpec(stdin=True, stdin_once=True))
        assert await read(runtime, container_id, LogOptions()) == b"one\ntwo\nthree\nover\n"


async def test_attach_to_an_exited_container_fails(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        container_id = await started(runtime, "sleep 600")
        await runtime.stop_container(container_id, 0)
        with pytest.raises((RuntimeFailed, ContainerNotFound)):
            async with runtime.attach(container_id, AttachSpec()):
                pass


async def test_pull_from_an_unreachable_registry_fails_with_a_reason(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        with pytest.raises(ImagePullFailed, match="not-there"):
            await runtime.images.pull("127.0.0.1:1/not-there:1")


async def test_images_are_listed_by_name(open_runtime: OpenRuntime, virtual_clock: VirtualClock) -> None:
    async with open_runtime() as runtime:
        listed = await runtime.images.find(IMAGE)
        assert listed is not None and listed.size_bytes > 0
        assert any(IMAGE in image.names and image.id == listed.id for image in await runtime.images.list())


async def test_stats_report_the_usage_of_running_containers(
    open_runtime: OpenRuntime, virtual_clock: VirtualClock
) -> None:
    async with open_runtime() as runtime:
        assert await runtime.stats.containers() == []
        container_id = await started(runtime, "while true; do sleep 0.1; done")
        await trio.sleep(1)
        (first,) = await runtime.stats.containers()
        assert (first.id, first.pod_uid, first.name) == (container_id, "uid-1", "main")
        assert first.memory_bytes > 0 and first.processes >= 1
        second = first
        with trio.move_on_after(ANSWER_SECONDS):
            while second.cpu_nanoseconds == first.cpu_nanoseconds:
                await trio.sleep(0.2)
                (second,) = await runtime.stats.containers()
        assert second.cpu_nanoseconds > first.cpu_nanoseconds > 0
        await runtime.stop_container(container_id, 0)
        assert await runtime.stats.containers() == []
        await runtime.stats.storage(container_id)
        assert (await runtime.stats.storage("unknown")).writable_bytes == 0
