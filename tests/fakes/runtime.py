"""An in-memory container runtime with the same contract as the Podman runtime, on trio's clock.

Like real containers, the runtime outlives the agent, so it is opened once per host. processes.py runs its processes.
Latencies come from a seeded random source, and ``fail`` can make any method fail. ``lose_power`` simulates a power
failure: all processes stop at once, and only the state on disk remains.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from random import Random

import msgspec
import trio

from orchestr8 import limits
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.worker.runtime.base import (
    EXIT_CODE_UNKNOWN,
    LABEL_CONTAINER_ATTEMPT,
    LABEL_CONTAINER_NAME,
    LABEL_POD_NAME,
    LABEL_POD_NAMESPACE,
    LABEL_POD_UID,
    Attachment,
    AttachSpec,
    ContainerNotFound,
    ContainerPhase,
    ContainerSpec,
    ExecSession,
    ExecSpec,
    LogOptions,
    RuntimeContainer,
    RuntimeEvent,
    RuntimeFailed,
    RuntimeTooSlow,
    RuntimeUnavailable,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.isolation import ResourceLimits
from orchestr8.worker.runtime.logs import Formatter
from tests.fakes.anonymous_volumes import FakeAnonymousVolumes
from tests.fakes.images import FakeImages
from tests.fakes.processes import EXIT_CODE_SIGKILL, Process
from tests.fakes.sessions import FakeAttachment, FakeExec
from tests.fakes.stats import FakeStats

VERB_SECONDS = {
    "create_sandbox": 0.06,
    "start_sandbox": 0.05,
    "remove_sandbox": 0.15,
    "create_container": 0.015,
    "start_container": 0.06,
    "remove_container": 0.05,
    "pull_image": 0.3,
}
_EVENTS_BUFFER = 1024

Fail = Callable[[str], Exception | None]
ReplaceProcess = Callable[[Sandbox, ContainerSpec, Process], Process]


class _Container:
    def __init__(self, sandbox_id: str, spec: ContainerSpec, state: RuntimeContainer) -> None:
        self.sandbox_id = sandbox_id
        self.spec = spec
        self.state = state
        self.log = bytearray()
        self.process: Process | None = None
        self.ended = trio.Event()
        self.watchers: set[FakeAttachment] = set()


class FakeRuntime:
    """A fake ``Runtime``.

    If ``available`` is False, every call fails. If ``hangs`` is set, every call times out. ``delay_seconds(verb)`` adds
    latency to a call. ``images.here`` holds the images on the host, and ``images.registry`` those that can be pulled
    (None for all). ``append_to_mount`` receives what a container's process appends to a file in a mount.
    ``replace_process`` can substitute a model for any process that starts in a container, including those of ``exec``.
    """

    def __init__(self, nursery: trio.Nursery, clock: Clock, random: Random) -> None:
        self.available = True
        self.hangs = False
        self.delay_seconds: Callable[[str], float] = lambda verb: 0.0
        self.fail: Fail = lambda verb: None
        self.append_to_mount: Callable[[str, bytes], None] = lambda source, data: None
        self.replace_process: ReplaceProcess = lambda sandbox, spec, process: process
        self.all_pods_limits = ResourceLimits()
        self._nursery = nursery
        self._clock = clock
        self._random = random
        self._names = NameGenerator(random)
        self.images = FakeImages(self._verb, self._names, self._images_in_use)
        self.anonymous_volumes = FakeAnonymousVolumes(self._anonymous_paths, self._is_running)
        self.stats = FakeStats(self._verb, self._running)
        self._sandboxes: dict[str, Sandbox] = {}
        self._containers: dict[str, _Container] = {}
        self._mounted: dict[tuple[str, str], str] = {}  # (sandbox, volume) -> image
        self._subscribers: set[trio.MemorySendChannel[RuntimeEvent]] = set()
        self._next_pid = 100

    # -- fault injection ----------------------------------------------------------------------------------------

    def kill(self, container_id: str, *, oom: bool = False) -> None:
        """Send SIGKILL from outside."""
        container = self._containers[container_id]
        if container.process is not None:
            container.state = msgspec.structs.replace(container.state, oom_killed=oom)
            container.process.kill()

    def lose_keeper(self, container_id: str) -> None:
        container = self._containers[container_id]
        container.state = msgspec.structs.replace(container.state, monitor_lost=True)

    def record(self, event: RuntimeEvent) -> None:
        for subscriber in self._subscribers:
            with contextlib.suppress(trio.WouldBlock, trio.BrokenResourceError):
                subscriber.send_nowait(event)

    def lose_power(self) -> None:
        """Kill every process without recording its exit code."""
        for sandbox in self._sandboxes.values():
            self._sandboxes[sandbox.id] = msgspec.structs.replace(sandbox, netns="")
        for container in self._containers.values():
            if container.state.phase is ContainerPhase.RUNNING and container.process is not None:
                process, container.process = container.process, None
                container.state = msgspec.structs.replace(
                    container.state, phase=ContainerPhase.EXITED, exit_code=EXIT_CODE_UNKNOWN, pid=0
                )
                process.kill()

    # -- Runtime interface --------------------------------------------------------------------------------------

    async def ping(self) -> None:
        await self._verb("ping")

    async def version(self) -> str:
        await self._verb("version")
        return "fake"

    async def list_sandboxes(self) -> list[Sandbox]:
        await self._verb("list_sandboxes")
        return [self._with_containers(sandbox) for sandbox in self._sandboxes.values()]

    async def create_sandbox(self, spec: SandboxSpec) -> Sandbox:
        await self._verb("create_sandbox")
        if any(sandbox.pod_uid == spec.pod_uid for sandbox in self._sandboxes.values()):
            raise RuntimeFailed(f"a sandbox for pod {spec.pod_uid} exists already")
        own = {LABEL_POD_UID: spec.pod_uid, LABEL_POD_NAMESPACE: spec.namespace, LABEL_POD_NAME: spec.name}
        sandbox = Sandbox(
            id=self._names.uid(),
            pod_uid=spec.pod_uid,
            labels={**spec.labels, **own},
            netns=f"/proc/{self._pid()}/ns/net",
            created_at=self._clock.now(),
        )
        self._sandboxes[sandbox.id] = sandbox
        return sandbox

    async def start_sandbox(self, sandbox_id: str) -> Sandbox:
        await self._verb("start_sandbox")
        if sandbox_id not in self._sandboxes:
            raise ContainerNotFound(f"no sandbox {sandbox_id}")
        started = msgspec.structs.replace(self._sandboxes[sandbox_id], netns=f"/proc/{self._pid()}/ns/net")
        self._sandboxes[sandbox_id] = started
        return self._with_containers(started)

    async def remove_sandbox(self, sandbox_id: str) -> None:
        await self._verb("remove_sandbox")
        for container_id in [known.state.id for known in self._containers.values() if known.sandbox_id == sandbox_id]:
            self._drop(container_id)
        self._sandboxes.pop(sandbox_id, None)
        self._mounted = {key: image for key, image in self._mounted.items() if key[0] != sandbox_id}

    async def mount_image(self, sandbox: Sandbox, volume: str, image: str) -> str:
        await self._verb("mount_image")
        if (sandbox.id, volume) not in self._mounted:
            if sandbox.id not in self._sandboxes or image not in {
                *self.images.here,
                *(each.id for each in self.images.here.values()),
            }:
                raise RuntimeFailed(f"{image}: image not known")
            self._mounted[(sandbox.id, volume)] = image
        return f"/fake/images/{sandbox.id}/{volume}"

    async def create_container(self, sandbox: Sandbox, spec: ContainerSpec) -> str:
        await self._verb("create_container")
        if sandbox.id not in self._sandboxes:
            raise RuntimeFailed(f"no sandbox {sandbox.id}")
        if spec.image not in self.images.here:
            raise RuntimeFailed(f"{spec.image}: image not known")
        for known in self._containers.values():
            if (known.sandbox_id, known.spec.name, known.spec.attempt) == (sandbox.id, spec.name, spec.attempt):
                raise RuntimeFailed(f"container {spec.name} attempt {spec.attempt} exists already")
        own = {
            LABEL_POD_UID: sandbox.pod_uid,
            LABEL_CONTAINER_NAME: spec.name,
            LABEL_CONTAINER_ATTEMPT: str(spec.attempt),
        }
        state = RuntimeContainer(
            id=self._names.uid(),
            name=spec.name,
            attempt=spec.attempt,
            phase=ContainerPhase.CREATED,
            image=spec.image,
            image_id=self.images.here[spec.image].id,
            created_at=self._clock.now(),
            labels={**spec.labels, **own},
            process_namespace=spec.process_namespace,
        )
        self._containers[state.id] = _Container(sandbox.id, spec, state)
        return state.id

    async def start_container(self, container_id: str) -> RuntimeContainer:
        container = await self._at(container_id, "start_container")
        if container.state.phase is ContainerPhase.RUNNING:
            return container.state
        argv = (*container.spec.command, *container.spec.args) or self.images.default_command(container.state.image_id)
        if argv and "nope" in argv[0]:
            raise RuntimeFailed(f"executable file `{argv[0]}` not found in $PATH: No such file or directory")
        process = Process(argv, container.spec.env, self._writer(container), self._appender(container))
        process = self.replace_process(self._sandboxes[container.sandbox_id], container.spec, process)
        container.process, container.ended = process, trio.Event()
        container.state = msgspec.structs.replace(
            container.state, phase=ContainerPhase.RUNNING, started_at=self._clock.now(), pid=self._pid()
        )
        self._nursery.start_soon(self._live, container, process)
        return container.state

    async def update_container(self, container_id: str, limits: ResourceLimits) -> None:
        container = await self._at(container_id, "update_container")
        if limits.memory_bytes and self.stats.memory.get(container.state.name, 0) > limits.memory_bytes:
            raise RuntimeFailed("the container uses more memory than the new limit")
        container.spec = msgspec.structs.replace(container.spec, limits=limits)

    async def limit_pod(self, pod_uid: str, limits: ResourceLimits) -> None:
        await self._verb("limit_pod")

    async def limit_all_pods(self, limits: ResourceLimits) -> None:
        await self._verb("limit_all_pods")
        self.all_pods_limits = limits

    def limits(self, container_id: str) -> ResourceLimits:
        """Return the container's current limits."""
        return self._containers[container_id].spec.limits

    def expect_removal(self, container_id: str) -> None:
        """Do nothing: a fake container needs no cleanup."""

    async def stop_container(self, container_id: str, grace_seconds: float) -> None:
        await self._verb("stop_container")
        container = self._containers.get(container_id)
        if container is None or container.process is None:
            return
        if grace_seconds > 0:
            container.process.terminate()
            with trio.move_on_after(grace_seconds):
                await container.ended.wait()
        if container.process is not None:
            container.process.kill()
            await container.ended.wait()

    async def remove_container(self, container_id: str) -> None:
        await self._verb("remove_container")
        if any(known.spec.process_namespace == container_id for known in self._containers.values()):
            raise RuntimeFailed(f"container {container_id} has dependent containers")
        if container_id in self._containers:
            self._drop(container_id)

    async def inspect_container(self, container_id: str) -> RuntimeContainer:
        return (await self._at(container_id, "inspect_container")).state

    @contextlib.asynccontextmanager
    async def events(self) -> AsyncIterator[AsyncIterator[RuntimeEvent]]:
        sender, receiver = trio.open_memory_channel[RuntimeEvent](_EVENTS_BUFFER)
        self._subscribers.add(sender)
        try:
            async with receiver:
                yield receiver
        finally:
            self._subscribers.discard(sender)

    @contextlib.asynccontextmanager
    async def logs(self, container_id: str, options: LogOptions) -> AsyncIterator[AsyncIterator[bytes]]:
        container = await self._at(container_id, "logs")
        async with contextlib.aclosing(_read(container, options)) as pieces:
            yield pieces

    async def rotate_logs(self, files: int) -> int:
        await self._verb("rotate_logs")
        return 0

    @contextlib.asynccontextmanager
    async def exec(self, container_id: str, spec: ExecSpec) -> AsyncIterator[ExecSession]:
        container = await self._at(container_id, "exec")
        if container.process is None:
            raise RuntimeFailed(f"container {container_id} is not running")
        async with trio.open_nursery() as nursery:
            session, sandbox = FakeExec(spec, container.spec), self._sandboxes[container.sandbox_id]
            session.process = self.replace_process(sandbox, container.spec, session.process)
            nursery.start_soon(session.live)
            yield session
            nursery.cancel_scope.cancel()

    @contextlib.asynccontextmanager
    async def attach(self, container_id: str, spec: AttachSpec) -> AsyncIterator[Attachment]:
        container = await self._at(container_id, "attach")
        if container.process is None:
            raise RuntimeFailed(f"container {container_id} is not running")
        session = FakeAttachment(spec, container.spec, container.process)
        container.watchers.add(session)
        try:
            yield session
        finally:
            container.watchers.discard(session)
            session.leave()

    # -- internals ----------------------------------------------------------------------------------------------

    async def _verb(self, verb: str) -> None:
        seconds = VERB_SECONDS.get(verb, 0.002) * self._random.uniform(0.7, 1.5)
        await trio.sleep(seconds + self.delay_seconds(verb))
        if self.hangs:
            await trio.sleep(limits.PODMAN_CALL_SECONDS)
            raise RuntimeTooSlow(f"no answer in {limits.PODMAN_CALL_SECONDS} s")
        if not self.available:
            raise RuntimeUnavailable("the fake runtime is switched off")
        error = self.fail(verb)
        if error is not None:
            raise error

    async def _at(self, container_id: str, verb: str) -> _Container:
        await self._verb(verb)
        if container_id not in self._containers:
            raise ContainerNotFound(f"no container {container_id}")
        return self._containers[container_id]

    async def _live(self, container: _Container, process: Process) -> None:
        code = await process.run()
        container.ended.set()
        for session in container.watchers:
            session.end()
        if container.process is not process:
            return  # the host lost power while the process ran
        container.process = None
        container.state = msgspec.structs.replace(
            container.state,
            phase=ContainerPhase.EXITED,
            exit_code=EXIT_CODE_UNKNOWN if container.state.monitor_lost else code,
            oom_killed=container.state.oom_killed and code == EXIT_CODE_SIGKILL,
            finished_at=self._clock.now(),
            pid=0,
        )
        uid = self._sandboxes[container.sandbox_id].pod_uid if container.sandbox_id in self._sandboxes else ""
        self.record(RuntimeEvent(pod_uid=uid, container_id=container.state.id, what="exited"))

    def _writer(self, container: _Container) -> Callable[[str, bytes], None]:
        def write(channel: str, data: bytes) -> None:
            for session in container.watchers:
                session.show(channel, data)
            for line in data.splitlines():
                stamp = self._clock.now().isoformat(timespec="microseconds")
                container.log += f"{stamp} {channel} F ".encode() + line + b"\n"

        return write

    def _appender(self, container: _Container) -> Callable[[str, bytes], None]:
        def append(path: str, data: bytes) -> None:
            if container.state.id in self._containers and self.anonymous_volumes.append(container.state.id, path, data):
                return
            for mount in container.spec.mounts:
                if path.startswith(f"{mount.target}/"):
                    self.append_to_mount(mount.source, data)

        return append

    def _anonymous_paths(self, container_id: str) -> list[str]:
        if (container := self._containers.get(container_id)) is None:
            raise ContainerNotFound(f"no container {container_id}")
        image, mounted = self.images.here.get(container.spec.image), {each.target for each in container.spec.mounts}
        return [path for each in (image.volumes if image else ()) if (path := each.rstrip("/")) not in mounted]

    def _is_running(self, container_id: str) -> bool:
        return container_id in self._containers and self._containers[container_id].process is not None

    def _drop(self, container_id: str) -> None:
        container = self._containers.pop(container_id)
        if container.process is not None:
            process, container.process = container.process, None
            process.kill()

    def _with_containers(self, sandbox: Sandbox) -> Sandbox:
        members = [known.state for known in self._containers.values() if known.sandbox_id == sandbox.id]
        ordered = tuple(sorted(members, key=lambda state: (state.name, state.attempt)))
        return msgspec.structs.replace(sandbox, containers=ordered)

    def _running(self) -> list[tuple[str, RuntimeContainer, float]]:
        now = self._clock.now()
        return [
            (self._sandboxes[known.sandbox_id].pod_uid, known.state, (now - known.state.started_at).total_seconds())
            for known in self._containers.values()
            if known.process is not None and known.state.started_at is not None
        ]

    def _images_in_use(self) -> set[str]:
        return {container.spec.image for container in self._containers.values()} | set(self._mounted.values())

    def _pid(self) -> int:
        self._next_pid += 1
        return self._next_pid


async def _read(container: _Container, options: LogOptions) -> AsyncGenerator[bytes, None]:
    formatter, offset, marks_end = Formatter(options), 0, options.marks_end
    if options.tail_lines is not None:
        lines = bytes(container.log).splitlines(keepends=True)
        offset = sum(len(line) for line in lines[: max(0, len(lines) - options.tail_lines)])
    while True:
        ended = container.process is None or not options.follow
        data, offset = bytes(container.log[offset:]), len(container.log)
        if data and (piece := formatter.feed(data)):
            yield piece
        if ended or formatter.full:
            return
        if marks_end:
            marks_end = False
            yield b""
        with trio.move_on_after(0.1):
            await container.ended.wait()
