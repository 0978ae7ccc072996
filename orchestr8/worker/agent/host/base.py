"""The agent's interface to the host: facts, files, and connections to pod ports.

``linux.py`` implements it for the real host; tests and the simulation use an in-memory host. A pod's files exist until
``remove_pod``. A set of files is replaced atomically: a container sees either the old set or the new one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Protocol

import msgspec

from orchestr8.distributions.table import DEBIAN
from orchestr8.distributions.updates import UpdaterProblem
from orchestr8.errors import Orchestr8Error
from orchestr8.util.listening_sockets import ListeningSocket
from orchestr8.worker.agent.host.blobs import BlobStore
from orchestr8.worker.agent.host.cdi import AdaptedDevices
from orchestr8.worker.agent.host.devices import HostDevices
from orchestr8.worker.agent.host.file_store import FileStore
from orchestr8.worker.agent.host.proxy_files import ProxyReport
from orchestr8.worker.agent.host.volumes.base import VolumeHost


class ProbeFailed(Orchestr8Error):
    """Raised when a probed port does not respond as expected. ``message`` gives the details."""

    code = "ProbeFailed"


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Host properties that do not change until the next boot.

    ``architecture`` uses Kubernetes' names (amd64). ``app_armor`` is whether AppArmor is enabled. ``huge_pages`` maps a
    page size, such as 2Mi, to the bytes reserved for it. ``authorities`` is the file with the public CA certificates.
    """

    boot_id: str
    machine_id: str
    hostname: str
    cpu_count: int
    memory_bytes: int
    storage_bytes: int
    architecture: str
    kernel_version: str
    os_image: str
    authorities: str = DEBIAN.authorities
    app_armor: bool = False
    confines_builds: bool = False
    huge_pages: Mapping[str, int] = {}


class FileSystem(msgspec.Struct, frozen=True, kw_only=True):
    """The capacity of a file system. ``inodes`` is 0 if the file system does not count them."""

    total_bytes: int
    available_bytes: int
    inodes: int
    inodes_free: int


class HostMeasurement(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the host's resource usage.

    ``node`` is the file system of the agent's state and pod volumes, and ``images`` that of the runtime.
    ``cpu_nanoseconds`` is the cumulative CPU time of all processes since an arbitrary starting point.
    """

    memory_bytes: int
    memory_available_bytes: int
    memory_used_bytes: int
    node: FileSystem
    images: FileSystem
    pids: int
    pids_available: int
    cpu_nanoseconds: int


class VolumeFile(msgspec.Struct, frozen=True):
    """A file in a volume. A ``gid`` of None means the agent's group, root."""

    data: bytes
    mode: int
    uid: int = 0
    gid: int | None = None


class HttpRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The request of an HTTP probe. ``host`` is the address to connect to; ``headers`` may override ``Host``."""

    scheme: str
    host: str
    port: int
    path: str
    headers: tuple[tuple[str, str], ...] = ()


class Host(Protocol):
    """The agent's access to the host that it runs on."""

    @property
    def volumes(self) -> VolumeHost:
        """Return the interface for persistent volumes and mounts."""
        ...

    @property
    def blobs(self) -> BlobStore:
        """Return the blob store for manually loaded images."""
        ...

    @property
    def deleted_logs(self) -> FileStore:
        """Return the directory that holds the logs of deleted pods."""
        ...

    async def facts(self) -> HostFacts: ...
    async def measure(self, image_dir: str) -> HostMeasurement:
        """Measure the host. ``image_dir`` is the runtime's image directory, or "" for the state directory."""
        ...

    async def file_system(self, directory: str) -> FileSystem:
        """Measure the file system that has the directory. Raises VolumeFailed, also if it does not respond."""
        ...

    async def disk_holders(self, directory: str, image_dir: str) -> tuple[str, Mapping[str, int]]:
        """Return the mount point of a directory ("" is the node's), and our bytes there by kind. Raises OSError."""
        ...

    async def remove_rotated_logs(self, directory: str) -> bool:
        """Remove the containers' rotated logs if they are on the directory's disk. Return whether there were any."""
        ...

    async def resolv_conf(self) -> str:
        """Return the contents of the node's resolv.conf, or "" if it does not exist."""
        ...

    async def ssh_ports(self) -> frozenset[int]:
        """Return the ports that the host's SSH server is configured to listen on. Empty means port 22."""
        ...

    async def hosts_file(self) -> str:
        """Return the contents of the node's /etc/hosts, or "" if it does not exist."""
        ...

    async def devices(self, patterns: tuple[str, ...]) -> HostDevices:
        """Return the device files that match the patterns, and the host's CDI files and GPUs."""
        ...

    async def prepare_cdi(self, devices: tuple[str, ...], podman_version: str) -> AdaptedDevices:
        """Make the CDI devices among ``devices`` usable with this version of Podman. Raises VolumeFailed."""
        ...

    async def reboot_reason(self) -> str:
        """Return why installed updates need a reboot, or "". Raises OSError."""
        ...

    async def updater_problems(self) -> list[UpdaterProblem]:
        """Return what is wrong with the host's automatic updates. Raises OSError."""
        ...

    async def has_haproxy(self) -> bool:
        """Return whether HAProxy, from which the ingress proxy image is built, is installed."""
        ...

    async def own_image(self, reference: str) -> bytes | None:
        """Return the archive of an image that nodes build from their installed packages, or None for any other image.

        Raises VolumeFailed if the package is not installed or is unreadable.
        """
        ...

    async def load(self, name: str) -> bytes | None:
        """Return the contents of an agent state file, or None if it was never saved. State files survive a reboot.

        Raises CorruptState if the file is encrypted and this host has lost the key.
        """
        ...

    async def save(self, name: str, data: bytes) -> None:
        """Atomically and durably replace a state file, readable only by root. Raises VolumeFailed."""
        ...

    async def save_encrypted(self, name: str, data: bytes, key_generation: int) -> None:
        """Save a state file that contains Secrets, encrypted so that it is unreadable without this host's keys.

        A new key is generated if none exists for ``key_generation``.
        """
        ...

    async def empty_dir(self, pod_uid: str, volume: str, in_memory: bool, size_bytes: int) -> str:
        """Create an emptyDir if needed and return its path. ``size_bytes`` 0 means no limit. Raises VolumeFailed."""
        ...

    async def host_path(self, path: str, kind: str) -> None:
        """Check or create the path of a hostPath volume of type ``kind``. Raises VolumeFailed."""
        ...

    async def write_files(self, pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
        """Make a volume contain exactly ``files``, keyed by relative path, and return its path. Raises VolumeFailed."""
        ...

    async def write_pod_file(self, pod_uid: str, name: str, data: bytes) -> str:
        """Write a pod-level file, such as the hosts file, and return its path."""
        ...

    async def scratch_file(self, pod_uid: str, name: str) -> str:
        """Create an empty, world-writable pod-level file and return its path. Raises VolumeFailed."""
        ...

    async def read_pod_file(self, pod_uid: str, name: str, limit_bytes: int) -> bytes:
        """Return the first ``limit_bytes`` of a pod-level file, or nothing if it does not exist."""
        ...

    async def read_volume_file(self, pod_uid: str, volume: str, path: str) -> bytes:
        """Return a file that ``write_files`` stored in memory, or nothing if it does not exist."""
        ...

    async def write_proxy_holds(self, pod_uid: str, text: str) -> bool:
        """Replace a proxy pod's list of holds. Return False if that fails, as it does until the pod has its volumes."""
        ...

    async def wake_proxy(self, pod_uid: str) -> None:
        """Have a proxy pod notice at once that its configuration has been updated."""
        ...

    async def read_proxy_reports(self, pod_uid: str) -> list[ProxyReport]:
        """Return what the processes of a proxy pod report about the Services that they hold."""
        ...

    async def follow_proxy_uses(self, pod_uid: str, on_use: Callable[[Iterable[str]], Awaitable[None]]) -> None:
        """Pass on the cluster IPs that a proxy pod reports as used, until cancelled. Return if it has no volumes."""
        ...

    async def remove_pod(self, pod_uid: str) -> None:
        """Remove all of the pod's files and mounts. Idempotent. Raises VolumeFailed."""
        ...

    async def pod_bytes(self, pod_uid: str) -> int:
        """Return the disk usage of the pod's volumes, excluding memory-backed ones. This walks every file."""
        ...

    async def volume_bytes(self, pod_uid: str) -> Mapping[str, int]:
        """Return the disk usage of each disk-backed volume by name. See ``pod_bytes``."""
        ...

    async def pods_with_files(self) -> frozenset[str]: ...

    async def http_get(self, request: HttpRequest) -> tuple[int, str]:
        """Return the status and the start of the body. Raises ProbeFailed."""
        ...

    async def grpc_health(self, host: str, port: int, service: str) -> None:
        """Raise ProbeFailed unless the gRPC health service reports ``service`` ("" for the server) as serving."""
        ...

    async def tcp_connect(self, host: str, port: int) -> None:
        """Raise ProbeFailed unless the port accepts a connection."""
        ...

    async def listening_sockets(self, pid: int) -> set[ListeningSocket]:
        """Return the TCP sockets that listen in the pod of a process."""
        ...

    async def is_idle_server(self, pid: int) -> bool:
        """Return whether the pod of a process listens on TCP ports, and has no clients outside the pod."""
        ...

    async def answers_ping(self, ip: str) -> bool:
        """Return whether another host responds to ping."""
        ...
