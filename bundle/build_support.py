"""Shared helpers of all build steps: the source directory, a cache, and running programs."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[1]

_CACHE_ENTRIES = 4  # cached results of each kind
_PACKING = (
    *("bundle/bundled.py", "bundle/binary.py"),
    *("orchestr8/release/archive.py", "orchestr8/release/tree.py"),
)


class BuildError(Exception):
    """A build step failed. The message says what to do."""


@dataclass(frozen=True, slots=True)
class Cache:
    """Cache of downloads and of the results of slow steps. ``refresh`` fetches Debian's latest packages."""

    downloads: Path
    results: Path
    refresh: bool = False

    def download(self, kind: str, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
        """Return the cached directory for these inputs, calling ``make`` to fill it if there is none."""
        return _cached(self.downloads / kind, inputs, make)

    def result(self, kind: str, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
        """Like ``download``, but the cache is also invalidated when the packing code changes."""
        return _cached(self.results / kind, [*inputs, *((SOURCE / each).read_bytes() for each in _PACKING)], make)


def run(*command: str | Path, directory: Path | None = None, environment: Mapping[str, str] | None = None) -> str:
    """Run a program and return its output. ``environment`` extends this process's. Raise BuildError."""
    whole = {**os.environ, **(environment or {})}
    try:
        done = subprocess.run(
            command, cwd=directory, env=whole, capture_output=True, text=True, umask=0o022, check=False
        )
    except FileNotFoundError as error:
        raise BuildError(f"{command[0]} is missing: run `make dist` on Debian 12 or 13") from error
    if done.returncode:
        raise BuildError(f"`{' '.join(map(str, command))}` failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _cached(directory: Path, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
    done = directory / sha256("".join(map(sha256, inputs)).encode())[:16]
    directory.mkdir(parents=True, exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            new = directory / "new"
            shutil.rmtree(new, ignore_errors=True)
            new.mkdir()
            make(new)
            new.rename(done)
        os.utime(done)
        for old in sorted(directory.iterdir(), key=lambda each: each.stat().st_mtime)[:-_CACHE_ENTRIES]:
            shutil.rmtree(old)
    return done
