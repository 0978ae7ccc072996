"""A JSON file that keeps device assignments across restarts of the worker. Methods raise VolumeFailed."""

from __future__ import annotations

from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures
from orchestr8.worker.agent.plugins.directory import OWN_FILES

T = TypeVar("T")


class DeviceCheckpoint:
    def __init__(self, kubelet_dir: str, name: str) -> None:
        self._path = Path(kubelet_dir, OWN_FILES, name)
        self._writing = trio.Lock()

    async def load(self, value_type: type[T]) -> T:
        """Return the saved dict, or an empty one."""
        with volume_failures():
            path = trio.Path(self._path)
            data = await path.read_bytes() if await path.exists() else b"{}"
        try:
            return msgspec.json.decode(data, type=value_type)
        except msgspec.MsgspecError as error:
            raise VolumeFailed(f"{self._path} is corrupt ({error}): delete it and reboot the host") from error

    async def save(self, value: object) -> None:
        async with self._writing:
            with volume_failures():
                await trio.to_thread.run_sync(replace_file, self._path, msgspec.json.encode(value))
