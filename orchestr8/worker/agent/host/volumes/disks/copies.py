"""Creates a volume as a copy of another: from the seeds of its last copy if possible, or else file by file."""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.consistency import Guard, at_one_instant
from orchestr8.logs import get_logger
from orchestr8.rpc.methods.volumes import CloneRequest
from orchestr8.util.async_programs import in_background, open_confined_view, open_program, run_program
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.programs import ProgramFailed
from orchestr8.worker.agent.host.volumes import freezer
from orchestr8.worker.agent.host.volumes.base import FrozenFiles, VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks import kept_seeds, seeds
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, files_in
from orchestr8.worker.agent.host.volumes.disks.programs import find_program
from orchestr8.worker.agent.host.volumes.omissions import CopyMessages, c_locale

_READ_AHEAD_FILES, _READ_AHEAD_BYTES = 4_096, 64 * limits.KIB  # of each file
_CHANGES_TOO_FAST = (
    "the source has no snapshots, and its files change faster than they can be copied: "
    "move its claim to the class disk, or stop what writes to it"
)


class VolumeCopier:
    def __init__(
        self, directories: VolumeDirectories, in_thread: Callable[..., Awaitable[Any]], on_mount: Callable[[], None]
    ) -> None:
        self._directories = directories
        self._in_thread = in_thread
        self._on_mount = on_mount
        # Copies of one source take turns, so that each finds the seeds of the one before.
        self._source_locks: weakref.WeakValueDictionary[Path, trio.Lock] = weakref.WeakValueDictionary()

    async def copy(self, request: CloneRequest, source: FrozenFiles) -> FileNotes:
        files = Path(source.path)
        copy_plainly = functools.partial(self._copy_plainly, request, files)
        if not source.is_snapshot:
            pause = functools.partial(freezer.paused, source.path, self._directories.root)
            with volume_failures():
                left_out = await at_one_instant(source.path, copy_plainly, pause)
            if left_out is None:
                raise VolumeFailed(_CHANGES_TOO_FAST)
            return left_out
        snapshot, generation = files.parent, files.parents[2]
        if self._directories.is_thin(request.layout) and generation.parent.parent == self._directories.root:
            async with self._source_locks.setdefault(generation, trio.Lock()):
                disk = await self._in_thread(VolumeDisk, generation)
                if await self._copy_changes(request, disk, snapshot):
                    return FileNotes()
                if (left_out := await self._copy_into_seed(request, disk, files)) is not None:
                    return left_out
        return await copy_plainly(nullcontext)

    async def _copy_plainly(self, request: CloneRequest, files: Path, guard: Guard) -> FileNotes:
        async with self._staged(self._directories.new_files, request) as staging:
            async with guard():
                left_out = await _copy_with_contents(files, files_in(staging))
            await self._in_thread(self._directories.publish_new, request.name, staging)
        return left_out

    async def _copy_into_seed(self, request: CloneRequest, source: VolumeDisk, files: Path) -> FileNotes | None:
        """Return None if this host could not make a seed. A copy that lacks some files cannot take their changes."""
        async with self._staged(self._directories.new_files, request) as staging:
            left_out = await _copy_with_contents(files, files_in(staging))
            copy = await self._in_thread(VolumeDisk, staging)
            if not left_out and await self._in_thread(seeds.is_worth_sharing, copy):
                try:
                    await self._in_thread(seeds.begin_chain, copy, files.parent)
                    await self._in_thread(self._seal, request, source, files.parent, copy)
                except VolumeFailed as error:
                    get_logger().warning("failed to make a seed", volume=request.name, why=error.message)
                    return None
            await self._in_thread(self._directories.publish_new, request.name, staging)
        return left_out

    async def _copy_changes(self, request: CloneRequest, source: VolumeDisk, snapshot: Path) -> bool:
        """Return whether the source had seeds, and they could be brought up to date."""
        if (base := await self._in_thread(kept_seeds.find_base, source)) is None:
            return False
        async with self._staged(self._directories.new_staging, request) as staging:
            try:
                copy = await self._in_thread(VolumeDisk.describe, staging, request.layout)
                await self._in_thread(kept_seeds.share, source, base, copy)
                await self._in_thread(seeds.begin_layer, copy, request.layout.reserved_bytes)
                self._on_mount()
                await _send_changes(base, snapshot, copy.mount_point)
                await self._in_thread(seeds.end_layer, copy, snapshot.name)
                await self._in_thread(self._seal, request, source, snapshot, copy)
            except VolumeFailed as error:
                get_logger().warning("failed to copy only the changes", volume=request.name, why=error.message)
                return False
            await self._in_thread(self._directories.publish_new, request.name, staging)
        return True

    def _seal(self, request: CloneRequest, source: VolumeDisk, snapshot: Path, copy: VolumeDisk) -> None:
        seeds.seal(copy, request.layout.reserved_bytes)
        with self._directories.lock_of(source.generation), contextlib.suppress(OSError):  # the source may be gone
            kept_seeds.keep(source, snapshot, copy)

    @asynccontextmanager
    async def _staged(self, create: Callable[..., Path], request: CloneRequest) -> AsyncIterator[Path]:
        staging = await self._in_thread(create, request.name, request.layout)
        try:
            self._on_mount()
            yield staging
        finally:
            with trio.CancelScope(shield=True):  # a published generation has been renamed, so this does nothing
                await self._in_thread(self._directories.discard, staging)
            self._on_mount()


async def _send_changes(base: Path, snapshot: Path, target: Path) -> None:
    program, seconds = find_program("btrfs") or "btrfs", limits.VOLUME_COPY_SECONDS
    send = [program, "send", "-q", "-p", str(base), str(snapshot)]
    reading, writing = os.pipe()
    with volume_failures(), os.fdopen(reading, "rb") as stream, os.fdopen(writing, "wb") as sink:
        async with open_program(send, seconds=seconds, stdout=sink) as sender:
            sink.close()
            async with open_program([program, "receive", "-q", str(target)], seconds=seconds, stdin=stream) as receiver:
                (await receiver.finish()).check()
            stream.close()
            (await sender.finish()).check()


async def _copy_with_contents(source: Path, target: Path) -> FileNotes:
    async with in_background(functools.partial(trio.to_thread.run_sync, _read_ahead, source)):
        return await copy_files(source, target)


def _read_ahead(directory: Path) -> None:
    """Have the disk read many files at once. cp waits for each in turn, and a new snapshot has no cached pages."""
    with contextlib.suppress(OSError), ConfinedDirectory(directory) as files:
        for entry in itertools.islice(files.walk(), _READ_AHEAD_FILES):
            trio.from_thread.check_cancelled()
            with contextlib.suppress(OSError), entry.open_file() as file:
                os.posix_fadvise(file, 0, _READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)


async def copy_files(source: Path, target: Path, *options: str) -> FileNotes:
    with volume_failures():
        async with open_confined_view(source) as files, open_confined_view(target, writable=True) as copy:
            # --archive alone would silently drop the attributes that the target refuses.
            command = ["cp", "--archive", "--preserve=xattr", "--no-target-directory", *options, ".", f"{copy.path}/."]
            messages = CopyMessages(command, prefix=f"{copy.path}/./")
            done = await run_program(
                command,
                seconds=limits.VOLUME_COPY_SECONDS,
                on_stderr=messages.add,
                pass_fds=[copy.descriptor],
                **files.program_options(c_locale()),
            )
    try:
        messages.check(done.returncode)
    except ProgramFailed as error:
        raise VolumeFailed(f"cannot copy the source's files into the volume: {error}") from error
    return messages.left_out
