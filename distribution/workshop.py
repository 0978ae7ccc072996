"""Hold what every step of a build needs: the source, a cache, and a way to run programs."""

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

_KEPT = 4  # results of each kind in the cache
_PACKING = (
    *("distribution/bundled.py", "distribution/one_file.py"),
    *("orchestr8/release/archive.py", "orchestr8/release/tree.py"),
)


class BuildError(Exception):
    """Raised with a message that says what failed and what to do."""


@dataclass(frozen=True, slots=True)
class Cache:
    """Keep downloads and the results of slow steps. With ``refresh``, Debian is asked for its newest packages."""

    downloads: Path
    results: Path
    refresh: bool = False

    def download(self, kind: str, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
        """Return the folder that ``make`` has filled for these inputs, now or earlier."""
        return _cached(self.downloads / kind, inputs, make)

    def result(self, kind: str, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
        """Do as ``download``, and anew whenever the code that packs has changed."""
        return _cached(self.results / kind, [*inputs, *((SOURCE / each).read_bytes() for each in _PACKING)], make)


def run(*command: str | Path, folder: Path | None = None, environment: Mapping[str, str] | None = None) -> str:
    """Run a program and return its output. ``environment`` is added to this process's. Raises BuildError."""
    whole = {**os.environ, **(environment or {})}
    try:
        done = subprocess.run(command, cwd=folder, env=whole, capture_output=True, text=True, umask=0o022, check=False)
    except FileNotFoundError as error:
        raise BuildError(f"{command[0]} is missing: run `make dist` on Debian 12 or 13") from error
    if done.returncode:
        raise BuildError(f"`{' '.join(map(str, command))}` failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _cached(folder: Path, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
    done = folder / sha256("".join(map(sha256, inputs)).encode())[:16]
    folder.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            new = folder / "new"
            shutil.rmtree(new, ignore_errors=True)
            new.mkdir()
            make(new)
            new.rename(done)
        os.utime(done)
        for old in sorted(folder.iterdir(), key=lambda each: each.stat().st_mtime)[:-_KEPT]:
            shutil.rmtree(old)
    return done
