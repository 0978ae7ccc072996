"""The records and mount points of CSI volumes in the kubelet directory. Blocking; methods raise OSError.

Nothing here deletes recursively, so a mount that a driver left behind never loses data. Mounts are looked up in the
mount table, because ``stat`` hangs on a volume whose server is down.
"""

from __future__ import annotations

import contextlib
import fnmatch
import stat
import threading
from collections.abc import Mapping
from pathlib import Path

import msgspec

from orchestr8.util.atomic_files import replace_file, sync_directory
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.csi.mounts import sha256
from orchestr8.worker.agent.plugins.csi.steps import CsiRecord
from orchestr8.worker.agent.plugins.directory import OWN_FILES, open_below, read_own_file

_DESCRIPTION = "vol_data.json"  # the kubelet's record, which some drivers read


class CsiFiles:
    def __init__(self, root: str) -> None:
        self.root = root
        self._root = Path(root)
        self._parents_lock = threading.Lock()  # volumes of one pod share parent directories

    def load(self) -> list[CsiRecord]:
        """Return the saved records. Raises VolumeFailed, because ignoring one could mount its volume on two nodes."""
        records, mount_points = [], self.mount_points()
        with open_below(self._root, OWN_FILES) as own:
            names = fnmatch.filter(own.names(), "csi-*.json")
        for name in names:
            try:
                record = msgspec.json.decode(read_own_file(self._root, name), type=CsiRecord)
                records.append(record.verified(mount_points))
            except msgspec.MsgspecError as error:
                path = self._root / OWN_FILES / name
                raise VolumeFailed(f"{path} is corrupt ({error}): delete it and reboot the host") from error
        return records

    def save(self, record: CsiRecord) -> None:
        with open_below(self._root, OWN_FILES) as own:
            path = own.path / f"csi-{sha256(record.unique_name)}.json"
            if record.is_empty:
                path.unlink(missing_ok=True)
                sync_directory(own.path)
            else:
                replace_file(path, msgspec.json.encode(record))

    def mount_points(self) -> set[str]:
        real_root = self._root.resolve()
        return {self.root + each.removeprefix(str(real_root)) for each in kernel.mounted_below(real_root)}

    def is_mounted(self, path: str) -> bool:
        """Return whether anything is mounted at or below the path."""
        return any(f"{each}/".startswith(f"{path}/") for each in self.mount_points())

    def prepare(self, path: str, description: Mapping[str, str], is_staging: bool) -> None:
        """Create a staging directory, or the parent of a target, which the driver must create itself."""
        *parents, name = self._names_of(path)
        with self._parents_lock, open_below(self._root, *parents, create=True) as parent:
            if description:
                replace_file(parent.path / _DESCRIPTION, msgspec.json.encode(description))
            if is_staging:
                with contextlib.suppress(FileExistsError):
                    (parent.path / name).mkdir(mode=0o750)

    def remove(self, path: str) -> None:
        """Remove a mount point and the parents that become empty. Raises VolumeFailed if it is still mounted."""
        if self.is_mounted(path):
            raise VolumeFailed(f"{path} is still mounted")
        *parents, name = self._names_of(path)
        with self._parents_lock, contextlib.suppress(OSError):  # stops at the first directory that is not empty
            with open_below(self._root, *parents) as parent:
                (parent.path / _DESCRIPTION).unlink(missing_ok=True)
                with contextlib.suppress(FileNotFoundError):
                    status = (point := parent.path / name).lstat()
                    if stat.S_ISLNK(status.st_mode) or not (stat.S_ISDIR(status.st_mode) or status.st_size):
                        point.unlink()
                    else:
                        point.rmdir()
            # Drivers bind-mount the upper directories, so those must stay.
            for _ in range(4 if parents[0] == "pods" else 1):
                if (name := parents.pop()) != "staging":
                    with open_below(self._root, *parents) as parent:
                        (parent.path / name).rmdir()

    def _names_of(self, path: str) -> list[str]:
        """A path may come from a record, which a pod can change."""
        if not Path(path).is_relative_to(self._root) or ".." in (names := Path(path).relative_to(self._root).parts):
            raise VolumeFailed(f"{path} is outside {self.root}")
        return list(names)
