"""Has a database's server copy its data, so that a volume without snapshots is backed up without a pause.

The copy goes to the container's writable layer. That is on the node's disk, so it takes none of the volume's space, and
both the server and this worker can reach it. The pod can change it at any time, like the volume.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple, TypeVar

import trio

from orchestr8.api.machinery.quantity import format_bytes
from orchestr8.backup.restic.consistency import FilesChanged, Guard, unchanged
from orchestr8.backup.restic.messages import BackupMode
from orchestr8.limits import MIB
from orchestr8.util.async_programs import in_background
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.trees import disk_bytes, remove_tree
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.eviction.local_storage import is_limited
from orchestr8.worker.agent.node.space_policy import kept_bytes
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    ContainerPhase,
    ExecSession,
    ExecSpec,
    Runtime,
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
export COPY="$work/data" OWN="/lost+found/$3/"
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


class ModeUnusable(Exception):
    """The message says why, and contains nothing that the pod has chosen."""


class ServerContainer(NamedTuple):
    """``layer`` is the host's directory with the files that the container has written."""

    layer: Path
    execute: Callable[[ExecSpec], contextlib.AbstractAsyncContextManager[ExecSession]]


class ServerCopier:
    def __init__(
        self,
        runtime: Runtime,
        tasks: Mapping[str, PodTask],
        wait_for_adoption: Callable[[], Awaitable[None]],
        assignments: Callable[[], Assignments],
    ) -> None:
        self._runtime, self._tasks = runtime, tasks
        self._wait_for_adoption, self._assignments = wait_for_adoption, assignments

    async def back_up(self, mode: BackupMode, volume: Path, save: Callable[[Path, Guard], Awaitable[T]]) -> T:
        """Like ``save_copy``, in a pod of this node."""
        await self._wait_for_adoption()
        task = self._tasks.get(mode.pod_uid)
        attempts = task.observed.containers.get(mode.container, ()) if task else ()
        settings = self._assignments().settings().spec.nodes
        try:
            layers = [await self._runtime.stats.writable_layer(each.id) for each in attempts]
            for layer, attempt in zip(layers, attempts, strict=True):  # after a crash of the whole node
                if layer and attempt.phase is not ContainerPhase.RUNNING:
                    await trio.to_thread.run_sync(_remove_copies, Path(layer))
            if task is None or not attempts or attempts[-1].phase is not ContainerPhase.RUNNING:
                raise ModeUnusable("the server is not running")
            if is_limited(task.pod):
                raise ModeUnusable("the copy would count against the pod's limit on ephemeral storage")
            if not layers[-1]:
                raise ModeUnusable("Podman does not use the storage driver overlay")
            container = ServerContainer(Path(layers[-1]), lambda spec: self._runtime.exec(attempts[-1].id, spec))
            return await save_copy(container, mode, volume, lambda total: kept_bytes(settings, total), save)
        except _RUNTIME_ERRORS as error:
            raise ModeUnusable("the server's container did not run the command") from error


async def save_copy(
    container: ServerContainer,
    mode: BackupMode,
    volume: Path,
    kept: Callable[[int], int],
    save: Callable[[Path, Guard], Awaitable[T]],
) -> T:
    """Make the copy, call ``save`` with it, and remove it. Raises ModeUnusable, or the errors of ``save``.

    ``kept`` returns how much of a disk of a given size must stay free.
    """
    size_bytes = await trio.to_thread.run_sync(disk_bytes, volume, None, abandon_on_cancel=True)
    with _reading():
        disk = await trio.to_thread.run_sync(shutil.disk_usage, container.layer)
    room_bytes = max(disk.free - kept(disk.total), 0) * 3 // 4  # the rest is for the volumes that grow meanwhile
    if size_bytes > room_bytes:
        needed = format_bytes(-(-size_bytes // MIB) * MIB)
        raise ModeUnusable(f"the node's disk has no room for a temporary copy of {needed}")
    name = secrets.token_hex(8)
    command = ("sh", "-ec", _SESSION, "sh", name, mode.script, "/".join(mode.directories), *mode.programs)
    async with _running(container, command) as session:
        if (answer := await _answer(session)) == b"missing":
            raise ModeUnusable(f"the image lacks one of the programs {', '.join((*mode.programs, 'setsid'))}")
        if answer != b"ready":
            raise ModeUnusable("the server's container cannot write to /tmp")
        with contextlib.ExitStack() as stack:
            with _reading():
                copy = stack.enter_context(_open_below(container.layer, "tmp", _TOP, name, "data"))
                await trio.to_thread.run_sync(_check_owner, copy, volume / mode.directories[0], abandon_on_cancel=True)
                try:
                    async with unchanged(str(volume), mode.directories):
                        await _copy(session, copy, size_bytes, disk.free - room_bytes)
                except FilesChanged:
                    raise ModeUnusable("other files of the volume changed meanwhile") from None
                await trio.to_thread.run_sync(_copy_permissions, copy, volume, abandon_on_cancel=True)
            try:
                return await save(copy.path, lambda: _intact(session, copy))
            except FilesChanged:
                raise ModeUnusable("the copy changed, or the server stopped, before the copy was saved") from None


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
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(_remove_copies, container.layer)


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
async def _intact(session: ExecSession, copy: ConfinedDirectory) -> AsyncIterator[None]:
    """The script's answer proves that neither it nor the runtime began to remove the copy before the block ended."""
    async with unchanged(str(copy.path)):
        yield
    with contextlib.suppress(*_RUNTIME_ERRORS):
        await session.send(b"\n")
        if await _answer(session) == b"kept":
            return
    raise FilesChanged("the server has stopped")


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


def _remove_copies(layer: Path) -> None:
    with contextlib.suppress(OSError), _open_below(layer, "tmp", _TOP) as top:
        for name in top.names():
            remove_tree(top.path / name, ignore_errors=True)
