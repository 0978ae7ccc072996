"""Per-host disk images: ext4 file systems that can fill up and lose unsynced data.

To simulate a power cut, a test stops every process that uses the disk, copies the image file, kills the processes and
mounts the copy. Data that fsync has not flushed to the image is only in the page cache, so the copy lacks it. This does
not simulate a drive that acknowledges a flush and then loses the data.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.cluster.lab import Host

SIZE_MIB = 192


class Image:
    """A file system backed by ``file`` and mounted at ``place`` on ``host``."""

    def __init__(self, host: Host, file: Path, place: str) -> None:
        self._host = host
        self.file = file
        self._place = place
        self._fills = 0

    def make(self, size_mib: int = SIZE_MIB) -> None:
        """Create an empty file system and mount it."""
        with self.file.open("wb") as file:
            file.truncate(size_mib << 20)
        # No reserved blocks: masters run as root here, so they could use them and would never see a full disk.
        subprocess.run(["mkfs.ext4", "-q", "-F", "-m", "0", str(self.file)], check=True, capture_output=True)
        self._host.run(["mkdir", "-p", self._place])
        self.mount()
        self._host.run(["rmdir", f"{self._place}/lost+found"])

    def mount(self) -> None:
        self._host.run(["mount", "-o", "loop", str(self.file), self._place])

    def unmount(self) -> None:
        """Unmount the file system, which must no longer be in use."""
        self._host.run(["umount", self._place])

    def frozen_copy(self) -> Path:
        """Return a copy of the image as a power cut would leave it. Stop all writing processes first."""
        copy = self.file.with_suffix(".cut")
        subprocess.run(["cp", "--sparse=always", str(self.file), str(copy)], check=True)
        return copy

    def after_power_cut(self, copy: Path) -> None:
        """Replace the image with the copy. All processes that used it must have exited."""
        self.unmount()
        copy.replace(self.file)
        self.mount()

    # -- full disk ----------------------------------------------------------------------------------
    def fill(self, *, sparing: str = "/dev/null") -> None:
        """Fill the disk to the last byte, so that further writes get ENOSPC.

        A second call fills what was freed meanwhile. The file ``sparing`` is held open during the call, so its space
        stays free for its owner even if the owner deletes it before the call returns.
        """
        script = (
            'exec 3<"$3"; fallocate -l "$(df -B1 --output=avail "$1" | tail -n 1)" "$1/filler.$2" || true;'
            ' if cat /dev/zero >"$1/rest.$2"; then exit 1; fi'
        )
        self._fills += 1
        self._host.run(["sh", "-c", script, "fill", self._place, str(self._fills), sparing])

    def relieve(self) -> None:
        self._host.run(["sh", "-c", 'rm -f "$1"/filler.* "$1"/rest.*', "relieve", self._place])

    def free_bytes(self) -> int:
        shown = self._host.run(["df", "-B1", "--output=avail", self._place]).stdout
        return int(shown.split()[-1])
