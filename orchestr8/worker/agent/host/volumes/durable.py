"""File operations that survive a power cut. Blocking."""

from __future__ import annotations

import os
from pathlib import Path

from orchestr8.worker.agent.host.volumes import kernel


def write_durably(path: Path, content: bytes) -> None:
    """Create or replace a file atomically."""
    unfinished = path.with_name(f".{path.name}")
    with unfinished.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    unfinished.replace(path)
    sync_directory(path.parent)


def sync_directory(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def sync_file_system(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        kernel.sync(descriptor)
    finally:
        os.close(descriptor)
