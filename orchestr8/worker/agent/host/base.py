"""Defines what the agent asks of the host: facts, files, and connections to a pod's ports.

``linux.py`` serves the real host; tests and the simulation have one in memory. Files of a pod live until
``remove_pod``. A set of files is replaced as a whole: a reader in a container sees the old set or the new one, never a
mixture.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

import msgspec

from orchestr8.errors import Orchestr8Error
from orchestr8.worker.agent.host.blobs import BlobStore
from orchestr8.worker.agent.host.devices import HostDevices
from orchestr8.worker.agent.host.folder import Folder
from orchestr8.worker.agent.host.volumes.base import VolumeHost


class ProbeFailed(Orchestr8Error):
    """Raised when a port does not answer as it should; ``message`` says how."""

    code = "ProbeFailed"


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what does not change before the next boot. ``architecture`` is in Kubernetes' words (amd64). ``app_armor``
    says whether AppArmor is on. ``huge_pages`` maps the size of a page, such as 2Mi, to the bytes set aside for
    them."""

    boot_id: str
    machine_id: str
    hostname: str
    cpu_count: int
    memory_bytes: int
    storage_bytes: int
    architecture: str
    kernel_version: str
    os_image: str
    app_armor: bool = False
    huge_pages: Mapping[str, int] = {}


class FileSystem(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the size of a file system. ``inodes`` is 0 when the file system does not count them."""

    total_bytes: int
    available_bytes: int
    inodes: int
    inodes_free: int


class HostMeasurement(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what was measured on the host at one moment. ``node`` is the file system where the agent and the pods'
    volumes keep their files, ``images`` the one where the runtime does. ``cpu_nanoseconds`` were used by all processes
    since some moment in the past."""

    memory_bytes: int
    memory_available_bytes: int
    memory_used_bytes: int
    node: FileSystem
    images: FileSystem
    pids: int
    pids_available: int
    cpu_nanoseconds: int


class VolumeFile(msgspec.Struct, frozen=True):
    """Holds a file of a volume. ``gid`` None stands for the agent's own group, which is root's."""

    data: bytes
    mode: int
    uid: int = 0
    gid: int | None = None


class HttpRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the request of a probe. ``host`` is where to connect; a ``Host`` among ``headers`` is sent instead of
    it."""

    scheme: str
    host: str
    port: int
    path: str
    headers: tuple[tuple[str, str], ...] = ()


class Host(Protocol):
    """Gives the agent access to the host that it runs on."""

    @property
    def volumes(self) -> VolumeHost:
        """Return the part of the host that serves volumes which are more than files of one pod."""
        ...

    @property
    def blobs(self) -> BlobStore:
        """Return the store with the blobs of images that were loaded by hand."""
        ...

    @property
    def deleted_logs(self) -> Folder:
        """Return the folder with the logs of deleted pods."""
        ...

    async def facts(self) -> HostFacts: ...
    async def measure(self, image_folder: str) -> HostMeasurement:
        """Measure the host. ``image_folder``: where the runtime keeps images; empty: where the agent keeps its
        files."""
        ...

    async def resolv_conf(self) -> str:
        """Return the text of the node's own resolv.conf; empty when there is none."""
        ...

    async def ssh_ports(self) -> frozenset[int]:
        """Return the ports where the host's SSH is set to listen; empty: 22 alone."""
        ...

    async def hosts_file(self) -> str:
        """Return the text of the node's own /etc/hosts; empty when there is none."""
        ...

    async def devices(self, patterns: tuple[str, ...]) -> HostDevices:
        """Return the host's device files that match, its CDI files and graphics cards."""
        ...

    async def has_haproxy(self) -> bool:
        """Tell whether the package is installed of which the proxy's image is made."""
        ...

    async def own_image(self, reference: str) -> bytes | None:
        """Return the archive of an image that nodes make of their own packages; None for any other.

        Raises VolumeFailed when the package is not installed or cannot be read.
        """
        ...

    async def load(self, name: str) -> bytes | None:
        """Return a small file of the agent's own; None when it was never saved. It survives a reboot. Raises
        CorruptState when it was encrypted and this host has lost the key."""
        ...

    async def save(self, name: str, data: bytes) -> None:
        """Replace a file as a whole. It is on the disk when this returns, readable by root alone. Raises
        VolumeFailed."""
        ...

    async def save_encrypted(self, name: str, data: bytes, key_generation: int) -> None:
        """Save a file that holds Secrets, so that a copy of the disk without this host's keys does not reveal them.

        A new key is used when there is none of ``key_generation`` yet.
        """
        ...

    async def empty_dir(self, pod_uid: str, volume: str, in_memory: bool, size_bytes: int) -> str:
        """Return the path of a folder that is made once and kept. ``size_bytes`` 0: no limit. Raises VolumeFailed."""
        ...

    async def host_path(self, path: str, kind: str) -> None:
        """Check, or make, what a hostPath volume of Kubernetes' type ``kind`` asks for. Raises VolumeFailed."""
        ...

    async def write_files(self, pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
        """Return the path of a folder that holds exactly ``files`` (relative path -> file). Raises VolumeFailed."""
        ...

    async def write_pod_file(self, pod_uid: str, name: str, data: bytes) -> str:
        """Write a single file of the pod, such as its hosts file, and return its path."""
        ...

    async def scratch_file(self, pod_uid: str, name: str) -> str:
        """Return the path of an empty file of the pod that every user of the pod may write to. Raises VolumeFailed."""
        ...

    async def read_pod_file(self, pod_uid: str, name: str, limit_bytes: int) -> bytes:
        """Return the start of a file of the pod; empty when there is none."""
        ...

    async def read_volume_file(self, pod_uid: str, volume: str, path: str) -> bytes:
        """Return a file that ``write_files`` wrote into memory; empty when there is none."""
        ...

    async def remove_pod(self, pod_uid: str) -> None:
        """Remove all files and mounts of the pod; none: success. Raises VolumeFailed."""
        ...

    async def pod_bytes(self, pod_uid: str) -> int:
        """Return what the pod's volumes take on the disk; those in memory do not count. It walks all files."""
        ...

    async def volume_bytes(self, pod_uid: str) -> Mapping[str, int]:
        """Return what each volume on the node's disk takes, by its name; see ``pod_bytes``."""
        ...

    async def pods_with_files(self) -> frozenset[str]: ...

    async def http_get(self, request: HttpRequest) -> tuple[int, str]:
        """Return the status and the start of the body. Raises ProbeFailed."""
        ...

    async def grpc_health(self, host: str, port: int, service: str) -> None:
        """Raise ProbeFailed unless the gRPC health service says that ``service`` ("": all of it) is serving."""
        ...

    async def tcp_connect(self, host: str, port: int) -> None:
        """Raise ProbeFailed unless somebody accepts the connection."""
        ...

    async def answers_ping(self, ip: str) -> bool:
        """Return whether another host answers at all."""
        ...
