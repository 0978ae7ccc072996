"""The anonymous volumes of the fake runtime. ``files`` has what containers have appended there, by directory."""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.worker.runtime.base import RuntimeFailed


class FakeAnonymousVolumes:
    """``paths_of`` returns a container's VOLUME paths without a mount. It raises ContainerNotFound."""

    def __init__(self, paths_of: Callable[[str], list[str]], is_running: Callable[[str], bool]) -> None:
        self.files: dict[str, list[bytes]] = {}
        self.kept: dict[str, tuple[str, str]] = {}
        self._paths_of, self._is_running = paths_of, is_running

    def append(self, container_id: str, file: str, data: bytes) -> bool:
        path = max((each for each in self._paths_of(container_id) if file.startswith(f"{each}/")), default="")
        if path:
            self.files.setdefault(_directory(container_id, path), []).append(data)
        return bool(path)

    async def directories(self, container_id: str) -> dict[str, str]:
        await trio.lowlevel.checkpoint()
        return {each: _directory(container_id, each) for each in self._paths_of(container_id)}

    async def keep(self, container_id: str, path: str, key: str) -> None:
        self.kept[key] = container_id, (await self.directories(container_id))[path]

    async def find_kept(self, key: str) -> str:
        await trio.lowlevel.checkpoint()
        container_id, directory = self.kept.get(key, ("", ""))
        if self._is_running(container_id):
            raise RuntimeFailed("the previous container is still using the files")
        return directory

    async def release(self, key: str) -> None:
        await trio.lowlevel.checkpoint()
        self.kept.pop(key, None)


def _directory(container_id: str, path: str) -> str:
    return f"/fake/anonymous/{container_id}{path}"
