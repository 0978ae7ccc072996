"""Opens the files and lists the folders below the host's /var/log for the kubelet's /logs. Blocking.

A pod that mounts the folder can leave links in it. So what a path leads to is checked after it was resolved, on the
descriptor that is then read.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import BinaryIO

from orchestr8.errors import NotFound


def open_below(folder: Path, relative: str) -> BinaryIO | list[str]:
    """Return a regular file, opened, or the sorted names in a folder (of folders with a slash). Raises NotFound."""
    try:
        descriptor = os.open(folder / relative.lstrip("/"), os.O_PATH | os.O_CLOEXEC)
        try:
            held, mode = Path(f"/proc/self/fd/{descriptor}"), os.fstat(descriptor).st_mode
            if held.readlink().is_relative_to(folder.resolve()):
                if stat.S_ISDIR(mode):
                    with os.scandir(held) as entries:
                        return sorted(each.name + "/" * each.is_dir(follow_symlinks=False) for each in entries)
                if stat.S_ISREG(mode):
                    return held.open("rb", buffering=0)
        finally:
            os.close(descriptor)
    except (OSError, ValueError) as error:
        raise NotFound("404 page not found") from error
    raise NotFound("404 page not found")
