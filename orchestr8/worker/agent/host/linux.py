"""Serves the real host: facts from /proc, files through files.py in threads, probes over TCP.

Values are read where Kubernetes' kubelet reads them: MemAvailable, the file system of the state folder, pid_max.
"""

from __future__ import annotations

import functools
import os
import platform
import re
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import trio

from orchestr8.api.cluster.ingress_settings import CADDY_IMAGE, HAPROXY_IMAGE
from orchestr8.doctor.facts import resolv_conf
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.rpc import ping
from orchestr8.worker.agent.host import grpc_health, http_probe, measure, own_images
from orchestr8.worker.agent.host.base import HostFacts, HostMeasurement, HttpRequest, ProbeFailed, VolumeFile
from orchestr8.worker.agent.host.blobs import FolderBlobs
from orchestr8.worker.agent.host.devices import HostDevices, find_devices
from orchestr8.worker.agent.host.files import HostFiles
from orchestr8.worker.agent.host.folder import DiskFolder
from orchestr8.worker.agent.host.volumes import host_paths
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost, volume_failures
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes

T = TypeVar("T")

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "riscv64": "riscv64", "ppc64le": "ppc64le"}
_OWN_IMAGES: Mapping[str, Callable[[str], bytes | None]] = {
    HAPROXY_IMAGE: partial(own_images.proxy_image, program=own_images.HAPROXY),
    CADDY_IMAGE: partial(own_images.proxy_image, program=own_images.CADDY),
    own_images.EXAMPLE_IMAGE: own_images.example_image,
}
_THREADS = 4
_PORT = re.compile(r"^\s*(?:port\s+|listenaddress\s+(?:\[\S+\]|[^\s:\[]+):)(\d{1,5})\b", re.IGNORECASE | re.MULTILINE)


class LinuxHost:
    """Serves ``Host`` on this machine; its files live below ``state``."""

    def __init__(self, state: Path, files: HostFiles, volumes: LinuxVolumes) -> None:
        self.volumes: VolumeHost = volumes
        self._state = state
        self._files = files
        self.blobs = FolderBlobs(state / "image-blobs")
        self.deleted_logs = DiskFolder(state / "deleted-logs")
        self._limiter = trio.CapacityLimiter(_THREADS)

    async def facts(self) -> HostFacts:
        return await self._thread(_facts, self._state)

    async def measure(self, image_folder: str) -> HostMeasurement:
        return await self._thread(measure.measure, self._state, image_folder)

    async def pod_bytes(self, pod_uid: str) -> int:
        return await self._thread(self._files.pod_bytes, pod_uid)

    async def resolv_conf(self) -> str:
        return await self._thread(resolv_conf)

    async def ssh_ports(self) -> frozenset[int]:
        return await self._thread(configured_ssh_ports, Path("/etc/ssh"))

    async def hosts_file(self) -> str:
        return await self._thread(_text, "/etc/hosts")

    async def devices(self, patterns: tuple[str, ...]) -> HostDevices:
        return await self._thread(find_devices, patterns)

    async def has_haproxy(self) -> bool:
        return await self._thread(shutil.which, own_images.HAPROXY) is not None

    async def own_image(self, reference: str) -> bytes | None:
        make = _OWN_IMAGES.get(reference)
        if make is None:
            return None
        try:
            made = await self._thread(make, reference)
        except (OSError, subprocess.SubprocessError) as error:
            raise VolumeFailed(f"{reference} cannot be made of this node's files: {error}") from error
        if made is None:
            raise VolumeFailed("install the Debian package haproxy on this node: the ingress proxy is made of it")
        return made

    async def load(self, name: str) -> bytes | None:
        return await self._thread(self._files.load, name)

    async def save(self, name: str, data: bytes) -> None:
        await self._volume(self._files.save, name, data)

    async def save_encrypted(self, name: str, data: bytes, key_generation: int) -> None:
        await self._volume(self._files.save_encrypted, name, data, key_generation)

    async def empty_dir(self, pod_uid: str, volume: str, in_memory: bool, size_bytes: int) -> str:
        return await self._volume(self._files.empty_dir, pod_uid, volume, in_memory, size_bytes)

    async def host_path(self, path: str, kind: str) -> None:
        await self._volume(host_paths.ensure, path, kind)

    async def write_files(self, pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
        return await self._volume(self._files.write_files, pod_uid, volume, files, in_memory)

    async def write_pod_file(self, pod_uid: str, name: str, data: bytes) -> str:
        return await self._volume(self._files.write_pod_file, pod_uid, name, data)

    async def scratch_file(self, pod_uid: str, name: str) -> str:
        return await self._volume(self._files.scratch_file, pod_uid, name)

    async def read_pod_file(self, pod_uid: str, name: str, limit_bytes: int) -> bytes:
        return await self._thread(self._files.read_pod_file, pod_uid, name, limit_bytes)

    async def read_volume_file(self, pod_uid: str, volume: str, path: str) -> bytes:
        return await self._thread(self._files.read_volume_file, pod_uid, volume, path)

    async def remove_pod(self, pod_uid: str) -> None:
        await self.volumes.unmount(pod_uid)
        await self._volume(self._files.remove_pod, pod_uid)

    async def volume_bytes(self, pod_uid: str) -> Mapping[str, int]:
        return await self._thread(self._files.volume_bytes, pod_uid)

    async def pods_with_files(self) -> frozenset[str]:
        return await self._thread(self._files.pods_with_files) | await self.volumes.pods_with_mounts()

    async def grpc_health(self, host: str, port: int, service: str) -> None:
        try:
            async with await http_probe.connect(host, port) as stream:
                problem = await grpc_health.check(stream, f"{host}:{port}", service)
        except OSError as error:
            raise ProbeFailed(f"grpc {host}:{port}: {http_probe.failure_reason(error)}") from error
        except (grpc_health.BadAnswer, trio.BrokenResourceError) as error:
            raise ProbeFailed(f"grpc {host}:{port}: {error}") from error
        if problem:
            raise ProbeFailed(problem)

    async def tcp_connect(self, host: str, port: int) -> None:
        try:
            stream = await http_probe.connect(host, port)
        except OSError as error:
            raise ProbeFailed(f"dial tcp {host}:{port}: {http_probe.failure_reason(error)}") from error
        await stream.aclose()

    async def answers_ping(self, ip: str) -> bool:
        return await ping.is_reachable(ip)

    async def http_get(self, request: HttpRequest) -> tuple[int, str]:
        return await http_probe.get(request)

    async def _thread(self, function: Callable[..., T], *arguments: Any) -> T:
        return await trio.to_thread.run_sync(functools.partial(function, *arguments), limiter=self._limiter)

    async def _volume(self, function: Callable[..., T], *arguments: Any) -> T:
        with volume_failures():
            return await self._thread(function, *arguments)


async def open_host(state: Path, run: Path, chance: Random) -> LinuxHost:
    """Make the folders below both, and open the host. Raises VolumeFailed when ``run`` is on a disk and no tmpfs can be
    mounted there."""
    keys = await trio.to_thread.run_sync(EncryptionKeys, state / "pki", chance)
    files, volumes = HostFiles(state, run / "volumes", keys), LinuxVolumes(state, run)
    await trio.to_thread.run_sync(files.prepare)
    await trio.to_thread.run_sync(volumes.prepare)
    return LinuxHost(state, files, volumes)


def _facts(state: Path) -> HostFacts:
    release = dict(line.split("=", 1) for line in _text("/etc/os-release").splitlines() if "=" in line)
    return HostFacts(
        boot_id=_text("/proc/sys/kernel/random/boot_id").strip(),
        machine_id=_text("/etc/machine-id").strip(),
        hostname=socket.gethostname(),
        cpu_count=len(os.sched_getaffinity(0)),
        memory_bytes=measure.memory_total(),
        storage_bytes=shutil.disk_usage(state).total,
        architecture=_ARCHITECTURES.get(platform.machine(), platform.machine()),
        kernel_version=platform.release(),
        huge_pages=measure.huge_pages(),
        os_image=release.get("PRETTY_NAME", "Linux").strip('"'),
        app_armor=_text("/sys/module/apparmor/parameters/enabled").startswith("Y"),
    )


def _text(path: str) -> str:
    try:
        return Path(path).read_text(errors="replace")
    except FileNotFoundError:
        return ""


def ssh_ports_in(texts: Iterable[str]) -> frozenset[int]:
    """Return the ports that texts of sshd_config(5) name. Empty: they name none, and it is 22."""
    return frozenset(int(number) for text in texts for number in _PORT.findall(text))


def configured_ssh_ports(folder: Path) -> frozenset[int]:
    """Return where this host's SSH listens: no pod or Service may take these ports from its owner. Blocking."""
    files = [folder / "sshd_config", *sorted(folder.glob("sshd_config.d/*.conf"))]
    return ssh_ports_in(file.read_text(errors="replace") for file in files if file.is_file())
