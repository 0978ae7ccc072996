"""Say what the containers of the fake runtime use: the amounts that a test sets, or else a little that grows with
time."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from orchestr8.worker.runtime.base import ContainerStats, ContainerStorage, RuntimeContainer

MIB = 1024 * 1024
_CPU_SHARE = 0.01  # of one core


class FakeStats:
    """Measure the fake containers.

    ``running()`` returns (uid of the pod, state, seconds it has run) for each. ``memory``, ``processes`` and
    ``written`` hold what a container uses, by its name or its pod's uid.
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
                memory_bytes=self.memory.get(state.name, self.memory.get(uid, 5 * MIB)),
                processes=self.processes.get(state.name, self.processes.get(uid, 2)),
            )
            for uid, state, seconds in self._running()
        ]

    async def storage(self, container_id: str) -> ContainerStorage:
        await self._verb("storage")
        for uid, state, _ in self._running():
            if state.id == container_id:
                return ContainerStorage(writable_bytes=self.written.get(state.name, self.written.get(uid, 0)))
        return ContainerStorage()
