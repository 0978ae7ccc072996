"""Reads container resource usage from cgroups and files. Podman is queried only for their locations."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec
import trio

from orchestr8.util.trees import BLOCK_BYTES, disk_bytes
from orchestr8.worker.cgroups import ControlGroup
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    ContainerPhase,
    ContainerStats,
    ContainerStorage,
    OomRank,
    RuntimeContainer,
)
from orchestr8.worker.runtime.client import PodmanClient
from orchestr8.worker.runtime.oom_scores import apply_rank
from orchestr8.worker.runtime.podman_containers import PodmanContainers


class _ContainerPaths(msgspec.Struct, frozen=True):
    layer: str
    log: str


class PodmanStats:
    """Measures the running containers."""

    def __init__(self, client: PodmanClient, containers: PodmanContainers) -> None:
        self._client = client
        self._containers = containers
        self._groups: dict[str, tuple[int, ControlGroup]] = {}  # container ID -> (PID, its cgroup)
        self._paths: dict[str, _ContainerPaths] = {}

    async def containers(self) -> list[ContainerStats]:
        pods, is_alive = self._containers.pods, self._containers.watcher.process_alive
        running = [
            (state, pods[state.id])
            for state in self._containers.states.values()
            if state.phase is ContainerPhase.RUNNING and state.name and state.id in pods and is_alive(state.id)
        ]
        return await trio.to_thread.run_sync(self._read, running)

    async def rank_for_oom(self, ranks: Mapping[str, OomRank]) -> None:
        groups = [(self._groups[each][1], rank) for each, rank in ranks.items() if each in self._groups]
        await trio.to_thread.run_sync(_apply_ranks, groups)

    async def storage(self, container_id: str) -> ContainerStorage:
        return await trio.to_thread.run_sync(_storage, await self._find_paths(container_id))

    async def writable_layer(self, container_id: str) -> str:
        return (await self._find_paths(container_id)).layer

    async def _find_paths(self, container_id: str) -> _ContainerPaths:
        if container_id not in self._paths:
            try:
                container = (await self._client.call("GET", f"/containers/{container_id}/json")).json()
            except ContainerNotFound:
                return _ContainerPaths("", "")
            layer = ((container.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir") or ""
            log = ((container.get("HostConfig") or {}).get("LogConfig") or {}).get("Path") or ""
            self._paths[container_id] = _ContainerPaths(layer, log)
        return self._paths[container_id]

    def forget(self, container_id: str) -> None:
        self._groups.pop(container_id, None)
        self._paths.pop(container_id, None)

    def _read(self, running: Iterable[tuple[RuntimeContainer, str]]) -> list[ContainerStats]:
        usage = []
        for state, pod_uid in running:
            pid, group = self._groups.get(state.id, (0, None))
            if pid != state.pid or group is None:
                group = ControlGroup.of(state.pid)
                if group is None:
                    continue
                self._groups[state.id] = (state.pid, group)
            cpu, memory = group.cpu_nanoseconds(), group.memory_usage()
            if cpu is None or memory is None:
                continue  # the container has just exited
            usage.append(
                ContainerStats(
                    id=state.id,
                    pod_uid=pod_uid,
                    name=state.name,
                    cpu_nanoseconds=cpu,
                    memory_bytes=memory[0],
                    unreclaimable_bytes=memory[1],
                    processes=group.processes() or 0,
                )
            )
        return usage


def _apply_ranks(groups: Iterable[tuple[ControlGroup, OomRank]]) -> None:
    for group, rank in groups:
        apply_rank(group, rank)


def _storage(paths: _ContainerPaths) -> ContainerStorage:
    log = Path(paths.log)
    logs = (entry for entry in log.parent.glob(f"{glob.escape(log.name)}*")) if paths.log else ()
    inodes = {(stat.st_dev, stat.st_ino): stat.st_blocks * BLOCK_BYTES for stat in _stats(logs)}
    return ContainerStorage(
        writable_bytes=disk_bytes(paths.layer) if paths.layer else 0, log_bytes=sum(inodes.values())
    )


def _stats(files: Iterable[Path]) -> Iterable[os.stat_result]:
    for file in files:
        try:
            yield file.lstat()
        except OSError:
            continue
