"""An in-memory file store. It outlives the agent, as a disk does."""

from __future__ import annotations

import trio

from orchestr8.worker.agent.host.volumes.base import VolumeFailed


class FakeFolder:
    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.is_full = False

    async def sizes(self) -> dict[str, int]:
        await trio.lowlevel.checkpoint()
        return {name: len(data) for name, data in self.files.items()}

    async def read(self, name: str, offset: int, count: int) -> bytes:
        await trio.lowlevel.checkpoint()
        if name not in self.files:
            raise VolumeFailed(f"No such file or directory: {name}")
        return self.files[name][offset : offset + count]

    async def write(self, name: str, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        if self.is_full:
            raise VolumeFailed(f"No space left on device: {name}")
        self.files[name] = data

    async def remove(self, name: str) -> None:
        await trio.lowlevel.checkpoint()
        self.files.pop(name, None)
