"""Pauses the containers that can write to a directory, so that a copy or a snapshot has the files of one instant.

The cgroup freezer is invisible to the processes, unlike SIGSTOP. A shell freezes and thaws them, so they continue in
time even if the worker hangs or is killed. Sources: Linux, cgroup-v2.rst and cgroup-v1/freezer-subsystem.rst.
"""

from __future__ import annotations

import contextlib
import math
import re
import subprocess
import uuid
from collections.abc import AsyncIterator, Iterable, Iterator
from pathlib import Path

import trio

from orchestr8.limits import BACKUP_PAUSE_SECONDS
from orchestr8.util.async_programs import open_program
from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.cgroups import ROOT, is_unified

_RECORD = (
    ".paused"  # prefix of a file in the directory of the volumes, in case the shell is killed together with the worker
)
_FREEZE_SECONDS, _POLL_SECONDS = 5.0, 0.001
_CONTAINER = re.compile(r"libpod-([0-9a-f]{64})")
_SCRIPT = """
trap '' HUP INT TERM PIPE
seconds=$1 frozen=$2 thawed=$3
shift 3
for file; do echo "$frozen" >"$file"; done
echo
timeout --foreground --signal=KILL "$seconds" cat >/dev/null
for file; do echo "$thawed" >"$file"; done
"""
_reserved: dict[Path, trio.Event] = {}  # by freezer file; the event is set when the reservation ends
_paused: set[str] = set()  # container IDs
_interruptible: dict[trio.CancelScope, str] = {}


def find_writers(*directories: str) -> list[Path]:
    """Return the freezer files of the containers that have a directory, or a part of it, mounted writable."""
    locations, found = [kernel.location_of(each) for each in directories], set[Path]()
    for process in (each for each in Path("/proc").iterdir() if each.name.isdecimal()):
        with contextlib.suppress(OSError):  # the process has exited
            file = _freezer_of(process)
            if file is not None and file not in found and kernel.can_write_below(locations, process.name):
                found.add(file)
    return sorted(found)


@contextlib.asynccontextmanager
async def paused(directory: str, volumes_root: Path, seconds: int = BACKUP_PAUSE_SECONDS) -> AsyncIterator[None]:
    """Pause the directory's writers until the block ends, or for ``seconds``. Raises OSError.

    A container may fail to freeze, or start meanwhile, so the caller must check that the files did not change.
    """
    async with reserved_writers(directory) as files, frozen(files, volumes_root, seconds):
        yield


@contextlib.asynccontextmanager
async def reserved_writers(*directories: str) -> AsyncIterator[list[Path]]:
    """Yield the writers' freezer files once no other pause has them, because its end would thaw them too early."""
    while True:
        files = await trio.to_thread.run_sync(find_writers, *directories)
        if (taken := next((_reserved[each] for each in files if each in _reserved), None)) is None:
            break
        await taken.wait()
    _reserved.update(dict.fromkeys(files, released := trio.Event()))
    try:
        yield files
    finally:
        for each in files:
            del _reserved[each]
        released.set()


@contextlib.asynccontextmanager
async def frozen(files: list[Path], volumes_root: Path, seconds: int) -> AsyncIterator[None]:
    """Pause reserved writers until the block ends, or for ``seconds``. Raises OSError."""
    record, content = volumes_root / f"{_RECORD}-{uuid.uuid4().hex}", "\n".join(map(str, files)).encode()
    await trio.to_thread.run_sync(lambda: replace_file(record, content, is_durable=False))
    command = ["/bin/sh", "-c", _SCRIPT, "sh", str(seconds), *_states(), *map(str, files)]
    containers = {match[1] for file in files if (match := _CONTAINER.match(file.parent.name))}
    _paused.update(containers)
    _interrupt()
    try:
        async with open_program(command, seconds=math.inf, kill_group=True, stdin=subprocess.PIPE) as shell:
            await shell.receive()
            with trio.move_on_after(_FREEZE_SECONDS):
                while any(map(_is_freezing, files)):  # noqa: ASYNC110  (cgroup v1 offers no event)
                    await trio.sleep(_POLL_SECONDS)
            yield
            _thaw(files)  # waiting for the shell to exit would lengthen the pause
    finally:
        _thaw(files)  # not in a thread, which may have to wait for its turn
        _paused.difference_update(containers)
        record.unlink(missing_ok=True)


@contextlib.contextmanager
def until_paused(container_id: str) -> Iterator[trio.CancelScope]:
    """Cancel the block if the container is paused, or as soon as it is."""
    with trio.CancelScope() as scope:
        _interruptible[scope] = container_id
        try:
            _interrupt()
            yield scope
        finally:
            del _interruptible[scope]


def _interrupt() -> None:
    for scope, container_id in _interruptible.items() if _paused else ():
        if container_id in _paused:
            scope.cancel()


def thaw_recorded(volumes_root: Path) -> None:
    for record in volumes_root.glob(f"{_RECORD}*"):
        _thaw(map(Path, record.read_text().splitlines()))
        record.unlink()


def _thaw(files: Iterable[Path]) -> None:
    for file in files:
        with contextlib.suppress(OSError):  # the container has exited
            file.write_text(_states()[1])


def _states() -> tuple[str, str]:
    return ("1", "0") if is_unified() else ("FROZEN", "THAWED")


def _is_freezing(file: Path) -> bool:
    with contextlib.suppress(OSError):
        if is_unified():
            return "frozen 0" in file.with_name("cgroup.events").read_text()
        return file.read_text().strip() == "FREEZING"
    return False


def _freezer_of(process: Path) -> Path | None:
    """A container may name the groups below its own as it likes, so only the first match counts."""
    controller, base, name = (
        ("", ROOT, "cgroup.freeze") if is_unified() else ("freezer", ROOT / "freezer", "freezer.state")
    )
    for line in (process / "cgroup").read_text(errors="replace").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if controller in controllers.split(","):
            parts = path.split("/")
            end = next((index for index, part in enumerate(parts) if _CONTAINER.match(part)), None)
            return None if end is None else base.joinpath(*parts[: end + 1], name)
    return None
