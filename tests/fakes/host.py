"""An in-memory host for the simulation and the agent tests. It outlives the agent, as a disk does."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from orchestr8.distributions.updates import UpdaterProblem
from orchestr8.util.listening_sockets import ListeningSocket
from orchestr8.worker.agent.host.base import (
    FileSystem,
    HostFacts,
    HostMeasurement,
    HttpRequest,
    ProbeFailed,
    VolumeFile,
)
from orchestr8.worker.agent.host.cdi import AdaptedDevices, adapt_devices
from orchestr8.worker.agent.host.devices import HostDevices
from orchestr8.worker.agent.host.proxy_files import ProxyReport
from orchestr8.worker.agent.host.volumes.base import VolumeHost, volume_failures
from tests.fakes.blobs import FakeBlobs
from tests.fakes.file_store import FakeFolder
from tests.fakes.volumes import FakeVolumes

GIB = 1024**3


class FakeHost:
    """A fake host.

    ``http`` returns the status for a probe or raises ProbeFailed. ``files`` maps (pod UID, volume) to files.
    ``reaches`` returns whether another host's address responds to pings.
    ``sockets`` returns what the pod of a process listens on.
    """

    def __init__(self, *, boot_id: str = "boot-1", cpu_count: int = 4, memory_bytes: int = 8 * GIB) -> None:
        self.boot_id = boot_id
        self.volumes: VolumeHost = FakeVolumes()
        self.saved: dict[str, bytes] = {}
        self.blobs = FakeBlobs()
        self.deleted_logs = FakeFolder()
        self.files: dict[tuple[str, str], Mapping[str, VolumeFile]] = {}
        self.haproxy = True
        self.updated_in_boot = ""
        self.updater_faults: list[UpdaterProblem] = []
        self.found = HostDevices()
        self.resolver = "nameserver 192.0.2.53\n"
        self.http: Callable[[HttpRequest], int] = lambda request: 200
        self.sockets: Callable[[int], set[ListeningSocket]] = lambda pid: set()
        self.has_clients = False
        self.reaches: Callable[[str], bool] = lambda ip: False
        self._cpu_count = cpu_count
        self._memory_bytes = memory_bytes
        self.memory_used_bytes = memory_bytes // 2
        self.storage_available_bytes = self.volume_disk_available_bytes = 50 * GIB

    async def facts(self) -> HostFacts:
        await trio.lowlevel.checkpoint()
        return HostFacts(
            boot_id=self.boot_id,
            machine_id="machine",
            hostname="host",
            cpu_count=self._cpu_count,
            memory_bytes=self._memory_bytes,
            storage_bytes=100 * GIB,
            architecture="amd64",
            kernel_version="6.12",
            os_image="Fake Linux",
        )

    async def measure(self, image_dir: str) -> HostMeasurement:
        await trio.lowlevel.checkpoint()
        available = self._memory_bytes - self.memory_used_bytes
        disk = FileSystem(
            total_bytes=100 * GIB, available_bytes=self.storage_available_bytes, inodes=1_000_000, inodes_free=900_000
        )
        return HostMeasurement(
            memory_bytes=self._memory_bytes,
            memory_available_bytes=available,
            memory_used_bytes=self.memory_used_bytes,
            node=disk,
            images=disk,
            pids=32_768,
            pids_available=30_000,
            cpu_nanoseconds=int(trio.current_time() * 1e8),
        )

    async def file_system(self, directory: str) -> FileSystem:
        await trio.lowlevel.checkpoint()
        available_bytes = self.volume_disk_available_bytes
        return FileSystem(total_bytes=100 * GIB, available_bytes=available_bytes, inodes=0, inodes_free=0)

    async def disk_holders(self, directory: str, image_dir: str) -> tuple[str, Mapping[str, int]]:
        await trio.lowlevel.checkpoint()
        return "/", {}

    async def remove_rotated_logs(self, directory: str) -> bool:
        await trio.lowlevel.checkpoint()
        return False

    async def pod_bytes(self, pod_uid: str) -> int:
        await trio.lowlevel.checkpoint()
        own = [files for (uid, _), files in self.files.items() if uid == pod_uid]
        return sum(len(file.data) for files in own for file in files.values())

    async def volume_bytes(self, pod_uid: str) -> Mapping[str, int]:
        await trio.lowlevel.checkpoint()
        own = {volume: files for (uid, volume), files in self.files.items() if uid == pod_uid}
        return {volume: sum(len(file.data) for file in files.values()) for volume, files in own.items()}

    async def resolv_conf(self) -> str:
        await trio.lowlevel.checkpoint()
        return self.resolver

    async def ssh_ports(self) -> frozenset[int]:
        await trio.lowlevel.checkpoint()
        return frozenset()

    async def hosts_file(self) -> str:
        await trio.lowlevel.checkpoint()
        return "127.0.0.1\tlocalhost\n"

    async def devices(self, patterns: tuple[str, ...]) -> HostDevices:
        await trio.lowlevel.checkpoint()
        return self.found

    async def prepare_cdi(self, devices: tuple[str, ...], podman_version: str) -> AdaptedDevices:
        await trio.lowlevel.checkpoint()
        with volume_failures():
            return adapt_devices(devices, self.found.cdi, podman_version)

    async def reboot_reason(self) -> str:
        return "updates were installed since it booted" if self.updated_in_boot == self.boot_id else ""

    async def updater_problems(self) -> list[UpdaterProblem]:
        return self.updater_faults

    async def has_haproxy(self) -> bool:
        return self.haproxy

    async def own_image(self, reference: str) -> bytes | None:
        await trio.lowlevel.checkpoint()
        return None

    async def load(self, name: str) -> bytes | None:
        await trio.lowlevel.checkpoint()
        return self.saved.get(name)

    async def save(self, name: str, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        self.saved[name] = data

    async def save_encrypted(self, name: str, data: bytes, key_generation: int) -> None:
        await self.save(name, data)

    async def empty_dir(self, pod_uid: str, volume: str, in_memory: bool, size_bytes: int) -> str:
        await trio.lowlevel.checkpoint()
        self.files.setdefault((pod_uid, volume), {})
        return f"/fake/{pod_uid}/{volume}"

    async def host_path(self, path: str, kind: str) -> None:
        await trio.lowlevel.checkpoint()

    async def write_files(self, pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
        await trio.lowlevel.checkpoint()
        self.files[(pod_uid, volume)] = dict(files)
        return f"/fake/{pod_uid}/{volume}"

    async def write_pod_file(self, pod_uid: str, name: str, data: bytes) -> str:
        await trio.lowlevel.checkpoint()
        self.files[(pod_uid, name)] = {name: VolumeFile(data, 0o644)}
        return f"/fake/{pod_uid}/{name}"

    async def scratch_file(self, pod_uid: str, name: str) -> str:
        return await self.write_pod_file(pod_uid, name, b"")

    async def read_volume_file(self, pod_uid: str, volume: str, path: str) -> bytes:
        await trio.lowlevel.checkpoint()
        file = self.files.get((pod_uid, volume), {}).get(path)
        return file.data if file is not None else b""

    async def read_pod_file(self, pod_uid: str, name: str, limit_bytes: int) -> bytes:
        await trio.lowlevel.checkpoint()
        file = self.files.get((pod_uid, name), {}).get(name)
        return file.data[:limit_bytes] if file is not None else b""

    async def write_proxy_holds(self, pod_uid: str, text: str) -> bool:
        await trio.lowlevel.checkpoint()
        return True

    async def wake_proxy(self, pod_uid: str) -> None:
        await trio.lowlevel.checkpoint()

    async def read_proxy_reports(self, pod_uid: str) -> list[ProxyReport]:
        await trio.lowlevel.checkpoint()
        return []

    async def follow_proxy_uses(self, pod_uid: str, on_use: object) -> None:
        await trio.sleep_forever()

    async def remove_pod(self, pod_uid: str) -> None:
        await self.volumes.unmount(pod_uid)
        self.files = {key: value for key, value in self.files.items() if key[0] != pod_uid}

    async def pods_with_files(self) -> frozenset[str]:
        await trio.lowlevel.checkpoint()
        return frozenset(uid for uid, _ in self.files) | await self.volumes.pods_with_mounts()

    async def http_get(self, request: HttpRequest) -> tuple[int, str]:
        await trio.sleep(0.002)
        return self.http(request), ""

    async def grpc_health(self, host: str, port: int, service: str) -> None:
        await trio.sleep(0.002)
        status = self.http(HttpRequest(scheme="grpc", host=host, port=port, path=service))
        if status != 200:
            raise ProbeFailed("service unhealthy (responded with 'NOT_SERVING')")

    async def tcp_connect(self, host: str, port: int) -> None:
        await trio.sleep(0.002)
        status = self.http(HttpRequest(scheme="tcp", host=host, port=port, path=""))
        if status != 200:
            raise ProbeFailed(f"dial tcp {host}:{port}: connection refused")

    async def listening_sockets(self, pid: int) -> set[ListeningSocket]:
        return self.sockets(pid)

    async def is_idle_server(self, pid: int) -> bool:
        return not self.has_clients

    async def answers_ping(self, ip: str) -> bool:
        await trio.sleep(0.002)
        return self.reaches(ip)
