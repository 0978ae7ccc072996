"""Directory trees that are deeper than Python can recurse."""

from __future__ import annotations

import os

DEPTH = 1_100


def nest_directories(root, depth=DEPTH, name="d", content=b"bottom"):
    """Create nested directories, with the file ``file`` in the deepest. The path may be longer than PATH_MAX."""
    current = os.open(root, os.O_RDONLY)
    try:
        for _ in range(depth):
            os.mkdir(name, dir_fd=current)
            parent, current = current, os.open(name, os.O_RDONLY, dir_fd=current)
            os.close(parent)
        with open("file", "wb", opener=lambda path, flags: os.open(path, flags, 0o644, dir_fd=current)) as file:
            file.write(content)
    finally:
        os.close(current)
