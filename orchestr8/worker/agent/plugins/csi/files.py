"""The records and mount points of CSI volumes in the kubelet directory. Blocking; methods raise OSError.

Nothing here deletes recursively, so a mount that a driver left behind never loses data. Mounts are looked up in the
mount table, because ``stat`` hangs on a volume whose server is down.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Mapping
from pathlib import Path

import msgspec

from orchestr8.util.atomic_files import replace_file, sync_directory
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.csi.mounts import sha256
from orchestr8.worker.agent.plugins.csi.steps import CsiRecord
from orchestr8.worker.agent.plugins.directory import OWN_FILES

_DESCRIPTION = "vol_data.json"  # the kubelet's record, which some drivers read


class CsiFiles:
    def __init__(self, root: str) -> None:
        self.root = root
        self._records = Path(root, OWN_FILES)
        self._parents_lock = threading.Lock()  # volumes of one pod share parent directories

    def load(self) -> list[CsiRecord]:
        """Return the saved records. Raises VolumeFailed, because ignoring one could mount its volume on two nodes."""
        records, mount_points = [], self.mount_points()
        for path in self._records.glob("csi-*.json"):
            try:
                records.append(msgspec.json.decode(path.read_bytes(), type=CsiRecord).verified(mount_points))
            except msgspec.MsgspecError as error:
                raise VolumeFailed(f"{path} is corrupt ({error}): delete it and reboot the host") from error
        return records

    def save(self, record: CsiRecord) -> None:
        path = self._records / f"csi-{sha256(record.unique_name)}.json"
        if record.is_empty:
            path.unlink(missing_ok=True)
            sync_directory(self._records)
        else:
            replace_file(path, msgspec.json.encode(record))

    def mount_points(self) -> set[str]:
        real_root = Path(self.root).resolve()
        return {self.root + each.removeprefix(str(real_root)) for each in kernel.mounted_below(real_root)}

    def is_mounted(self, path: str) -> bool:
        """Return whether anything is mounted at or below the path."""
        return any(f"{each}/".startswith(f"{path}/") for each in self.mount_points())

    def prepare(self, path: str, description: Mapping[str, str], is_staging: bool) -> None:
        """Create a staging directory, or the parent of a target, which the driver must create itself."""
        parent = Path(path).parent
        with self._parents_lock:
            parent.mkdir(mode=0o750, parents=True, exist_ok=True)
            if description:
                replace_file(parent / _DESCRIPTION, msgspec.json.encode(description))
        if is_staging:
            with contextlib.suppress(FileExistsError):
                Path(path).mkdir(mode=0o750)

    def remove(self, path: str) -> None:
        """Remove a mount point and the parents that become empty. Raises VolumeFailed if it is still mounted."""
        if self.is_mounted(path):
            raise VolumeFailed(f"{path} is still mounted")
        point = Path(path)
        with self._parents_lock, contextlib.suppress(OSError):  # stops at the first directory that is not empty
            (point.parent / _DESCRIPTION).unlink(missing_ok=True)
            with contextlib.suppress(FileNotFoundError):
                if point.is_symlink() or (not point.is_dir() and not point.stat().st_size):
                    point.unlink()
                else:
                    point.rmdir()
            # Drivers bind-mount the upper directories, so those must stay.
            for parent in point.parents[: 4 if point.is_relative_to(f"{self.root}/pods") else 1]:
                if parent.name != "staging":
                    parent.rmdir()
