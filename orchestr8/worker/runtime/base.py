"""Define a container runtime as the agent sees it. podman.py implements it.

A *sandbox* is what the containers of one pod share: their network, ipc and uts namespaces. Every sandbox and container
carries labels, and these labels alone say what is ours: after a restart ``list_sandboxes`` returns everything. Every
method succeeds, raises an error that is named here, or is cancelled by the caller's deadline. For an unknown id it
raises ContainerNotFound unless its docstring says otherwise.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager
from enum import Enum
from typing import Protocol

import msgspec

from orchestr8.errors import Orchestr8Error
from orchestr8.worker.runtime.image_store import ImageStore
from orchestr8.worker.runtime.isolation import ContainerSecurity, ResourceLimits


class ContainerStats(msgspec.Struct, frozen=True, kw_only=True):
    """Hold the CPU time of a container since its start, its working set of memory, and its processes and threads."""

    id: str
    pod_uid: str
    name: str
    cpu_nanoseconds: int
    memory_bytes: int
    processes: int


class ContainerStorage(msgspec.Struct, frozen=True, kw_only=True):
    """Hold the bytes that a container has written into its own file system, and those of all its log files."""

    writable_bytes: int = 0
    log_bytes: int = 0


class StatsReader(Protocol):
    async def containers(self) -> list[ContainerStats]:
        """Return what every running container of ours uses."""
        ...

    async def storage(self, container_id: str) -> ContainerStorage:
        """Return what the container uses on the disk, or nothing for an unknown id.

        This walks its files: do not call it more often than about once a minute.
        """
        ...


LABEL_POD_UID = "io.orchestr8.pod.uid"  # containers without this label are somebody else's and are never touched
LABEL_POD_NAMESPACE = "io.orchestr8.pod.namespace"
LABEL_POD_NAME = "io.orchestr8.pod.name"
LABEL_POD_IP = "io.orchestr8.pod.ip"
LABEL_CONTAINER_NAME = "io.orchestr8.container.name"
LABEL_CONTAINER_ATTEMPT = "io.orchestr8.container.attempt"
LABEL_IMAGE = "io.orchestr8.container.image"  # as the pod names it
LABEL_IMAGE_ID = "io.orchestr8.container.image-id"  # name@digest of the image that it was made of

EXIT_CODE_UNKNOWN = -1  # the exit code was lost, because the monitor died or the host went down


class RuntimeUnavailable(Orchestr8Error):
    """The runtime does not answer, so the outcome is unknown. Try again later."""

    code = "RuntimeUnavailable"


class RuntimeTooSlow(RuntimeUnavailable):
    """A call ran into its deadline. The runtime may only be busy, and may still complete the call."""


class RuntimeFailed(Orchestr8Error):
    """The runtime refused or failed the call. ``message`` is fit for a pod's status."""

    code = "RuntimeFailed"


class ContainerNotFound(Orchestr8Error):
    code = "ContainerNotFound"


class ContainerPhase(Enum):
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"


class Mount(msgspec.Struct, frozen=True, kw_only=True):
    """Mount a path of the host, with everything that is mounted below it. ``propagation`` is named as in mount(8).

    If ``idmapped``, a sandbox with users of its own sees files' owners as they are on the host, not as unknown users.
    With ``relabel``, the files get the SELinux label that containers may use, on hosts that have SELinux.
    """

    source: str
    target: str
    read_only: bool = False
    propagation: str = "rprivate"
    idmapped: bool = False
    relabel: bool = False


class SandboxSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a sandbox to create.

    ``labels`` are added to those for the pod's uid, namespace and name. With ``host_network`` it has the host's own
    network. With ``share_processes`` its containers see each other's processes, below one first process that reaps
    them. ``sysctls`` are kernel parameters of its namespaces. Its users 0 to 65535 are the host's users from
    ``first_user_id`` on, or the same as the host's if that is 0.
    """

    pod_uid: str
    namespace: str
    name: str
    hostname: str
    labels: Mapping[str, str] = {}
    host_network: bool = False
    share_processes: bool = False
    sysctls: Mapping[str, str] = {}
    first_user_id: int = 0


class Sandbox(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a sandbox. ``network_pid`` is a process in its network namespace, or 0 when it is not running.

    ``containers`` are ordered by name, then by attempt.
    """

    id: str
    pod_uid: str
    labels: Mapping[str, str]
    network_pid: int
    created_at: dt.datetime
    containers: tuple[RuntimeContainer, ...] = ()


class ContainerSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a container to create.

    ``command`` replaces the image's entry point *and* its arguments; ``args`` alone replaces only the arguments. When a
    log file reaches ``log_file_bytes``, the log continues in a new file. ``devices`` are files below /dev, or names of
    CDI devices (``vendor.com/class=name``). ``stop_signal`` is a name such as SIGUSR1; if it is empty, the image's
    signal or SIGTERM is used. ``process_namespace`` is the id of a running container whose processes this one sees and
    signals; if it is empty, the container has a process namespace of its own. ``in_pod_group``: see ``limit_pod``.
    ``image_variables`` are the names of the environment variables that the image sets.
    """

    name: str
    attempt: int
    image: str
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: Mapping[str, str] = {}
    image_variables: frozenset[str] = frozenset()
    working_dir: str = ""
    mounts: tuple[Mount, ...] = ()
    limits: ResourceLimits = ResourceLimits()
    in_pod_group: bool = False
    pids_limit: int = -1  # none
    log_file_bytes: int = 10 * 1024 * 1024
    oom_score_adj: int = 0
    tty: bool = False
    stdin: bool = False
    security: ContainerSecurity = ContainerSecurity()
    host_pid: bool = False
    host_ipc: bool = False
    stop_signal: str = ""
    devices: tuple[str, ...] = ()
    process_namespace: str = ""
    labels: Mapping[str, str] = {}


class RuntimeContainer(msgspec.Struct, frozen=True, kw_only=True):
    """Describe what the runtime knows about one container.

    ``exit_code`` is EXIT_CODE_UNKNOWN when nobody saw the container end, because its monitor died (``monitor_lost``) or
    the host went down. ``oom_killed`` means that the main process itself ran out of memory.
    """

    id: str
    name: str
    attempt: int
    phase: ContainerPhase
    image: str
    image_id: str = ""
    created_at: dt.datetime | None = None
    started_at: dt.datetime | None = None
    finished_at: dt.datetime | None = None
    exit_code: int | None = None
    oom_killed: bool = False
    monitor_lost: bool = False
    pid: int = 0
    labels: Mapping[str, str] = {}


class RuntimeEvent(msgspec.Struct, frozen=True, kw_only=True):
    """Report that something happened to a container of ours. This is a reason to look, never a fact to rely on."""

    pod_uid: str
    container_id: str
    what: str


class LogOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Say what to read of a log. ``tail_bytes`` counts the bytes of its files. With ``marks_end``, a follower gets one
    empty piece when it has read all that was there."""

    follow: bool = False
    tail_lines: int | None = None
    since: dt.datetime | None = None
    timestamps: bool = False
    limit_bytes: int | None = None
    tail_bytes: int | None = None
    marks_end: bool = False
    poll_seconds: float = 0.1


class ExecSpec(msgspec.Struct, frozen=True, kw_only=True):
    command: tuple[str, ...]
    tty: bool = False
    stdin: bool = False


class AttachSpec(msgspec.Struct, frozen=True, kw_only=True):
    """Say how to attach to a container. ``tty`` tells whether it has a terminal.

    With ``stdin_once``, its standard input ends with the first client that attaches to it.
    """

    tty: bool = False
    stdin: bool = False
    stdin_once: bool = False


class Attachment(Protocol):
    """Exchange input and output with a process in a container, from now on."""

    async def send(self, data: bytes) -> None: ...
    async def send_eof(self) -> None: ...
    async def resize(self, columns: int, rows: int) -> None: ...

    async def receive(self) -> tuple[str, bytes] | None:
        """Return the next output as (``"stdout"`` or ``"stderr"``, data), or None when the process has ended."""
        ...


class ExecSession(Attachment, Protocol):
    """Run one command inside a running container."""

    async def exit_code(self) -> int: ...

    async def running_seconds(self) -> float:
        """Return the age of the command's process, or 0 if it has not started yet or has ended."""
        ...


class Runtime(Protocol):
    @property
    def images(self) -> ImageStore: ...

    @property
    def stats(self) -> StatsReader: ...

    async def ping(self) -> None:
        """Raise RuntimeUnavailable unless the runtime answers. This call is cheap and never waits for other calls."""
        ...

    async def version(self) -> str: ...

    async def list_sandboxes(self) -> list[Sandbox]:
        """Return all sandboxes with our label and all their containers, whatever state they are in."""
        ...

    async def create_sandbox(self, spec: SandboxSpec) -> Sandbox:
        """Create and start a sandbox without a network, which the caller attaches.

        A second call for the same uid fails.
        """
        ...

    async def start_sandbox(self, sandbox_id: str) -> Sandbox:
        """Start a sandbox whose namespaces were lost, as after a reboot. The caller must attach its network anew."""
        ...

    async def mount_image(self, sandbox: Sandbox, volume: str, image: str) -> str:
        """Return the folder on the host with the files of an image, to be mounted read-only. The image must be on the
        host.

        The image stays until the sandbox is removed, and the folder of this ``volume`` keeps the files of the first
        call. The files belong to the sandbox's own users. After a restart of the sandbox, call this again.
        """
        ...

    async def remove_sandbox(self, sandbox_id: str) -> None:
        """Kill what still runs in the sandbox and remove everything. Do nothing for an unknown id."""
        ...

    async def create_container(self, sandbox: Sandbox, spec: ContainerSpec) -> str:
        """Create a container and return its id.

        The image must be on the host. Raise RuntimeFailed if (name, attempt) is taken.
        """
        ...

    async def start_container(self, container_id: str) -> RuntimeContainer:
        """Start the container and return its state right after that.

        Raise RuntimeFailed if the process cannot be executed.
        """
        ...

    async def update_container(self, container_id: str, limits: ResourceLimits) -> None:
        """Change the resource limits of a running container, unless they are in force already. Raise RuntimeFailed if
        that is impossible, for example because the container uses more memory than the new limit."""
        ...

    async def limit_pod(self, pod_uid: str, limits: ResourceLimits) -> None:
        """Limit what the pod's containers ``in_pod_group`` use together, until a reboot. Raise RuntimeFailed."""
        ...

    async def limit_all_pods(self, limits: ResourceLimits) -> None:
        """Limit what the containers of all pods use together, until a reboot. Raise RuntimeFailed."""
        ...

    async def stop_container(self, container_id: str, grace_seconds: float) -> None:
        """Send SIGTERM, then SIGKILL after the grace period, and return when the container has ended.

        Do nothing if it does not run.
        """
        ...

    async def remove_container(self, container_id: str) -> None:
        """Kill the container if it still runs, and remove it. Do nothing for an unknown id."""
        ...

    async def inspect_container(self, container_id: str) -> RuntimeContainer: ...

    def events(self) -> AbstractAsyncContextManager[AsyncIterator[RuntimeEvent]]:
        """Iterate over events from now on, such as ends of processes.

        A reader that falls far behind misses some and must list again.
        """
        ...

    def logs(self, container_id: str, options: LogOptions) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Iterate over whole lines of the log, in pieces. Following ends when the container has ended."""
        ...

    async def rotate_logs(self, files: int) -> int:
        """Put full log files aside and keep ``files`` per container. Return for how many containers there was one."""
        ...

    def exec(self, container_id: str, spec: ExecSpec) -> AbstractAsyncContextManager[ExecSession]:
        """Run a command for the length of the context. Leaving the context early kills it."""
        ...

    def attach(self, container_id: str, spec: AttachSpec) -> AbstractAsyncContextManager[Attachment]:
        """Attach to the container's first process.

        Leaving the context does not affect it, except as ``stdin_once`` says.
        """
        ...
