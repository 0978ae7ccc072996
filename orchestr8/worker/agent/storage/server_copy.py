"""Has a database's server copy its data, so that a volume without snapshots is backed up without a pause.

The copy goes to the container's writable layer. That is on the node's disk, so it takes none of the volume's space, and
both the server and this worker can reach it. The pod can change it at any time, like the volume.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import secrets
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import NamedTuple, TypeVar

import trio

from orchestr8.api.machinery.quantity import format_bytes
from orchestr8.backup.restic.consistency import Guard, fingerprint
from orchestr8.backup.restic.messages import BackupMode
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.limits import MIB
from orchestr8.util.async_programs import in_background
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.trees import disk_bytes, remove_tree
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    ExecSession,
    ExecSpec,
    RuntimeFailed,
    RuntimeUnavailable,
)

T = TypeVar("T")

_TOP = "orchestr8-backup"  # in the container's /tmp
_ANSWER_SECONDS, _POLL_SECONDS = 60.0, 0.2
_COPY_SECONDS_MIN, _COPY_BYTES_PER_SECOND_MIN = 600.0, 2 * MIB  # the node's other backups wait meanwhile
_ANSWER_BYTES_MAX = 64
_RUNTIME_ERRORS = (ContainerNotFound, RuntimeFailed, RuntimeUnavailable)

# Its input ends when the worker has finished or died, and it then stops and removes the copy. The copying programs have
# their own process group, because pg_basebackup leaves a child behind. Their output may quote data, so it stays here.
_SESSION = rf"""work=/tmp/{_TOP}/$1 script=$2 job=
export COPY="$work/data" INSTANT="$work/instant" OWN="/lost+found/$3/"
shift 3
finish() {{
  set +e
  [ -z "$job" ] || {{ kill -s TERM -- "-$job"; wait "$job"; }} 2>/dev/null
  rm -rf "$work"
}}
trap finish EXIT
trap 'exit 1' HUP INT PIPE TERM
for program in setsid "$@"; do command -v "$program" >/dev/null || {{ echo missing; exit; }}; done
umask 077
rm -rf /tmp/{_TOP}
mkdir -p "$COPY"
echo ready
read -r _
setsid sh -c 'trap : TERM
  echo 1000 2>/dev/null >/proc/self/oom_score_adj
  if sh -ec "trap \"exit 1\" TERM; $1" >/tmp/{_TOP}.log 2>&1; then echo copied; else echo failed; fi' sh "$script"'
for each in /data/* /data/.[!.]* /data/..?*; do
  case $OWN in *"${{each#/data}}/"*) continue; esac
  if [ -e "$each" ] || [ -L "$each" ]; then cp -a "$each" "$COPY"; fi
done' &
job=$!
read -r _
echo kept
"""


class ModeUnusable(ResticFailed):
    """The message says why, and contains nothing that the pod has chosen."""


class ServerContainer(NamedTuple):
    """``layer`` is the host's directory with the files that the container has written.

    ``kept_bytes`` returns how much of a disk of a given size must stay free.
    """

    layer: Path
    kept_bytes: Callable[[int], int]
    execute: Callable[[ExecSpec], contextlib.AbstractAsyncContextManager[ExecSession]]


FindServer = Callable[[BackupMode], Awaitable[ServerContainer]]  # raises ModeUnusable


async def save_copy(
    container: ServerContainer, mode: BackupMode, volume: Path, save: Callable[[Path, Guard, dt.datetime], Awaitable[T]]
) -> T:
    """Make the copy, call ``save`` with it and its time, and remove it. Raises ModeUnusable or ResticFailed."""
    size_bytes = await trio.to_thread.run_sync(disk_bytes, volume, None, abandon_on_cancel=True)
    with _reading():
        disk = await trio.to_thread.run_sync(shutil.disk_usage, container.layer)
    room_bytes = max(disk.free - container.kept_bytes(disk.total), 0) * 3 // 4  # volumes may need the rest
    if size_bytes > room_bytes:
        needed = format_bytes(-(-size_bytes // MIB) * MIB)
        raise ModeUnusable(f"the node's disk has too little free space for a temporary copy of {needed}")
    name = secrets.token_hex(8)
    command = ("sh", "-ec", _SESSION, "sh", name, mode.script, "/".join(mode.directories), *mode.programs)
    async with _running(container, command) as session:
        if (answer := await _answer(session)) == b"missing":
            raise ModeUnusable(f"the image lacks one of the programs {', '.join((*mode.programs, 'setsid'))}")
        if answer != b"ready":
            raise ModeUnusable("the server's container cannot write to /tmp")
        with contextlib.ExitStack() as stack:
            with _reading():
                work = stack.enter_context(_open_below(container.layer, "tmp", _TOP, name))
                copy, started = stack.enter_context(work.subdirectory("data")), time.time()
                await trio.to_thread.run_sync(_check_owner, copy, volume / mode.directories[0], abandon_on_cancel=True)
                other_files = await fingerprint(volume, mode.directories)
                await _copy(session, copy, size_bytes, disk.free - room_bytes)
                if await fingerprint(volume, mode.directories) != other_files:
                    raise ModeUnusable("other files of the volume changed meanwhile")
                await trio.to_thread.run_sync(_copy_permissions, copy, volume, abandon_on_cancel=True)
                copied = await fingerprint(copy.path)
                claimed = os.stat("instant", dir_fd=work.descriptor, follow_symlinks=False).st_mtime
            taken_at = dt.datetime.fromtimestamp(min(max(claimed, started), time.time()), dt.UTC)
            return await save(copy.path, lambda: _intact(session, copy, copied), taken_at)


@contextlib.asynccontextmanager
async def _running(container: ServerContainer, command: tuple[str, ...]) -> AsyncIterator[ExecSession]:
    """Let the script clean up, because the runtime would kill it. It cannot if its container has died."""
    try:
        async with container.execute(ExecSpec(command=command, stdin=True)) as session:
            try:
                yield session
            finally:
                with trio.move_on_after(_ANSWER_SECONDS, shield=True), contextlib.suppress(*_RUNTIME_ERRORS):
                    await session.send_eof()
                    while await session.receive() is not None:
                        pass
    except _RUNTIME_ERRORS as error:
        raise ModeUnusable("the server's container did not run the command") from error
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_copies, container.layer)


async def _copy(session: ExecSession, copy: ConfinedDirectory, size_bytes: int, free_bytes_min: int) -> None:
    async def watch_space() -> None:
        while (await trio.to_thread.run_sync(shutil.disk_usage, copy.path)).free >= free_bytes_min:  # noqa: ASYNC110
            await trio.sleep(_POLL_SECONDS)
        space.cancel()

    await session.send(b"\n")
    with trio.CancelScope() as space:
        async with in_background(watch_space):
            answer = await _answer(session, _COPY_SECONDS_MIN + size_bytes / _COPY_BYTES_PER_SECOND_MIN)
    if space.cancelled_caught:
        raise ModeUnusable("the node's disk ran short of space during the copy")
    if answer != b"copied":
        raise ModeUnusable(f"the server's copy did not finish: see /tmp/{_TOP}.log in its container")


@contextlib.asynccontextmanager
async def _intact(session: ExecSession, copy: ConfinedDirectory, copied: int) -> AsyncIterator[None]:
    """The script's answer proves that neither it nor the runtime has begun to remove the copy."""
    yield
    if await fingerprint(copy.path) != copied:
        raise ModeUnusable("the copy changed before it was saved")
    await session.send(b"\n")
    if await _answer(session) != b"kept":
        raise ModeUnusable("the server stopped before its copy was saved")


async def _answer(session: ExecSession, seconds: float = _ANSWER_SECONDS) -> bytes:
    """Return the script's next line, or b"" if there is none."""
    line = b""
    with trio.move_on_after(seconds):
        while len(line) < _ANSWER_BYTES_MAX and (chunk := await session.receive()) is not None:
            line += chunk[1] if chunk[0] == "stdout" else b""
            if line.endswith(b"\n"):
                return line.strip()
    return b""


@contextlib.contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        why = os.strerror(error.errno or 0)
        raise ModeUnusable(f"the node cannot read the volume or the container's own /tmp ({why})") from error


def _open_below(layer: Path, *names: str) -> ConfinedDirectory:
    with _open_below(layer, *names[:-1]) if names[1:] else ConfinedDirectory(layer) as parent:
        return parent.subdirectory(names[-1])


def _check_owner(copy: ConfinedDirectory, data: Path) -> None:
    """A user namespace shifts the owners in the layer but not in the volume, so a server could not read the copy."""
    if os.fstat(copy.descriptor).st_uid != data.lstat().st_uid:
        raise ModeUnusable("the container's files have another owner than the volume's, as with hostUsers: false")


def _copy_permissions(copy: ConfinedDirectory, volume: Path) -> None:
    with ConfinedDirectory(volume) as original:
        copy.copy_permissions(original)


def remove_copies(layer: Path) -> None:
    with contextlib.suppress(OSError), _open_below(layer, "tmp", _TOP) as top:
        for name in top.names():
            remove_tree(top.path / name, ignore_errors=True)
