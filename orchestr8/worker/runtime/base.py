"""The agent's interface to the container runtime, which podman.py implements.

A *sandbox* holds the namespaces and the hostname that a pod's containers share. Labels alone identify our sandboxes
and containers, so ``list_sandboxes`` recovers everything after a restart. Every method either succeeds, raises an error
defined here, or is cancelled by the caller's deadline. An unknown ID raises ContainerNotFound unless stated otherwise.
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
    """A container's cumulative CPU time, memory working set, and number of processes and threads.

    ``unreclaimable_bytes`` is the working set without the file cache.
    """

    id: str
    pod_uid: str
    name: str
    cpu_nanoseconds: int
    memory_bytes: int
    unreclaimable_bytes: int
    processes: int


class OomRank(msgspec.Struct, frozen=True, kw_only=True):
    """How much of a container's memory counts against it when all pods together reach ``limit_bytes``."""

    suspect_bytes: int
    limit_bytes: int
    score_max: int


class ContainerStorage(msgspec.Struct, frozen=True, kw_only=True):
    """The size of a container's writable layer and of all its log files."""

    writable_bytes: int = 0
    log_bytes: int = 0


class StatsReader(Protocol):
    async def containers(self) -> list[ContainerStats]:
        """Return the resource usage of all our running containers."""
        ...

    async def rank_for_oom(self, ranks: Mapping[str, OomRank]) -> None:
        """Set the OOM scores of these containers, by ID, which ``containers`` has just returned."""
        ...

    async def storage(self, container_id: str) -> ContainerStorage:
        """Return the container's disk usage, which is zero for an unknown ID.

        This walks its files, so call it at most about once a minute.
        """
        ...

    async def writable_layer(self, container_id: str) -> str:
        """Return the host's directory with the files that the container has written, or "" if it has none."""
        ...


LABEL_POD_UID = "io.orchestr8.pod.uid"  # containers without this label are not ours and are never touched
LABEL_POD_NAMESPACE = "io.orchestr8.pod.namespace"
LABEL_POD_NAME = "io.orchestr8.pod.name"
LABEL_POD_IP = "io.orchestr8.pod.ip"
LABEL_CONTAINER_NAME = "io.orchestr8.container.name"
LABEL_CONTAINER_ATTEMPT = "io.orchestr8.container.attempt"
LABEL_IMAGE = "io.orchestr8.container.image"  # as written in the pod spec
LABEL_IMAGE_ID = "io.orchestr8.container.image-id"  # name@digest of the container's image

EXIT_CODE_UNKNOWN = -1  # the exit code was lost, because the monitor died or the host went down


class RuntimeUnavailable(Orchestr8Error):
    """Raised when the runtime does not respond. The outcome of the call is unknown; retry later."""

    code = "RuntimeUnavailable"


class RuntimeTooSlow(RuntimeUnavailable):
    """Raised when a call times out. The runtime may only be busy, and may still complete the call."""


class RuntimeFailed(Orchestr8Error):
    """Raised when the runtime rejects or fails a call. ``message`` is suitable for a pod's status."""

    code = "RuntimeFailed"


class ContainerNotFound(Orchestr8Error):
    code = "ContainerNotFound"


class ContainerPhase(Enum):
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"


class Mount(msgspec.Struct, frozen=True, kw_only=True):
    """A recursive bind mount of a host path. ``propagation`` uses the names of mount(8).

    With ``idmapped``, a sandbox with a user namespace sees the files' host owners instead of unknown users. With
    ``relabel``, the files get the SELinux label for containers, on hosts that use SELinux.
    """

    source: str
    target: str
    read_only: bool = False
    propagation: str = "rprivate"
    idmapped: bool = False
    relabel: bool = False


class SandboxSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The specification of a sandbox.

    ``labels`` are added to the pod's uid, namespace and name labels. With ``share_processes``, the containers share a
    PID namespace whose init process reaps orphans. ``sysctls`` are set once, when the sandbox starts. Its
    ``user_count`` user IDs map to host IDs starting at ``first_user_id``; 0 means no user namespace.

    With ``may_pin``, the runtime may omit the sandbox's own process. Each container then has its own copy of the
    hostname.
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
    user_count: int = 65_536
    may_pin: bool = False


class Sandbox(msgspec.Struct, frozen=True, kw_only=True):
    """A pod's sandbox. ``netns`` is the path of its network namespace, or "" if it is not running.

    ``containers`` is sorted by name, then by attempt.
    """

    id: str
    pod_uid: str
    labels: Mapping[str, str]
    netns: str
    created_at: dt.datetime
    containers: tuple[RuntimeContainer, ...] = ()


class ContainerSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The specification of a container.

    - ``command``: replaces the image's entry point *and* arguments. ``args`` alone replaces only the arguments.
    - ``image_variables``: the names of the environment variables that the image sets.
    - ``in_pod_group``: see ``limit_pod``.
    - ``log_file_bytes``: the size at which the log is rotated.
    - ``stop_signal``: a name such as SIGUSR1. Defaults to the image's signal, then SIGTERM.
    - ``devices``: paths under /dev, ``source:target:permissions``, or CDI device names (``vendor.com/class=name``).
    - ``process_namespace``: the ID of a running container whose PID namespace to join, or "".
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
    pids_limit: int = -1  # no limit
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
    """The runtime's view of one container.

    ``exit_code`` is EXIT_CODE_UNKNOWN if the exit was not observed, because the monitor died (``monitor_lost``) or the
    host went down. ``oom_killed`` means that the main process itself was OOM-killed. ``process_namespace`` is the ID of
    the container whose PID namespace it has joined, if any. That container cannot be removed before this one.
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
    process_namespace: str = ""
    labels: Mapping[str, str] = {}


class RuntimeEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A notification about one of our containers. It is only a hint to inspect the container."""

    pod_uid: str
    container_id: str
    what: str


class LogOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options for reading a log.

    ``tail_bytes`` counts bytes in the log files. With ``marks_end``, a follower receives one empty chunk when it has
    caught up.
    """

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
    """Options for attaching to a container. ``tty`` is whether it has a terminal.

    With ``stdin_once``, the container's stdin is closed when the first attached client disconnects.
    """

    tty: bool = False
    stdin: bool = False
    stdin_once: bool = False


class Attachment(Protocol):
    """A connection to the input and subsequent output of a process in a container."""

    async def send(self, data: bytes) -> None: ...
    async def send_eof(self) -> None: ...
    async def resize(self, columns: int, rows: int) -> None: ...

    async def receive(self) -> tuple[str, bytes] | None:
        """Return the next output as (``"stdout"`` or ``"stderr"``, data), or None once the process has exited."""
        ...


class ExecSession(Attachment, Protocol):
    """A command running inside a container."""

    async def exit_code(self) -> int: ...

    async def running_seconds(self) -> float:
        """Return how long the command's process has been running, or 0 if it has not started or has exited."""
        ...


class AnonymousVolumes(Protocol):
    """A container gets one for each VOLUME of its image without a mount. It is normally removed with the container."""

    async def directories(self, container_id: str) -> dict[str, str]:
        """Return the host directory for each path in the container."""
        ...

    async def keep(self, container_id: str, path: str, key: str) -> None:
        """Keep the volume until ``release``, even across a reboot. It replaces any earlier one with this key."""
        ...

    async def find_kept(self, key: str) -> str:
        """Return the kept volume's directory, or "". Raises RuntimeFailed while its container is running."""
        ...

    async def release(self, key: str) -> None:
        """Remove the kept volume, unless its container still exists. An unknown key is ignored."""
        ...


class Runtime(Protocol):
    @property
    def anonymous_volumes(self) -> AnonymousVolumes: ...

    @property
    def images(self) -> ImageStore: ...

    @property
    def stats(self) -> StatsReader: ...

    async def ping(self) -> None:
        """Raise RuntimeUnavailable unless the runtime responds. This is cheap and never queues behind other calls."""
        ...

    async def version(self) -> str: ...

    async def list_sandboxes(self) -> list[Sandbox]:
        """Return all sandboxes with our label and all their containers, in any state."""
        ...

    async def create_sandbox(self, spec: SandboxSpec) -> Sandbox:
        """Create and start a sandbox without a network, which the caller attaches.

        A second call for the same UID fails.
        """
        ...

    async def start_sandbox(self, sandbox_id: str) -> Sandbox:
        """Restart a sandbox whose namespaces were lost, as after a reboot. The caller must reattach its network."""
        ...

    async def mount_image(self, sandbox: Sandbox, volume: str, image: str) -> str:
        """Return a host directory with the files of a local image, to be mounted read-only.

        The image is retained until the sandbox is removed, and a ``volume`` keeps the files from its first call. The
        files belong to the sandbox's users. Call this again after the sandbox restarts.
        """
        ...

    async def remove_sandbox(self, sandbox_id: str) -> None:
        """Kill anything still running in the sandbox and remove it entirely. An unknown ID is ignored."""
        ...

    async def create_container(self, sandbox: Sandbox, spec: ContainerSpec) -> str:
        """Create a container from a local image and return its ID. Raises RuntimeFailed if (name, attempt) exists."""
        ...

    async def start_container(self, container_id: str) -> RuntimeContainer:
        """Start the container and return its new state. Raises RuntimeFailed if the process cannot be executed."""
        ...

    async def update_container(self, container_id: str, limits: ResourceLimits) -> None:
        """Change a running container's resource limits, unless they are already in effect.

        Raises RuntimeFailed if that is impossible, for example because the container uses more memory than the new
        limit.
        """
        ...

    async def limit_pod(self, pod_uid: str, limits: ResourceLimits) -> None:
        """Limit the combined usage of the pod's ``in_pod_group`` containers until reboot. Raises RuntimeFailed."""
        ...

    async def limit_all_pods(self, limits: ResourceLimits) -> None:
        """Limit the combined usage of all pods until reboot. Raises RuntimeFailed."""
        ...

    def expect_removal(self, container_id: str) -> None:
        """Announce that the container will be removed after its exit, so that its cleanup can wait until then."""
        ...

    async def stop_container(self, container_id: str, grace_seconds: float) -> None:
        """Send SIGTERM, then SIGKILL after the grace period, and wait for the container to exit, if it is running."""
        ...

    async def remove_container(self, container_id: str) -> None:
        """Kill the container if it is running, and remove it. An unknown ID is ignored."""
        ...

    async def inspect_container(self, container_id: str) -> RuntimeContainer: ...

    def events(self) -> AbstractAsyncContextManager[AsyncIterator[RuntimeEvent]]:
        """Stream future events, such as process exits. A reader that falls far behind misses some and must relist."""
        ...

    def logs(self, container_id: str, options: LogOptions) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream the log in chunks of whole lines. Following stops when the container exits."""
        ...

    async def rotate_logs(self, files: int) -> int:
        """Rotate full logs, keeping ``files`` per container. Return the number of logs that were rotated."""
        ...

    def exec(self, container_id: str, spec: ExecSpec) -> AbstractAsyncContextManager[ExecSession]:
        """Run a command for the duration of the context. Leaving the context early kills it."""
        ...

    def attach(self, container_id: str, spec: AttachSpec) -> AbstractAsyncContextManager[Attachment]:
        """Attach to the container's main process. Detaching does not affect it, except through ``stdin_once``."""
        ...
