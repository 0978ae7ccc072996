"""The container runtime implementation for Podman 4.3 to 5.4, using the libpod socket.

client.py makes the API calls. podman_containers.py determines the state of each container, logs.py reads the log files,
and podman_repair.py cleans up after an interrupted Podman. user_files.py and blocked_starts.py keep a pod's files from
blocking Podman. pinned_sandboxes.py replaces most infra containers. No call refers to a container that is not ours.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec
import trio

from orchestr8.logs import get_logger
from orchestr8.util.user_namespace import mapped_ids
from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.anonymous_volumes import PodmanAnonymousVolumes
from orchestr8.worker.runtime.apparmor import DefaultProfile
from orchestr8.worker.runtime.base import (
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
    RuntimeUnavailable,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.blocked_starts import BlockedStarts
from orchestr8.worker.runtime.builder import PodmanBuilder
from orchestr8.worker.runtime.client import PodmanClient, ping
from orchestr8.worker.runtime.exec_owner import open_exec
from orchestr8.worker.runtime.id_limits import check_ids_exist, fit_sandbox
from orchestr8.worker.runtime.idle import IdleTracker
from orchestr8.worker.runtime.isolation import ResourceLimits, are_limits_applied, memory_used, process_limits
from orchestr8.worker.runtime.log_directories import LogDirectories, ignore_log_directory_errors
from orchestr8.worker.runtime.logs import read_log, rotate_logs
from orchestr8.worker.runtime.pinned_sandboxes import PinnedSandboxes
from orchestr8.worker.runtime.pod_cgroups import PodGroups
from orchestr8.worker.runtime.podman_containers import PodmanContainers
from orchestr8.worker.runtime.podman_images import INFRA_IMAGE, PodmanImages
from orchestr8.worker.runtime.podman_repair import PodmanRepair
from orchestr8.worker.runtime.podman_service import START_SECONDS, ResetWatcher, open_service, wait_for_service
from orchestr8.worker.runtime.podman_stats import PodmanStats
from orchestr8.worker.runtime.processes import kill_exec_monitors
from orchestr8.worker.runtime.sessions import open_attachment
from orchestr8.worker.runtime.user_files import UserFiles, with_mounted_home

_EVENTS_BUFFER = 1024
_REMOVE_TRIES = 3


@contextlib.asynccontextmanager
async def open_podman(
    socket_path: str,
    *,
    foreign: bool = False,
    wait_seconds: float = START_SECONDS,
    idle_seconds: float = 0,
    run_dir: Path | None = None,
) -> AsyncIterator[PodmanRuntime]:
    """Use the service at ``socket_path``, starting one unless it is ``foreign``. Containers outlive the context.

    If it does not respond within ``wait_seconds``, continue anyway; calls fail until it does. The service may
    exit once the node has been idle for ``idle_seconds``, unless that is 0. ``run_dir`` holds the mounts of
    sandboxes, and defaults to the socket's directory.
    """
    client = PodmanClient(socket_path, IdleTracker(idle_seconds))
    service = open_service(
        socket_path, foreign=foreign, wait_seconds=wait_seconds, on_failure=client.idle.record_activity
    )
    async with service as is_up, trio.open_nursery() as nursery:
        runtime = PodmanRuntime(socket_path, client, nursery, run_dir or Path(socket_path).parent)
        nursery.start_soon(runtime.apparmor.ensure_loaded)
        if is_up:
            with trio.move_on_after(wait_seconds):
                await runtime.try_to_prepare()
        yield runtime
        nursery.cancel_scope.cancel()


async def _logging_failure(prepare: Callable[[], Awaitable[None]]) -> None:
    try:
        await prepare()
    except (RuntimeUnavailable, RuntimeFailed) as error:
        get_logger().error("podman is not ready for pods", why=error.message)


class PodmanRuntime:
    """The implementation of ``Runtime`` for one Podman socket."""

    def __init__(self, socket_path: str, client: PodmanClient, nursery: trio.Nursery, run_dir: Path) -> None:
        self._socket_path = socket_path
        self._nursery = nursery
        self._client = client
        self.images = PodmanImages(socket_path, self._client)
        self._containers = PodmanContainers(self._client, nursery, self._publish_event)
        self.anonymous_volumes = PodmanAnonymousVolumes(self._client, self._containers)
        self._pinned = PinnedSandboxes(self._client, run_dir.absolute() / "sandboxes")
        self._repair = PodmanRepair(self._client, self._pinned.remember)
        self._user_files = UserFiles(self._client, self._containers)
        self._blocked_starts = BlockedStarts(nursery)
        self.stats = PodmanStats(self._client, self._containers)
        self._containers_with_commands: set[str] = set()  # containers in which we have run exec
        self._subscribers: set[trio.MemorySendChannel[RuntimeEvent]] = set()
        self._limits, self._ids = process_limits(), mapped_ids()
        self._log_dirs = LogDirectories()
        self._pod_groups = PodGroups(self._client)
        self.builder = PodmanBuilder(socket_path, self._client, self._pod_groups, self._limits)
        self.apparmor = DefaultProfile()
        self._version = ""
        self._resets = ResetWatcher(socket_path)
        self._prepared = self._can_pin = False
        self._preparing = trio.Lock()
        self._mounting = trio.Lock()

    # -- the service ----------------------------------------------------------------------------------

    async def ping(self) -> None:
        if await self._resets.restart_if_reset(self._client.idle.storage):
            self._client.idle.record_activity()
        await self._client.idle.ping(functools.partial(ping, self._socket_path))

    async def keep_service_running(self) -> None:
        """Never skip a ping again, and wait up to START_SECONDS for the service."""
        self._client.idle.idle_seconds = 0
        await wait_for_service(self._socket_path, START_SECONDS)

    async def version(self) -> str:
        """Return Podman's version from the ping response, because the version call takes up to a second."""
        self._version = (await self._client.call("GET", "/_ping")).version
        return self._version

    async def prepare(self) -> None:
        """Read the version, and find out whether sandboxes can be pinned, once."""
        async with self._preparing:
            if not self._prepared:
                await self.version()
                self._can_pin = await self._pinned.are_supported()
                self._prepared = True

    async def try_to_prepare(self) -> None:
        """Prepare at startup. If that fails, each new sandbox retries it."""
        await _logging_failure(self.prepare)
        self._nursery.start_soon(_logging_failure, self.images.build_infra_image)  # most pods do not need it

    # -- sandboxes ------------------------------------------------------------------------------------

    async def list_sandboxes(self) -> list[Sandbox]:
        """List all containers and filter by label here. If Podman misread a filter, the list would be empty."""
        with self._blocked_starts.watching():
            await self._repair.remove_suspected()
            known_before = set(self._containers.pods)
            listed = (await self._client.call("GET", "/containers/json", {"all": "true"})).json()
        ours = [item for item in listed if translate.is_ours(item)]
        states: dict[str, RuntimeContainer] = {}
        for item in ours:
            self._containers.pods[item["Id"]] = item["Labels"][LABEL_POD_UID]
            try:
                states[item["Id"]] = self._containers.unchanged(item) or await self.inspect_container(item["Id"])
            except ContainerNotFound:
                await self._repair.remove_unreadable(item)
        for gone in known_before - {item["Id"] for item in ours}:
            self._forget(gone)  # removed externally
        pinned = await self._pinned.list_all({item["Pod"] for item in ours if translate.is_pinned(item["Labels"])})
        if known_before != set(self._containers.pods) or not known_before:
            await self._remove_stray_logs()
        return translate.group_sandboxes(ours, states, pinned)

    async def create_sandbox(self, spec: SandboxSpec) -> Sandbox:
        await self.prepare()
        if self._can_pin and translate.can_pin(spec):
            with self._repair.creating(spec.pod_uid):
                return await self._pinned.create(spec)
        await self.images.build_infra_image()  # usually no container uses it, so `podman image prune` removes it
        body = translate.sandbox_body(fit_sandbox(spec, self._ids), INFRA_IMAGE, self._version)
        with self._repair.creating(spec.pod_uid):
            created = await self._client.call("POST", "/pods/create", body=body)
        return await self._start_infra(str(created.json()["Id"]), body["labels"])

    async def start_sandbox(self, sandbox_id: str) -> Sandbox:
        """Create only the namespaces. The agent starts the pod's containers."""
        pod = (await self._client.call("GET", f"/pods/{sandbox_id}/json")).json()
        labels, infra_id = pod.get("Labels") or {}, pod.get("InfraContainerID")
        if translate.is_pinned(labels):
            started = await self._pinned.start(translate.listed_sandbox(pod["Id"], pod))
        elif infra_id:
            started = await self._start_infra(sandbox_id, labels)
        else:
            with self._repair.suspected_on_failure():
                raise RuntimeFailed(f"podman has lost the infra container of sandbox {sandbox_id[:12]}")
        members = [item["Id"] for item in pod.get("Containers") or () if item["Id"] != infra_id]
        states = [await self.inspect_container(container_id) for container_id in members]
        named = [state for state in states if state.name]  # unnamed containers back image volumes
        return translate.with_containers(started, named)

    async def _start_infra(self, sandbox_id: str, labels: dict[str, str]) -> Sandbox:
        pod_uid = labels[LABEL_POD_UID]
        state = await self._start(translate.infra_name(pod_uid))
        self._containers.pods[state.id] = pod_uid
        if state.created_at is None or not state.pid:
            raise RuntimeFailed(f"the infra container of sandbox {sandbox_id[:12]} exited immediately")
        return Sandbox(
            id=sandbox_id, pod_uid=pod_uid, labels=labels, netns=translate.netns_of(state), created_at=state.created_at
        )

    async def mount_image(self, sandbox: Sandbox, volume: str, image: str) -> str:
        path = f"/containers/{translate.image_volume_name(sandbox.pod_uid, volume)}/mount"
        async with self._mounting:  # containers that share the volume are created concurrently
            try:
                mounted = await self._client.call("POST", path)
            except ContainerNotFound:
                body = translate.image_volume_body(sandbox, volume, image)
                try:
                    with self._repair.creating(sandbox.pod_uid):
                        await self._client.call("POST", "/containers/create", body=body)
                    mounted = await self._client.call("POST", path)
                except ContainerNotFound as error:
                    raise RuntimeFailed(error.message) from error
        return mounted.content.decode().strip()  # plain text, unlike other responses

    async def remove_sandbox(self, sandbox_id: str) -> None:
        """Remove the sandbox.

        ``timeout=0`` keeps Podman from waiting ten seconds for every process that ignores SIGTERM.
        """
        with contextlib.suppress(ContainerNotFound):
            pod = (await self._client.call("GET", f"/pods/{sandbox_id}/json", for_removal=True)).json()
            members = [container["Id"] for container in pod.get("Containers") or ()]
            for container_id in members:
                await self._kill_exec_sessions(container_id)
            await self._containers.kill_for_removal(members)
            await self._delete(f"/pods/{sandbox_id}", {"force": "true", "timeout": "0"})
            for container_id in members:
                self._forget(container_id)
            await trio.to_thread.run_sync(self._log_dirs.remove_pods, [pod["Labels"][LABEL_POD_UID]])
            await self._pod_groups.remove(pod["Labels"][LABEL_POD_UID])
        await self._pinned.forget(sandbox_id)

    # -- containers -----------------------------------------------------------------------------------

    async def create_container(self, sandbox: Sandbox, spec: ContainerSpec) -> str:
        check_ids_exist(spec.security, self._ids)
        log: Path | None = None
        with ignore_log_directory_errors():
            log = await trio.to_thread.run_sync(self._log_dirs.prepare, sandbox, spec)
        is_pinned = translate.is_pinned(sandbox.labels)
        if translate.lacks_writable_shm(spec) and (spec.host_ipc or not is_pinned):
            infra = translate.infra_name(sandbox.pod_uid)
            shm = translate.HOST_SHM if spec.host_ipc else translate.shm_mount(await self._containers.report(infra))
            spec = msgspec.structs.replace(spec, mounts=(*spec.mounts, shm))
        if translate.mounts_user_files(spec):
            spec = await trio.to_thread.run_sync(with_mounted_home, spec, abandon_on_cancel=True)
        body = translate.container_body(sandbox, spec, self._limits, str(log or ""))
        if is_pinned:
            sysctls = await self._pinned.container_sysctls(sandbox)
            body = translate.in_pinned_sandbox(body, sandbox, self._pinned.directory(sandbox.pod_uid), sysctls)
        parent = await self._pod_groups.parent(sandbox.pod_uid if spec.in_pod_group else None)
        body |= translate.in_group(parent, of_one_pod=spec.in_pod_group)
        if not (spec.security.apparmor or spec.security.privileged):
            body["apparmor_profile"] = await self.apparmor.ensure_loaded()
        try:
            with self._repair.creating(sandbox.pod_uid):
                created = await self._client.call("POST", "/containers/create", body=body)
        except ContainerNotFound as error:
            raise RuntimeFailed(error.message) from error
        container_id = str(created.json()["Id"])
        self._containers.pods[container_id] = sandbox.pod_uid
        if log is not None:
            with ignore_log_directory_errors(), trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(self._log_dirs.link, sandbox, log, container_id)
        return container_id

    async def start_container(self, container_id: str) -> RuntimeContainer:
        await self._user_files.prepare_start(container_id)
        with self._blocked_starts.watching(container_id):
            return await self._start(container_id)

    async def _start(self, container_id: str) -> RuntimeContainer:
        self._containers.states.pop(container_id, None)
        await self._client.call("POST", f"/containers/{container_id}/start")
        state = await self.inspect_container(container_id)
        if state.phase is ContainerPhase.EXITED:  # it exited before it could be watched
            self._publish_event(container_id, "exited")
        return state

    async def update_container(self, container_id: str, limits: ResourceLimits) -> None:
        state = await self.inspect_container(container_id)
        if state.phase is not ContainerPhase.RUNNING or await trio.to_thread.run_sync(
            are_limits_applied, state.pid, limits
        ):
            return
        used = await trio.to_thread.run_sync(memory_used, state.pid)
        if limits.memory_bytes and used > limits.memory_bytes:
            raise RuntimeFailed(f"the container is using {used} bytes of memory, more than the new limit")
        body = translate.update_body(limits, cgroup_v2=self._limits.cgroup_v2)
        await self._client.call("POST", f"/containers/{container_id}/update", body=body)

    async def limit_pod(self, pod_uid: str, limits: ResourceLimits) -> None:
        await self._pod_groups.limit(pod_uid, limits)

    async def limit_all_pods(self, limits: ResourceLimits) -> None:
        await self._pod_groups.limit(None, limits)

    def expect_removal(self, container_id: str) -> None:
        if container_id in self._containers.pods:
            self._containers.watcher.to_be_removed.add(container_id)

    async def stop_container(self, container_id: str, grace_seconds: float) -> None:
        await self._containers.stop(container_id, grace_seconds)

    async def remove_container(self, container_id: str) -> None:
        with contextlib.suppress(ContainerNotFound):
            await self._kill_exec_sessions(container_id)
            query = {"force": "true", "timeout": "0", "volumes": "true"}  # the anonymous volumes of its image
            await self._delete(f"/containers/{container_id}", query)
        self._forget(container_id)
        await trio.to_thread.run_sync(self._log_dirs.remove_container, container_id)

    async def inspect_container(self, container_id: str) -> RuntimeContainer:
        return await self._containers.inspect(container_id)

    # -- streams --------------------------------------------------------------------------------------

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
        """Read the log file. A known path needs no call to Podman, so logs stay available while it is busy."""
        path = self._containers.logs.get(container_id, "")
        if not path or not await trio.Path(path).exists():
            report = await self._containers.report(container_id)
            path = str(report["HostConfig"]["LogConfig"].get("Path") or "")
        if not path:
            raise RuntimeFailed(f"container {container_id[:12]} has no log file")
        async with contextlib.aclosing(
            read_log(path, options, functools.partial(self._containers.wait_exited, container_id))
        ) as chunks:
            yield chunks

    async def rotate_logs(self, files: int) -> int:
        running = [
            key
            for key, state in self._containers.states.items()
            if state.phase is ContainerPhase.RUNNING and state.name
        ]
        return await rotate_logs(filter(None, map(self._containers.logs.get, running)), files)

    @contextlib.asynccontextmanager
    async def exec(self, container_id: str, spec: ExecSpec) -> AsyncIterator[ExecSession]:
        await self._user_files.prepare_exec(container_id)
        if container_id in self._containers.pods:
            self._containers_with_commands.add(container_id)
        with self._client.idle.active():
            async with open_exec(self._socket_path, container_id, spec, self._nursery) as session:
                yield session

    @contextlib.asynccontextmanager
    async def attach(self, container_id: str, spec: AttachSpec) -> AsyncIterator[Attachment]:
        report = await self._containers.report(container_id)
        if (await self._containers.settle(report)).phase is not ContainerPhase.RUNNING:
            raise RuntimeFailed(f"container {container_id[:12]} is not running")
        wait_for_exit = functools.partial(self._containers.wait_exited, container_id)
        async with open_attachment(self._socket_path, report, spec, wait_for_exit) as session:
            yield session

    # -- helpers --------------------------------------------------------------------------------------

    async def _delete(self, path: str, query: dict[str, str]) -> None:
        """Delete a container or pod, retrying if Podman 5 fails because of a lost monitor.

        That failure marks the container as exited, so the next attempt removes it. A sandbox can fail twice: first for
        its containers, then for the infra container.
        """
        with self._repair.suspected_on_failure():
            for _ in range(_REMOVE_TRIES - 1):
                try:
                    await self._client.call("DELETE", path, query)
                    return
                except RuntimeFailed as error:
                    if "conmon exited prematurely" not in error.message:
                        raise
            await self._client.call("DELETE", path, query)

    async def _remove_stray_logs(self) -> None:
        """Remove the logs of pods whose sandboxes were removed externally. Call this after listing the sandboxes."""
        with_logs = await trio.to_thread.run_sync(self._log_dirs.pod_uids)
        if strays := with_logs - set(self._containers.pods.values()) - self._pinned.pod_uids():
            await trio.to_thread.run_sync(self._log_dirs.remove_pods, strays)

    async def _kill_exec_sessions(self, container_id: str) -> None:
        if container_id in self._containers_with_commands:
            await trio.to_thread.run_sync(kill_exec_monitors, container_id)

    def _publish_event(self, container_id: str, what: str) -> None:
        self._client.idle.record_activity()
        event = RuntimeEvent(pod_uid=self._containers.pods.get(container_id, ""), container_id=container_id, what=what)
        for subscriber in self._subscribers:
            with contextlib.suppress(trio.WouldBlock, trio.BrokenResourceError):
                subscriber.send_nowait(event)

    def _forget(self, container_id: str) -> None:
        self._containers.forget(container_id)
        self.stats.forget(container_id)
        self._user_files.forget(container_id)
        self._containers_with_commands.discard(container_id)
