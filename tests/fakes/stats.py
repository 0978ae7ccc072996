"""Resource usage of fake containers: the values that a test sets, or else small defaults."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from orchestr8.worker.runtime.base import ContainerStats, ContainerStorage, OomRank, RuntimeContainer

MIB = 1024 * 1024
_CPU_SHARE = 0.01  # of one core


class FakeStats:
    """The statistics of the fake containers.

    ``running()`` returns (pod UID, state, seconds running) for each container. ``memory``, ``processes`` and
    ``written`` hold a container's usage, keyed by its name or its pod's UID.
    """

    def __init__(
        self,
        verb: Callable[[str], Awaitable[None]],
        running: Callable[[], list[tuple[str, RuntimeContainer, float]]],
    ) -> None:
        self.memory: dict[str, int] = {}
        self.processes: dict[str, int] = {}
        self.written: dict[str, int] = {}
        self._verb = verb
        self._running = running

    async def containers(self) -> list[ContainerStats]:
        await self._verb("use")
        return [
            ContainerStats(
                id=state.id,
                pod_uid=uid,
                name=state.name,
                cpu_nanoseconds=int(seconds * _CPU_SHARE * 1e9),
                memory_bytes=(memory := self.memory.get(state.name, self.memory.get(uid, 5 * MIB))),
                unreclaimable_bytes=memory,
                processes=self.processes.get(state.name, self.processes.get(uid, 2)),
            )
            for uid, state, seconds in self._running()
        ]

    async def rank_for_oom(self, ranks: Mapping[str, OomRank]) -> None:
        await self._verb("use")

    async def storage(self, container_id: str) -> ContainerStorage:
        await self._verb("storage")
        for uid, state, _ in self._running():
            if state.id == container_id:
                return ContainerStorage(writable_bytes=self.written.get(state.name, self.written.get(uid, 0)))
        return ContainerStorage()

    async def writable_layer(self, container_id: str) -> str:
        await self._verb("storage")
        return ""
