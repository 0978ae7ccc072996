"""Summarises the files that have changed since a snapshot, so that a rollback can say what it discards.

Files are compared by their metadata, and never read. Pods control the live directory, so the walk follows no symlinks
and stops at fixed limits.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator

from orchestr8.rpc.methods.volumes import ChangeSummary
from orchestr8.util.confinement import ConfinedDirectory

_MAX_ENTRIES = 100_000
_MAX_DEPTH = 64
_MAX_EXAMPLES = 10
_PATH_CHARS = 200

_Side = ConfinedDirectory | None  # None if the directory does not exist on that side
_Path = tuple[str, ...]


def summarize_changes(snapshot_path: str, live_path: str, max_entries: int = _MAX_ENTRIES) -> ChangeSummary:
    """Compare two directories. This blocks, so call it in a thread. Raises OSError if either cannot be opened."""
    comparison = _Comparison(max_entries)
    with ConfinedDirectory(snapshot_path) as before, ConfinedDirectory(live_path) as after:
        levels = [comparison.compare(before, after, ())]
        while levels:
            if (subdirectories := next(levels[-1], None)) is None:
                levels.pop()
            else:
                levels.append(comparison.compare(*subdirectories))
    return comparison.summary


class _Comparison:
    def __init__(self, max_entries: int) -> None:
        self.summary = ChangeSummary()
        self._remaining = max_entries

    def compare(self, before: _Side, after: _Side, parents: _Path) -> Iterator[tuple[_Side, _Side, _Path]]:
        """Compare the files of two directories, and yield each pair of subdirectories while it is open."""
        if len(parents) > _MAX_DEPTH:
            self.summary.complete = False
            return
        for name in sorted(self._list(before) | self._list(after)):
            try:
                yield from self._compare_entry(before, after, (*parents, name))
            except OSError:  # a pod changed the entry during the walk
                self.summary.complete = False

    def _compare_entry(self, before: _Side, after: _Side, path: _Path) -> Iterator[tuple[_Side, _Side, _Path]]:
        old, new = _status(before, path[-1]), _status(after, path[-1])
        old_file, new_file = _file_signature(old), _file_signature(new)
        if old_file != new_file:
            self._count("added" if old_file is None else "deleted" if new_file is None else "modified", path)
        with contextlib.ExitStack() as stack:
            old_directory, new_directory = (
                stack.enter_context(parent.subdirectory(path[-1]))
                if parent and status and stat.S_ISDIR(status.st_mode)
                else None
                for parent, status in ((before, old), (after, new))
            )
            if old_directory is not None or new_directory is not None:
                yield old_directory, new_directory, path

    def _list(self, directory: _Side) -> set[str]:
        names: set[str] = set()
        if directory is not None:
            with os.scandir(directory.descriptor) as entries:
                for entry in entries:
                    if self._remaining <= 0:
                        self.summary.complete = False
                        break
                    self._remaining -= 1
                    names.add(entry.name)
        return names

    def _count(self, change: str, path: _Path) -> None:
        setattr(self.summary, change, getattr(self.summary, change) + 1)
        if len(self.summary.examples) < _MAX_EXAMPLES:
            text = os.fsencode("/".join(path)).decode(errors="replace")  # a file name need not be valid UTF-8
            self.summary.examples.append((change, text[:_PATH_CHARS]))


def _status(directory: _Side, name: str) -> os.stat_result | None:
    try:
        return os.stat(name, dir_fd=directory.descriptor, follow_symlinks=False) if directory is not None else None
    except FileNotFoundError:
        return None


def _file_signature(status: os.stat_result | None) -> tuple[int, ...] | None:
    if status is None or stat.S_ISDIR(status.st_mode):
        return None
    return status.st_mode, status.st_uid, status.st_gid, status.st_size, status.st_mtime_ns
