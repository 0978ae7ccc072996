"""A JSON file that keeps device assignments across restarts of the worker. Methods raise VolumeFailed."""

from __future__ import annotations

from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures
from orchestr8.worker.agent.plugins.directory import OWN_FILES, open_below, read_own_file

T = TypeVar("T")


class DeviceCheckpoint:
    def __init__(self, kubelet_dir: str, name: str) -> None:
        self._root, self._name = Path(kubelet_dir), name
        self._writing = trio.Lock()

    async def load(self, value_type: type[T]) -> T:
        """Return the saved dict, or an empty one."""
        with volume_failures():
            data = await trio.to_thread.run_sync(self._read)
        try:
            return msgspec.json.decode(data, type=value_type)
        except msgspec.MsgspecError as error:
            path = self._root / OWN_FILES / self._name
            raise VolumeFailed(f"{path} is corrupt ({error}): delete it and reboot the host") from error

    async def save(self, value: object) -> None:
        async with self._writing:
            with volume_failures():
                await trio.to_thread.run_sync(self._write, msgspec.json.encode(value))

    def _read(self) -> bytes:
        try:
            return read_own_file(self._root, self._name)
        except FileNotFoundError:
            return b"{}"

    def _write(self, data: bytes) -> None:
        with open_below(self._root, OWN_FILES) as own:
            replace_file(own.path / self._name, data)
