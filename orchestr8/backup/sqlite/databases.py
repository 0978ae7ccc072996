"""Collects the SQLite databases of a trial restore, each with its WAL or journal, and runs checker.py on them."""

from __future__ import annotations

import functools
import os
import shutil
import signal
import stat
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import IO

import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import TrialReport
from orchestr8.backup.restic.process import with_low_priority
from orchestr8.backup.sqlite import checker
from orchestr8.backup.sqlite.headers import HEADER_BYTES, database_suffix
from orchestr8.util.async_programs import run_program
from orchestr8.util.confinement import ConfinedDirectory, WalkEntry
from orchestr8.util.programs import ProgramFailed, ProgramTimeout

DATABASES_MAX = 1_000
SECONDS_EACH, _SECONDS_IN_ALL = 900, 3_600
_ARCHIVE_BLOCK_BYTES = 64 << 10
_DATABASE_NAMES = (".sqlite", ".sqlite3")
_NO_HEADER = "it has no SQLite header, and may be encrypted"


class DatabaseCollection:
    """Keeps each database in a subdirectory of ``directory``, and copies at most ``spare_bytes`` there."""

    def __init__(self, directory: Path, spare_bytes: int) -> None:
        self._directory = directory
        self._spare_bytes = spare_bytes
        self._places: dict[str, Path] = {}
        self._obstacles: dict[str, str] = {}
        self._surplus = FileNotes()

    def add_tree(self, root: Path, checkpoint: Callable[[], None]) -> None:
        """Take over the databases of a restored tree, which a check may change. This blocks. Raises OSError."""
        with ConfinedDirectory(root) as tree:
            for entry in tree.walk():
                checkpoint()
                if stat.S_ISREG(entry.status().st_mode):
                    with entry.open_file() as file:
                        head = os.pread(file, HEADER_BYTES, 0)
                    self._add(entry.relative_path, head, 0, functools.partial(_link, entry))

    def add_archive(self, stream: IO[bytes]) -> None:
        """Copy the databases from a tar stream, and read the stream to its end. This blocks."""
        try:
            with tarfile.open(fileobj=stream, mode="r|", bufsize=_ARCHIVE_BLOCK_BYTES) as archive:
                while (member := archive.next()) is not None:
                    archive.members.clear()  # type: ignore[attr-defined]  # it would keep every header
                    if member.isfile() and (file := archive.extractfile(member)) is not None:
                        head = file.read(HEADER_BYTES)
                        self._add(member.name, head, member.size, functools.partial(_copy, head, file))
        except (tarfile.TarError, ValueError) as error:
            self._surplus = self._surplus.adding(".", f"the search for databases stopped: {error}")
        while stream.read(_ARCHIVE_BLOCK_BYTES):
            pass

    async def check(self) -> TrialReport:
        sound_names, corrupt_stems, corrupt, unchecked = [], [], FileNotes(), FileNotes()
        deadline = trio.current_time() + _SECONDS_IN_ALL
        for path, place in sorted(self._places.items()):
            verdict, reason = checker.UNCHECKED, self._obstacles.get(path, "")
            if not reason:
                verdict, reason = await _check_database(place, min(SECONDS_EACH, deadline - trio.current_time()))
            if verdict == checker.SOUND:
                sound_names.append(Path(path).name)
            elif verdict == checker.CORRUPT:
                corrupt_stems.append(Path(path).stem)
                corrupt = corrupt.adding(path, reason)
            else:
                unchecked = unchecked.adding(path, reason)
        return TrialReport(
            sound_count=len(sound_names),
            has_sound_copies=bool(corrupt) and all(any(stem in name for name in sound_names) for stem in corrupt_stems),
            corrupt=corrupt,
            unchecked=unchecked + self._surplus,
        )

    def _add(self, path: str, head: bytes, size_bytes: int, store: Callable[[Path], None]) -> None:
        suffix = database_suffix(path, head)
        if suffix is None and not (head and path.endswith(_DATABASE_NAMES)):
            return
        database = path.removesuffix(suffix or "")
        if database not in self._places:
            if len(self._places) >= DATABASES_MAX:
                if not suffix:
                    self._surplus = self._surplus.adding(path, f"only {DATABASES_MAX} databases are checked")
                return
            self._places[database] = self._directory / str(len(self._places))
        if suffix is None or database in self._obstacles:
            return
        if size_bytes > self._spare_bytes:
            self._obstacles[database] = "the node has too little space"
            return
        self._spare_bytes -= size_bytes
        try:
            self._places[database].mkdir(exist_ok=True)
            store(self._places[database] / f"{checker.DATABASE}{suffix}")
        except OSError as error:
            self._obstacles[database] = str(error.strerror)


def _link(entry: WalkEntry, destination: Path) -> None:
    os.link(entry.name, destination, src_dir_fd=entry.parent, follow_symlinks=False)
    os.chown(destination, os.geteuid(), os.getegid())  # the checker cannot override permissions
    destination.chmod(0o600)


def _copy(head: bytes, rest: IO[bytes], destination: Path) -> None:
    with destination.open("wb") as file:
        file.write(head)
        shutil.copyfileobj(rest, file)


async def _check_database(directory: Path, seconds: float) -> tuple[str, str]:
    if not await trio.Path(directory, checker.DATABASE).exists():
        return checker.UNCHECKED, _NO_HEADER
    if seconds <= 0:
        return checker.UNCHECKED, "the other databases took too long"
    command = [sys.executable, "-I", "-S", "-B", checker.__file__, str(int(seconds) + 1)]
    try:
        done = await run_program(with_low_priority(command), seconds=seconds, cwd=directory, env={"PATH": os.defpath})
    except ProgramTimeout:
        return checker.UNCHECKED, "the check took too long"
    except (ProgramFailed, OSError) as error:
        return checker.UNCHECKED, str(error)
    if done.returncode == -signal.SIGSYS:
        return checker.UNCHECKED, "the SystemCallFilter of orchestr8-worker.service must allow the landlock_* calls"
    if done.returncode != 0:
        return checker.UNCHECKED, f"the check ended with status {done.returncode}"
    verdict, _, reason = done.stdout.decode(errors="replace").partition(" ")
    return verdict, reason
