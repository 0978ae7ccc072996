"""The real host: facts from /proc, files through files.py in threads, and probes over TCP.

Values come from the same sources as the kubelet's: MemAvailable, the state directory's file system, and pid_max.
"""

from __future__ import annotations

import contextlib
import functools
import os
import platform
import re
import shutil
import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import trio

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.distributions import updates
from orchestr8.distributions.host import own_system
from orchestr8.distributions.table import HAPROXY
from orchestr8.doctor.facts import resolv_conf
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.rpc import ping
from orchestr8.util.inotify import watching_renames
from orchestr8.util.listening_sockets import ListeningSocket, is_idle_server, listening_sockets
from orchestr8.util.user_namespace import mapped_ids
from orchestr8.worker.agent.host import builtin_images, http_probe, measure, proxy_files
from orchestr8.worker.agent.host.base import (
    FileSystem,
    HostFacts,
    HostMeasurement,
    HttpRequest,
    ProbeFailed,
    VolumeFile,
)
from orchestr8.worker.agent.host.blobs import BLOB_DIRECTORY, DirectoryBlobStore
from orchestr8.worker.agent.host.build_confinement import can_confine_builds
from orchestr8.worker.agent.host.cdi import AdaptedDevices
from orchestr8.worker.agent.host.devices import HostDevices, find_devices, prepare_cdi
from orchestr8.worker.agent.host.disk_usage import measure_holders
from orchestr8.worker.agent.host.file_store import DiskFileStore
from orchestr8.worker.agent.host.files import HostFiles
from orchestr8.worker.agent.host.volumes import host_paths
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost, volume_failures
from orchestr8.worker.agent.host.volumes.isolation import run_isolated
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.runtime.log_directories import LogDirectories

T = TypeVar("T")

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "riscv64": "riscv64", "ppc64le": "ppc64le"}
_PROXY_REST_SECONDS = 0.02  # the pod decides how often its files change
_OWN_IMAGES: Mapping[str, Callable[[str], bytes | None]] = {
    HAPROXY_IMAGE: builtin_images.proxy_image,
    builtin_images.EXAMPLE_IMAGE: builtin_images.example_image,
}
_STATVFS_SECONDS = 2.0  # a user's directory may be on a share whose server is down
_THREADS = 4
_PORT = re.compile(r"^\s*(?:port\s+|listenaddress\s+(?:\[\S+\]|[^\s:\[]+):)(\d{1,5})\b", re.IGNORECASE | re.MULTILINE)


class LinuxHost:
    """The ``Host`` implementation for this machine. Its files are under ``state``."""

    def __init__(self, state: Path, files: HostFiles, volumes: LinuxVolumes) -> None:
        self.volumes: VolumeHost = volumes
        self._state = state
        self._files = files
        self.blobs = DirectoryBlobStore(state / BLOB_DIRECTORY)
        self.deleted_logs = DiskFileStore(state / "deleted-logs")
        self._limiter = trio.CapacityLimiter(_THREADS)

    async def facts(self) -> HostFacts:
        return await self._in_thread(_facts, self._state)

    async def measure(self, image_dir: str) -> HostMeasurement:
        return await self._in_thread(measure.measure, self._state, image_dir)

    async def file_system(self, directory: str) -> FileSystem:
        return await run_isolated(directory, _STATVFS_SECONDS, measure.file_system, directory)

    async def disk_holders(self, directory: str, image_dir: str) -> tuple[str, Mapping[str, int]]:
        arguments = Path(directory or self._state), self._state, Path(self.volumes.root), image_dir
        return await trio.to_thread.run_sync(measure_holders, *arguments, abandon_on_cancel=True)

    async def remove_rotated_logs(self, directory: str) -> bool:
        return await self._in_thread(LogDirectories().remove_rotated, Path(directory or self._state))

    async def pod_bytes(self, pod_uid: str) -> int:
        return await self._in_thread(self._files.pod_bytes, pod_uid)

    async def resolv_conf(self) -> str:
        return await self._in_thread(resolv_conf)

    async def ssh_ports(self) -> frozenset[int]:
        return await self._in_thread(configured_ssh_ports, Path("/etc/ssh"))

    async def hosts_file(self) -> str:
        return await self._in_thread(_read_text, "/etc/hosts")

    async def devices(self, patterns: tuple[str, ...]) -> HostDevices:
        return await self._in_thread(find_devices, patterns)

    async def prepare_cdi(self, devices: tuple[str, ...], podman_version: str) -> AdaptedDevices:
        return await self._volume_operation(prepare_cdi, devices, podman_version)

    async def reboot_reason(self) -> str:
        return await self._in_thread(updates.reboot_reason, own_system().distribution, platform.release(), Path("/"))

    async def updater_problems(self) -> list[updates.UpdaterProblem]:
        return await self._in_thread(updates.updater_problems, own_system().distribution, Path("/"))

    async def has_haproxy(self) -> bool:
        return await self._in_thread(shutil.which, HAPROXY) is not None

    async def own_image(self, reference: str) -> bytes | None:
        build = _OWN_IMAGES.get(reference)
        if build is None:
            return None
        try:
            archive = await self._in_thread(build, reference)
        except OSError as error:
            raise VolumeFailed(f"cannot build {reference} from this node's files: {error}") from error
        if archive is None:
            raise VolumeFailed("the ingress proxy needs the package haproxy: run `orchestr8 install` on this node")
        return archive

    async def load(self, name: str) -> bytes | None:
        return await self._in_thread(self._files.load, name)

    async def save(self, name: str, data: bytes) -> None:
        await self._volume_operation(self._files.save, name, data)

    async def save_encrypted(self, name: str, data: bytes, key_generation: int) -> None:
        await self._volume_operation(self._files.save_encrypted, name, data, key_generation)

    async def empty_dir(self, pod_uid: str, volume: str, in_memory: bool, size_bytes: int) -> str:
        return await self._volume_operation(self._files.empty_dir, pod_uid, volume, in_memory, size_bytes)

    async def host_path(self, path: str, kind: str) -> None:
        await self._volume_operation(host_paths.ensure, path, kind)

    async def write_files(self, pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
        return await self._volume_operation(self._files.write_files, pod_uid, volume, files, in_memory)

    async def write_pod_file(self, pod_uid: str, name: str, data: bytes) -> str:
        return await self._volume_operation(self._files.write_pod_file, pod_uid, name, data)

    async def scratch_file(self, pod_uid: str, name: str) -> str:
        return await self._volume_operation(self._files.scratch_file, pod_uid, name)

    async def read_pod_file(self, pod_uid: str, name: str, limit_bytes: int) -> bytes:
        return await self._in_thread(self._files.read_pod_file, pod_uid, name, limit_bytes)

    async def read_volume_file(self, pod_uid: str, volume: str, path: str) -> bytes:
        return await self._in_thread(self._files.read_volume_file, pod_uid, volume, path)

    async def write_proxy_holds(self, pod_uid: str, text: str) -> bool:
        directory = await self._in_thread(self._files.mounted_empty_dir, pod_uid, proxy_files.PROXY_VOLUME)
        return directory is not None and await self._in_thread(proxy_files.write_holds, directory, text)

    async def wake_proxy(self, pod_uid: str) -> None:
        if directory := await self._in_thread(self._files.mounted_empty_dir, pod_uid, proxy_files.PROXY_VOLUME):
            await self._in_thread(proxy_files.wake_supervisor, directory)

    async def read_proxy_reports(self, pod_uid: str) -> list[proxy_files.ProxyReport]:
        directory = await self._in_thread(self._files.mounted_empty_dir, pod_uid, proxy_files.PROXY_VOLUME)
        return await self._in_thread(proxy_files.read_reports, directory) if directory is not None else []

    async def follow_proxy_uses(self, pod_uid: str, on_use: Callable[[Iterable[str]], Awaitable[None]]) -> None:
        directory = await self._in_thread(self._files.mounted_empty_dir, pod_uid, proxy_files.PROXY_VOLUME)
        if directory is None:
            return
        with contextlib.suppress(OSError), watching_renames(directory) as wait_for_file:
            seen = {each.written_at for each in proxy_files.read_reports(directory, proxy_files.USED)}
            while True:
                await wait_for_file()
                reports = proxy_files.read_reports(directory, proxy_files.USED)  # in memory, so it needs no thread
                await on_use(address for each in reports if each.written_at not in seen for address in each.in_flight)
                seen = {each.written_at for each in reports}
                await trio.sleep(_PROXY_REST_SECONDS)

    async def remove_pod(self, pod_uid: str) -> None:
        await self.volumes.unmount(pod_uid)
        await self._volume_operation(self._files.remove_pod, pod_uid)

    async def volume_bytes(self, pod_uid: str) -> Mapping[str, int]:
        return await self._in_thread(self._files.volume_bytes, pod_uid)

    async def pods_with_files(self) -> frozenset[str]:
        return await self._in_thread(self._files.pods_with_files) | await self.volumes.pods_with_mounts()

    async def grpc_health(self, host: str, port: int, service: str) -> None:
        from orchestr8.worker.agent.host import grpc_health  # most workers never need h2

        await grpc_health.check(host, port, service)

    async def tcp_connect(self, host: str, port: int) -> None:
        try:
            stream = await http_probe.connect(host, port)
        except OSError as error:
            raise ProbeFailed(f"dial tcp {host}:{port}: {http_probe.failure_reason(error)}") from error
        await stream.aclose()

    async def listening_sockets(self, pid: int) -> set[ListeningSocket]:
        return await self._in_thread(listening_sockets, pid)

    async def is_idle_server(self, pid: int) -> bool:
        return await self._in_thread(is_idle_server, pid)

    async def answers_ping(self, ip: str) -> bool:
        return await ping.is_reachable(ip)

    async def http_get(self, request: HttpRequest) -> tuple[int, str]:
        return await http_probe.get(request)

    async def _in_thread(self, function: Callable[..., T], *arguments: Any) -> T:
        return await trio.to_thread.run_sync(functools.partial(function, *arguments), limiter=self._limiter)

    async def _volume_operation(self, function: Callable[..., T], *arguments: Any) -> T:
        with volume_failures():
            return await self._in_thread(function, *arguments)


async def open_host(state: Path, run: Path, random: Random, volume_group: str = "") -> LinuxHost:
    """Create the directories under ``state`` and ``run``, and return the host.

    Raises VolumeFailed if ``run`` is on a disk and a tmpfs cannot be mounted there.
    """
    keys = await trio.to_thread.run_sync(EncryptionKeys, state / "pki", random)
    files, volumes = HostFiles(state, run / "volumes", keys), LinuxVolumes(state, run, volume_group)
    await trio.to_thread.run_sync(files.prepare)
    await trio.to_thread.run_sync(volumes.prepare)
    return LinuxHost(state, files, volumes)


def _facts(state: Path) -> HostFacts:
    return HostFacts(
        boot_id=_read_text("/proc/sys/kernel/random/boot_id").strip(),
        machine_id=_read_text("/etc/machine-id").strip(),
        hostname=socket.gethostname(),
        cpu_count=len(os.sched_getaffinity(0)),
        memory_bytes=measure.memory_total(),
        storage_bytes=shutil.disk_usage(state).total,
        architecture=_ARCHITECTURES.get(platform.machine(), platform.machine()),
        kernel_version=platform.release(),
        confines_builds=can_confine_builds(),
        huge_pages=measure.huge_pages(),
        os_image=own_system().name,
        authorities=own_system().distribution.authorities,
        app_armor=_read_text("/sys/module/apparmor/parameters/enabled").startswith("Y")
        and not mapped_ids().is_unprivileged,
    )


def _read_text(path: str) -> str:
    try:
        return Path(path).read_text(errors="replace")
    except FileNotFoundError:
        return ""


def ssh_ports_in(texts: Iterable[str]) -> frozenset[int]:
    """Return the ports set in sshd_config(5) texts. Empty means the default, 22."""
    return frozenset(int(number) for text in texts for number in _PORT.findall(text))


def configured_ssh_ports(directory: Path) -> frozenset[int]:
    """Return the host's SSH ports, which pods and Services must not take over. Blocking."""
    files = [directory / "sshd_config", *sorted(directory.glob("sshd_config.d/*.conf"))]
    return ssh_ports_in(file.read_text(errors="replace") for file in files if file.is_file())
