"""Tests, run inside a host, of cgroup limits, process deaths, foreign containers and cleanup after exec."""

from __future__ import annotations

import fcntl
import functools
import os
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.api.images.names import complete, normalize
from orchestr8.worker.runtime.base import (
    EXIT_CODE_UNKNOWN,
    ContainerPhase,
    ContainerSpec,
    ExecSpec,
    LogOptions,
    Mount,
    RuntimeContainer,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.image_store import ImagePullFailed
from orchestr8.worker.runtime.isolation import ContainerSecurity, ResourceLimits
from orchestr8.worker.runtime.podman import PodmanRuntime, open_podman
from orchestr8.worker.runtime.processes import CGROUP_ROOT, is_conmon
from tests.support.runtime.images_contract import archive, pieces

SOCKET = os.environ["ORCHESTR8_TEST_PODMAN"]
IMAGE = "localhost/busybox:1"
MIB = 1024 * 1024
WAIT_SECONDS = 60
FOREVER = "while true; do sleep 1; done"


@asynccontextmanager
async def opened() -> AsyncIterator[tuple[PodmanRuntime, Sandbox]]:
    async with open_podman(SOCKET) as runtime:
        spec = SandboxSpec(pod_uid="uid-1", namespace="default", name="web", hostname="web")
        sandbox = await runtime.create_sandbox(spec)
        try:
            yield runtime, sandbox
        finally:
            with trio.CancelScope(shield=True):
                await runtime.remove_sandbox(sandbox.id)


async def started(runtime: PodmanRuntime, sandbox: Sandbox, script: str, **fields: object) -> RuntimeContainer:
    spec = ContainerSpec(name="main", attempt=0, image=IMAGE, command=("sh", "-c", script), **fields)  # type: ignore[arg-type]
    return await runtime.start_container(await runtime.create_container(sandbox, spec))


async def ended(runtime: PodmanRuntime, container_id: str) -> RuntimeContainer:
    with trio.fail_after(WAIT_SECONDS):
        while (state := await runtime.inspect_container(container_id)).phase is not ContainerPhase.EXITED:  # noqa: ASYNC110
            await trio.sleep(0.02)
    return state


def cgroup_file(pid: int, v1_controller: str, v1_name: str, v2_name: str) -> str:
    for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
        number, controllers, path = line.split(":", 2)
        if v1_controller in controllers.split(","):
            return (CGROUP_ROOT / controllers / path.lstrip("/") / v1_name).read_text().strip()
        if number == "0" and (CGROUP_ROOT / "cgroup.controllers").exists():
            return (CGROUP_ROOT / path.lstrip("/") / v2_name).read_text().strip()
    raise AssertionError(f"process {pid} is in no cgroup of {v1_controller}")


def conmons() -> set[int]:
    return {int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit() and is_conmon(int(entry.name))}


def find_processes(pattern: str) -> list[int]:
    done = subprocess.run(["pgrep", "-f", pattern], capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1), done.stderr
    return [int(pid) for pid in done.stdout.split()]


def kill_all(pids: Collection[int]) -> None:
    assert pids
    for pid in pids:
        with suppress(ProcessLookupError):  # it exited after it was listed
            os.kill(pid, signal.SIGKILL)


async def wait_until(condition: Callable[[], object]) -> None:
    with trio.fail_after(WAIT_SECONDS):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.05)


async def test_limits_are_really_set_in_the_cgroup() -> None:
    async with opened() as (runtime, sandbox):
        wanted = {"limits": ResourceLimits(memory_bytes=64 * MIB, cpu_millis=250, cpu_shares=512), "pids_limit": 77}
        state = await started(runtime, sandbox, FOREVER, **wanted)
        assert int(cgroup_file(state.pid, "memory", "memory.limit_in_bytes", "memory.max")) == 64 * MIB
        assert int(cgroup_file(state.pid, "pids", "pids.max", "pids.max")) == 77
        assert cgroup_file(state.pid, "cpu", "cpu.cfs_quota_us", "cpu.max").split()[0] == "25000"


async def test_processes_of_a_pod_have_a_seccomp_filter_and_few_capabilities() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        status = dict(line.split(":\t", 1) for line in Path(f"/proc/{state.pid}/status").read_text().splitlines())
        assert status["Seccomp"] == "2"
        assert int(status["CapEff"], 16) == 0x800405FB, "the capabilities differ from Podman's defaults"


async def test_the_pids_limit_stops_a_fork_bomb() -> None:
    async with opened() as (runtime, sandbox):
        script = "for i in $(seq 50); do sleep 600 & done; exit 0"  # the shell fails as soon as a fork fails
        state = await started(runtime, sandbox, script, pids_limit=20)
        assert (await ended(runtime, state.id)).exit_code, "the container started fifty processes"


async def test_oom_kill_is_reported() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, "exec tail /dev/zero", limits=ResourceLimits(memory_bytes=16 * MIB))
        state = await ended(runtime, state.id)
        assert (state.exit_code, state.oom_killed) == (137, True)


@pytest.mark.parametrize("before", ["true", "sleep 2"], ids=["before it is watched", "while it is watched"])
async def test_oom_kill_of_a_child_ends_the_container(before: str) -> None:
    async with opened() as (runtime, sandbox):
        script = f"{before}; tail /dev/zero; {FOREVER}"
        state = await started(runtime, sandbox, script, limits=ResourceLimits(memory_bytes=16 * MIB))
        state = await ended(runtime, state.id)
        assert (state.exit_code, state.oom_killed) == (137, True)


async def test_exit_is_reported_without_waiting_for_podman() -> None:
    """Podman learns of an exit from the monitor, which is frozen here."""
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        monitor = (await runtime._containers.report(state.id))["State"]["ConmonPid"]
        async with runtime.events() as events:
            os.kill(monitor, signal.SIGSTOP)
            try:
                os.kill(state.pid, signal.SIGKILL)
                with trio.fail_after(WAIT_SECONDS):
                    event = await events.__anext__()
            finally:
                os.kill(monitor, signal.SIGCONT)
        assert (event.pod_uid, event.container_id, event.what) == ("uid-1", state.id, "exited")
        assert (await runtime.inspect_container(state.id)).exit_code == 137


async def test_dead_monitor_is_detected_and_makes_the_exit_code_unknown() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        report = await runtime._containers.report(state.id)
        async with runtime.events() as events:
            os.kill(report["State"]["ConmonPid"], signal.SIGKILL)
            assert (await events.__anext__()).what == "monitor-lost"
            state_after = await runtime.inspect_container(state.id)
            assert state_after.phase is ContainerPhase.RUNNING and state_after.monitor_lost
            os.kill(state.pid, signal.SIGKILL)
            assert (await events.__anext__()).what == "exited"
        state_after = await runtime.inspect_container(state.id)
        assert (state_after.phase, state_after.exit_code, state_after.monitor_lost) == (
            ContainerPhase.EXITED,
            EXIT_CODE_UNKNOWN,
            True,
        )
        (listed,) = await runtime.list_sandboxes()
        assert listed.containers[0].phase is ContainerPhase.EXITED


async def test_sandbox_is_removed_when_every_monitor_is_dead() -> None:
    async with opened() as (runtime, sandbox):
        await started(runtime, sandbox, FOREVER)
        kill_all(conmons())
        await runtime.remove_sandbox(sandbox.id)
        assert await runtime.list_sandboxes() == []
        await wait_until(lambda: not Path(sandbox.netns).exists())  # init has to reap the orphan


async def test_killed_podman_service_restarts_without_losing_exit_codes() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, "sleep 1; exit 9")
        kill_all(find_processes("podman.*system service"))
        with trio.fail_after(WAIT_SECONDS):
            while True:
                try:
                    await runtime.ping()
                    break
                except Exception:  # noqa: BLE001 - any error is allowed until the service has restarted
                    await trio.sleep(0.05)
        assert (await ended(runtime, state.id)).exit_code == 9


async def test_a_ping_is_answered_while_the_image_store_is_locked_and_the_queue_is_full() -> None:
    """An image load holds the same lock."""
    async with open_podman(SOCKET) as runtime, trio.open_nursery() as nursery:
        answered: list[object] = []

        async def list_images() -> None:
            answered.append(await runtime.images.list())

        (lock_path,) = await trio.Path(await runtime.images.directory()).glob("*-images/images.lock")
        async with await lock_path.open("r+") as lock:
            fcntl.lockf(lock.fileno(), fcntl.LOCK_EX)
            for _ in range(2 * limits.PODMAN_CALLS_AT_ONCE):
                nursery.start_soon(list_images)
            await trio.testing.wait_all_tasks_blocked()
            with trio.fail_after(WAIT_SECONDS):
                for _ in range(20):
                    await runtime.ping()
            assert answered == []
    assert len(answered) == 2 * limits.PODMAN_CALLS_AT_ONCE


async def test_calls_and_exec_are_answered_while_removals_fill_their_queue() -> None:
    async with opened() as (runtime, sandbox), trio.open_nursery() as nursery:
        state = await started(runtime, sandbox, FOREVER)
        wait_for_exit = functools.partial(
            runtime._client.call, "POST", f"/containers/{state.id}/wait", for_removal=True
        )
        for _ in range(limits.PODMAN_CALLS_AT_ONCE):
            nursery.start_soon(wait_for_exit, {"condition": "exited"})
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(WAIT_SECONDS):
            spec = ContainerSpec(name="second", attempt=0, image=IMAGE, command=("sleep", "600"))
            second = await runtime.start_container(await runtime.create_container(sandbox, spec))
            async with runtime.exec(second.id, ExecSpec(command=("echo", "hello"))) as session:
                assert await session.receive() == ("stdout", b"hello\n")
            assert len(nursery.child_tasks) == limits.PODMAN_CALLS_AT_ONCE
            await runtime.stop_container(state.id, 0)


async def output_of(runtime: PodmanRuntime, container_id: str, script: str) -> bytes:
    with trio.fail_after(WAIT_SECONDS):
        async with runtime.exec(container_id, ExecSpec(command=("sh", "-c", script))) as session:
            output = b""
            while chunk := await session.receive():
                output += chunk[1]
            return output


@pytest.mark.parametrize(
    ("security", "expected"),
    [
        (ContainerSecurity(user="nobody:root", groups=(7,)), b"65534 0 / "),
        (ContainerSecurity(user="1000:2000", groups=(7, 8), read_only_root=True), b"1000 2000 /home/app "),
    ],
)
async def test_exec_has_the_user_of_the_main_process(
    security: ContainerSecurity, expected: bytes, tmp_path: Path
) -> None:
    identity = 'echo "$(id -u) $(id -g) $HOME $(id -G | tr " " "\\n" | sort -u | xargs) $(tail -n 1 /etc/passwd)"'
    (tmp_path / "passwd").write_text("app:x:1000:1000::/home/app:\n")
    mounts = (Mount(source=str(tmp_path / "passwd"), target="/etc/passwd"),)
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, f"{identity}; {FOREVER}", security=security, mounts=mounts)
        output = await output_of(runtime, state.id, identity)
        assert output.startswith(expected) and output.endswith(b" app:x:1000:1000::/home/app:\n")
        async with open_podman(SOCKET, foreign=True) as restarted:
            assert await output_of(restarted, state.id, identity) == output
        assert await log_of(runtime, state.id) == output
    assert "exec-root" not in await trio.Path("/proc/self/mountinfo").read_text()


async def log_of(runtime: PodmanRuntime, container_id: str) -> bytes:
    async with runtime.logs(container_id, LogOptions()) as log:
        return b"".join([piece async for piece in log])


async def test_cancelled_cleanup_keeps_the_exit_code_and_log_and_leaks_nothing() -> None:
    script = "trap 'echo bye; exit 7' TERM; echo ready; sleep 600 & wait"
    status = ""
    with trio.fail_after(3 * WAIT_SECONDS):
        while status != "stopped":  # it is "exited" after a cleanup, which an overloaded host may not cancel in time
            async with opened() as (runtime, sandbox):
                state = await started(runtime, sandbox, script)
                monitor = (await runtime._containers.report(state.id))["State"]["ConmonPid"]
                while not await log_of(runtime, state.id):  # noqa: ASYNC110
                    await trio.sleep(0.02)
                runtime.expect_removal(state.id)
                await runtime.stop_container(state.id, WAIT_SECONDS)
                await wait_until(lambda pid=monitor: not is_conmon(pid))
                async with open_podman(SOCKET, foreign=True) as restarted:
                    (listed,) = await restarted.list_sandboxes()
                for seen in (*listed.containers, await runtime.inspect_container(state.id)):
                    assert (seen.exit_code, seen.oom_killed, seen.monitor_lost) == (7, False, False)
                assert await log_of(runtime, state.id) == b"ready\nbye\n"
                report = await runtime._containers.report(state.id)
                status = report["State"]["Status"]
    assert report["GraphDriver"]["Data"]["UpperDir"] not in Path("/proc/self/mountinfo").read_text()
    assert [*CGROUP_ROOT.glob(f"**/*{state.id}*/pids.current"), *Path("/run/crun").glob(state.id)] == []


async def test_oom_kill_during_termination_is_reported() -> None:
    async with opened() as (runtime, sandbox):
        script = "trap 'exec tail /dev/zero' TERM; echo ready; sleep 600 & wait"
        state = await started(runtime, sandbox, script, limits=ResourceLimits(memory_bytes=16 * MIB))
        with trio.fail_after(WAIT_SECONDS):
            while not await log_of(runtime, state.id):  # noqa: ASYNC110
                await trio.sleep(0.02)
        runtime.expect_removal(state.id)
        await runtime.stop_container(state.id, WAIT_SECONDS)
        state = await runtime.inspect_container(state.id)
        assert (state.exit_code, state.oom_killed) == (137, True)


async def test_children_in_a_shared_pid_namespace_do_not_outlive_a_stop() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, "sleep 4545 & wait", host_pid=True)
        await wait_until(lambda: find_processes("^sleep 4545"))
        runtime.expect_removal(state.id)
        await runtime.stop_container(state.id, 0)
        await wait_until(lambda: not find_processes("^sleep 4545"))


async def test_image_list_is_cached_until_another_program_changes_the_images() -> None:
    async with open_podman(SOCKET) as runtime:
        await runtime.images.directory()
        with trio.fail_after(WAIT_SECONDS):
            while (await runtime.images.list())[0] is not (await runtime.images.list())[0]:  # noqa: ASYNC110
                await trio.sleep(0.2)
        subprocess.run(["podman", "tag", IMAGE, "localhost/alias:1"], check=True)
        assert any("localhost/alias:1" in image.names for image in await runtime.images.list())
        assert await runtime.images.remove("localhost/alias:1")


async def test_exec_reports_its_age_only_while_running() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        start_time = trio.current_time()
        async with runtime.exec(state.id, ExecSpec(command=("cat",), stdin=True)) as session:
            with trio.fail_after(WAIT_SECONDS):
                while (age := await session.running_seconds()) < 0.1:  # noqa: ASYNC110
                    await trio.sleep(0.02)
            assert age <= trio.current_time() - start_time + 0.01
            await session.send_eof()
            assert await session.receive() is None
            assert await session.running_seconds() == 0


async def test_foreign_containers_are_ignored() -> None:
    subprocess.run(["podman", "run", "-d", "--network=none", "--name=foreign", IMAGE, "sleep", "600"], check=True)
    try:
        async with opened() as (runtime, sandbox):
            assert [foreign.id for foreign in await runtime.list_sandboxes()] == [sandbox.id]
        done = subprocess.run(["podman", "ps", "--format={{.Names}}"], capture_output=True, text=True, check=True)
        assert done.stdout.split() == ["foreign"]
    finally:
        subprocess.run(["podman", "rm", "-f", "-t", "0", "foreign"], check=True, capture_output=True)


async def test_image_volumes_are_removed_and_image_health_checks_disabled(
    tmp_path: Path,
) -> None:
    shutil.copy("/bin/busybox", tmp_path)
    recipe = "FROM scratch\nCOPY busybox /bin/sleep\nVOLUME /data\nHEALTHCHECK --interval=1s CMD true\n"
    build = ["podman", "build", "-q", "--format=docker", "--tag=localhost/keeps:1", "-f", "-", str(tmp_path)]
    subprocess.run(build, input=recipe, text=True, check=True)

    def podman_output(*command: str) -> str:
        return subprocess.run(["podman", *command], capture_output=True, text=True, check=True).stdout.strip()

    async with opened() as (runtime, sandbox):
        for attempt in range(3):
            spec = ContainerSpec(name="main", attempt=attempt, image="localhost/keeps:1", command=("/bin/sleep", "600"))
            state = await runtime.start_container(await runtime.create_container(sandbox, spec))
            assert podman_output("inspect", "--format={{json .Config.Healthcheck}}", state.id) == '{"Test":["NONE"]}'
            assert len(podman_output("volume", "ls", "-q").splitlines()) == 1
            if attempt < 2:
                await runtime.remove_container(state.id)
                assert podman_output("volume", "ls", "-q") == ""
    assert podman_output("volume", "ls", "-q") == "", "the last volume was not removed with its sandbox"


async def test_exec_leaks_no_monitor() -> None:
    """A leaked monitor sleeps for five minutes, and delays the container's removal by three seconds."""
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        before = conmons()
        for _ in range(3):
            async with runtime.exec(state.id, ExecSpec(command=("true",))) as session:
                while await session.receive() is not None:
                    pass
                assert await session.exit_code() == 0
        await wait_until(lambda: not conmons() - before)


async def test_removing_a_sandbox_grants_no_grace_period() -> None:
    """Podman's default grace period of ten seconds would begin with SIGTERM."""
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, f"trap 'echo terminated' TERM; echo ready; {FOREVER}")
        log = Path((await runtime._containers.report(state.id))["HostConfig"]["LogConfig"]["Path"])
        await wait_until(lambda: b"ready" in log.read_bytes())
        async with await trio.open_file(log, "rb") as file:  # the removal deletes the log
            await runtime.remove_sandbox(sandbox.id)
            assert b"terminated" not in await file.read()


async def test_leaving_an_exec_early_kills_its_command() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        with trio.CancelScope() as scope:
            async with runtime.exec(state.id, ExecSpec(command=("sleep", "4242"))) as session:
                await wait_until(lambda: find_processes("^sleep 4242"))
                scope.cancel()
                await session.receive()
        await wait_until(lambda: not find_processes("^sleep 4242"))  # a slow cleanup continues in the background


async def test_cancelled_exec_leaves_no_process_or_zombie() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        before, seconds, late_cancellations = conmons(), 0.002, 0
        while late_cancellations < 2:
            with trio.move_on_after(seconds):
                async with runtime.exec(state.id, ExecSpec(command=("yes", "4343"))):
                    late_cancellations += 1
                    await trio.sleep_forever()
            seconds *= 1.3
        with trio.move_on_after(WAIT_SECONDS):
            while conmons() - before:  # noqa: ASYNC110
                await trio.sleep(0.05)
        assert [Path(f"/proc/{pid}/stat").read_text().split()[2] for pid in conmons() - before] == []
        assert find_processes("^yes 4343") == []


async def test_terminal_has_the_requested_size() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, FOREVER)
        output = b""
        with trio.fail_after(WAIT_SECONDS):
            async with runtime.exec(state.id, ExecSpec(command=("sh",), tty=True, stdin=True)) as session:
                await session.resize(123, 45)
                # The size and the input reach the terminal through different channels, in either order.
                await session.send(b"until stty size | grep -q ^45; do sleep 0.1; done; stty size; exit 6\n")
                while (piece := await session.receive()) is not None:
                    output += piece[1]
                assert await session.exit_code() == 6
        assert b"45 123" in output


async def test_host_files_are_mounted(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text("10.0.0.7 here\n")
    mounts = (
        Mount(source=str(tmp_path / "hosts"), target="/etc/hosts"),
        Mount(source=str(tmp_path), target="/data", read_only=True),
    )
    async with opened() as (runtime, sandbox):
        script = "cat /etc/hosts; hostname; touch /data/x 2>&1 || exit 4"
        state = await ended(runtime, (await started(runtime, sandbox, script, mounts=mounts)).id)
        assert state.exit_code == 4
        async with runtime.logs(state.id, LogOptions()) as log:
            text = b"".join([piece async for piece in log])
        assert text.startswith(b"10.0.0.7 here\nweb\n")


async def test_log_flood_stays_within_the_size_limit() -> None:
    async with opened() as (runtime, sandbox):
        state = await started(runtime, sandbox, "yes 0123456789012345678901234567890123456789 | head -c 40000000")
        await ended(runtime, state.id)
        report = await runtime._containers.report(state.id)
        size = Path(report["HostConfig"]["LogConfig"]["Path"]).stat().st_size
        assert 0 < size < 11 * MIB


async def test_podman_normalises_docker_hub_names_as_we_do() -> None:
    async with open_podman(SOCKET) as runtime:
        for name in ("docker.io/short:1", "index.docker.io/short:2", "index.docker.io/team/short:3"):
            await runtime.images.load(pieces(archive(name)))
            image = await runtime.images.find(complete(name))
            assert image is not None and normalize(name) in image.names
            assert await runtime.images.remove(complete(name))


async def test_pull_succeeds_or_reports_a_missing_image() -> None:
    async with open_podman(SOCKET) as runtime:
        image = await runtime.images.pull("registry.lab:5000/web:1")
        assert image.size_bytes > 0 and "registry.lab:5000/web:1" in image.names
        with pytest.raises(ImagePullFailed, match="nothing"):
            await runtime.images.pull("registry.lab:5000/nothing:1")
