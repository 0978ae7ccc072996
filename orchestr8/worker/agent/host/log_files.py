"""Opens files and lists directories under the host's /var/log for the kubelet's /logs endpoint. Blocking.

A pod that mounts the directory can plant symlinks in it. The path is therefore checked after resolution, on the same
descriptor that is then read.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import BinaryIO

from orchestr8.errors import NotFound
from orchestr8.util.descriptors import closing_fd


def open_below(directory: Path, relative: str) -> BinaryIO | list[str]:
    """Open a regular file, or list a directory in order with a slash after each subdirectory. Raises NotFound."""
    try:
        with closing_fd(os.open(directory / relative.lstrip("/"), os.O_PATH | os.O_CLOEXEC)) as descriptor:
            held, mode = Path(f"/proc/self/fd/{descriptor}"), os.fstat(descriptor).st_mode
            if held.readlink().is_relative_to(directory.resolve()):
                if stat.S_ISDIR(mode):
                    with os.scandir(held) as entries:
                        return sorted(each.name + "/" * each.is_dir(follow_symlinks=False) for each in entries)
                if stat.S_ISREG(mode):
                    return held.open("rb", buffering=0)
    except (OSError, ValueError) as error:
        raise NotFound("404 page not found") from error
    raise NotFound("404 page not found")
