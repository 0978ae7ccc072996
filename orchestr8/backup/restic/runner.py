"""The operations on one restic repository, for masters and workers. snapshots.py describes what a backup consists of.

Every method raises ResticFailed, and cancelling it stops restic. Reading takes no lock, so that a restore works on a
full or read-only target and after a node died while pruning. A restore starts again if a prune has moved its data.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import errno
import functools
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic import snapshots as tags
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY, parse_address
from orchestr8.backup.restic.consistency import Guard, at_one_instant
from orchestr8.backup.restic.messages import BackupRecord, Repository, Retention, TrialReport, WalBase
from orchestr8.backup.restic.output import (
    RepositoryFileMissing,
    RepositoryLocked,
    RepositoryMissing,
    ResticFailed,
    parse_message,
)
from orchestr8.backup.restic.process import run_restic
from orchestr8.backup.restic.program import KEY_HINT, Invocation, find_restic, prepare_invocation
from orchestr8.backup.restic.quick_key import build_key_file, create_in_bucket, upload_key_file
from orchestr8.backup.restic.saving import STALLED_SECONDS, OnProgress, PendingBackup, backup_arguments, save_note
from orchestr8.backup.restic.snapshots import Snapshot, complete_backups, expired_snapshots
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.util.async_programs import open_confined_view
from orchestr8.util.confinement import VIEW_ROOT, ConfinedDirectory, ConfinedView
from orchestr8.util.descriptors import closing_fd

T = TypeVar("T")

_QUICK_SECONDS = 300.0
_FORGET_MAX = 2_000  # keeps the command line short; the next prune forgets the rest
_LOCKS_MAX = 32
_LOCK_LIFETIME = dt.timedelta(minutes=30)


class _Lock(msgspec.Struct, frozen=True):
    time: dt.datetime
    hostname: str = ""
    pid: int = 0


def _ignore_progress(done_bytes: int, total_bytes: int) -> None:
    pass


@contextlib.asynccontextmanager
async def open_restic(repository: Repository, work_directory: Path) -> AsyncIterator[Restic]:
    """Yield a runner. ``work_directory`` holds restic's cache and, while the block runs, the target's key files."""
    program = await find_restic()
    target = parse_address(repository.address)
    if target.scheme == "file":
        # An empty mount point looks like the shared directory, except that the masters' repository is missing.
        proof = Path(target.path) if repository.path == CLUSTER_REPOSITORY else Path(target.path, CLUSTER_REPOSITORY)
        is_visible = False
        with trio.move_on_after(_QUICK_SECONDS):  # a dead NFS server blocks forever
            is_visible = await trio.to_thread.run_sync(os.path.isdir, proof, abandon_on_cancel=True)
        if not is_visible:
            raise ResticFailed(
                f"this host cannot see the directory {proof}: mount the same shared directory at {target.path} on "
                "every host, or use an S3 or SFTP target"
            )
    with contextlib.ExitStack() as stack:
        with _os_failures():
            invocation = stack.enter_context(prepare_invocation(program, repository, work_directory))
        yield Restic(invocation, repository)


@contextlib.contextmanager
def _os_failures() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ResticFailed(f"cannot run restic: {error}") from error


class Restic:
    """One repository. Create it with ``open_restic``."""

    def __init__(self, invocation: Invocation, repository: Repository) -> None:
        self._invocation = invocation
        self._repository = repository
        self._run = functools.partial(run_restic, invocation)
        self._earlier: list[Snapshot] | None = None
        self.private_directory = Path(invocation.environment["TMPDIR"])

    async def ensure_repository(self) -> None:
        """Create the repository if it is missing. This also proves that the credentials and the password are right."""
        try:
            await self._read("cat", "config")
        except RepositoryMissing:
            await self._create()

    async def back_up(
        self,
        directory: Path,
        *,
        volume_uid: str,
        is_live_copy: bool = False,
        is_manual: bool = False,
        is_trusted: bool = False,
        is_database: bool = False,
        base: WalBase | None = None,
        pause: Guard | None = None,
        guard: Guard | None = None,
        taken_at: dt.datetime | None = None,
        on_progress: OnProgress = _ignore_progress,
    ) -> BackupRecord:
        """Back up the contents of a directory, creating the repository if necessary.

        restic is confined to the directory, which needs root, unless its files are our own and so ``is_trusted``. With
        ``pause``, which stops the directory's writers, the backup is a live copy only if nothing better is possible.
        With ``guard``, there is one pass, which counts unless the guard raises. ``taken_at`` dates an earlier copy.
        """
        flags = [tags.MANUAL] if is_manual else []
        flags += [tags.DATABASE] if is_database and is_live_copy else []
        flags += [f"{tags.BASE}={base.run}:{base.position}"] if base else []
        with _os_failures():
            async with contextlib.nullcontext(directory) if is_trusted else open_confined_view(directory) as files:

                async def attempt(guard: Guard | None) -> BackupRecord:
                    earlier = complete_backups(await self.list_snapshots())
                    labels = [tags.LIVE_COPY, *flags] if is_live_copy and guard is None else flags
                    pending = PendingBackup(self._invocation, earlier, volume_uid, labels, taken_at)
                    return await pending.save(directory, files, on_progress, guard)

                async def save(guard: Guard | None) -> BackupRecord:
                    return await self._creating_repository(functools.partial(attempt, guard))

                consistent = await at_one_instant(str(directory), save, pause) if pause else None
                return consistent or await save(guard)

    async def save_part(
        self, directory: Path, *, volume_uid: str, taken_at: dt.datetime, may_change: bool
    ) -> PendingBackup:
        """Save the files of a continuous backup, which counts only after ``confirm``.

        If the files ``may_change``, the caller must first make sure that they did not.
        """

        async def attempt() -> PendingBackup:
            if self._earlier is None:  # a later pass may run during a pause
                self._earlier = complete_backups(await self.list_snapshots())
            pending = PendingBackup(self._invocation, self._earlier, volume_uid, [tags.CONTINUOUS], taken_at)
            await pending.save_files(directory, files, _ignore_progress, contextlib.nullcontext if may_change else None)
            return pending

        with _os_failures():
            async with open_confined_view(directory) as files:
                return await self._past_stale_locks(attempt)

    async def confirm(self, pending: PendingBackup) -> None:
        with _os_failures():
            await pending.save_receipt()

    async def save_snapshot(self, directory: Path, time: dt.datetime, label: str) -> str:
        """Save our own files in one run of restic, without a receipt, and return the snapshot's ID."""
        ids: list[str] = []
        arguments = [*backup_arguments(tags.FILES_HOST, time, [label]), "--force", "--quiet", "."]
        run = functools.partial(self._run, arguments, directory=directory, timeout_seconds=STALLED_SECONDS)
        await self._creating_repository(lambda: run(on_line=lambda line: ids.append(parse_message(line).snapshot_id)))
        if not any(ids):
            raise ResticFailed("restic backup saved no snapshot")
        return max(ids)

    async def list_backups(self) -> list[BackupRecord]:
        """Return the complete backups, oldest first. A missing repository has none."""
        try:
            return [each.to_record() for each in complete_backups(await self.list_snapshots())]
        except RepositoryMissing:
            return []

    async def restore(
        self, backup_id: str, directory: Path, *, verify: bool = False, on_progress: OnProgress = _ignore_progress
    ) -> FileNotes:
        """Restore a backup into an empty directory, and return what the backup or the restore left out.

        With ``verify``, read the files back and compare their hashes.
        restic cannot restore into the root of a confined view, so it is confined to the directory's parent.
        """

        def on_line(line: bytes) -> None:
            message = parse_message(line)
            if message.total_bytes:
                on_progress(message.bytes_restored, message.total_bytes)

        snapshot = await self._find(backup_id)
        left_out = FileNotes()
        with _os_failures():
            if tags.EMPTY not in snapshot.tags:
                # SELinux labels belong to the host, whose policy may forbid both setting and removing them.
                options = ["--no-lock", "--sparse", "--exclude-xattr", "security.selinux"]
                arguments = ["restore", snapshot.id, *options, "--target", f"{VIEW_ROOT}/{directory.name}"]
                async with open_confined_view(directory.parent, writable=True) as view:
                    command = [*arguments, "--verify"] if verify else arguments
                    left_out = (await _past_prune(lambda: self._run(command, on_line=on_line, directory=view))).left_out
                    if verify and left_out:  # restic skips its own verification after any error
                        await self._compare_files(arguments, view)
            # restic silently drops the attributes that a file system does not support.
            if tags.ATTRIBUTES in snapshot.tags and not await trio.to_thread.run_sync(_supports_attributes, directory):
                left_out = left_out.adding(".", "all extended attributes, which this file system does not support")
            uid, gid, mode = snapshot.tag(tags.ROOT).split(":")
            await trio.to_thread.run_sync(_set_permissions, directory, int(uid), int(gid), int(mode, 8))
        return left_out + snapshot.files(tags.LEFT_OUT)

    async def restore_files(self, backup_id: str, names: Sequence[str], directory: Path) -> None:
        """Restore these top-level files, or all if none is named. restic is confined to the directory's parent."""
        with _os_failures():
            options = ["--no-lock", "--exclude-xattr", "*", *(f"--include=/{name}" for name in names)]
            async with open_confined_view(directory.parent, writable=True) as view:
                target = f"{VIEW_ROOT}/{directory.name}"
                await _past_prune(
                    lambda: self._run(["restore", backup_id, *options, "--target", target], directory=view)
                )

    async def dump(self, backup_id: str, name: str, destination: Path) -> None:
        """Write the file ``name`` of a backup to ``destination``, which is incomplete if this fails."""
        snapshot = await self._find(backup_id)
        with _os_failures():
            with closing_fd(os.open(destination, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)) as output_fd:
                await self._run(["dump", "--no-lock", snapshot.id, f"/{name}"], output_fd=output_fd)

    async def dump_archive(self, backup_id: str, output_fd: int) -> None:
        """Write a backup's files to a descriptor as a tar archive, which also checks every hash."""
        snapshot = await self._find(backup_id)
        with _os_failures():
            await self._run(["dump", "--no-lock", snapshot.id, "/"], output_fd=output_fd)

    async def record_trial(self, backup_id: str, report: TrialReport) -> None:
        """Store the verdict on a backup's databases with it, for listings and retention."""
        backups = complete_backups(await self.list_snapshots())
        backup = _choose(backups, backup_id)
        # A backup without databases also gets a verdict if an older one has one, which retention can then let go.
        is_relevant = report.sound_count or any(tags.SOUND in each.tags for each in backups)
        is_sound = is_relevant and not report.corrupt and not report.unchecked
        labels = [tags.SOUND] if is_sound else tags.files_tags(tags.CORRUPT, report.corrupt)
        if not set(labels) <= set(backup.tags):
            await self._past_stale_locks(functools.partial(save_note, self._invocation, backup, labels))

    async def prune(self, volume_uid: str, keep: Retention, newest: str = "") -> list[BackupRecord]:
        """Forget and return the expired backups of one volume, and free their space and that of interrupted runs."""
        snapshots = await self.list_snapshots(must_be_complete=True)
        await self._forget(expired := expired_snapshots(snapshots, volume_uid, keep, newest))
        forgotten = {each.id for each in expired[:_FORGET_MAX]}
        return [each.to_record() for each in tags.complete_backups(snapshots) if each.id in forgotten]

    async def prune_except(self, volume_uids: Collection[str], cutoff: dt.datetime) -> None:
        """Forget everything from before ``cutoff``, except the newest backup of each of these volumes."""
        await self._forget(
            tags.unlisted_snapshots(await self.list_snapshots(must_be_complete=True), volume_uids, cutoff)
        )

    async def _forget(self, expired: Sequence[Snapshot]) -> None:
        await self.forget([each.id for each in expired])

    async def forget(self, ids: Sequence[str]) -> None:
        arguments = ["forget", "--prune", *ids[:_FORGET_MAX]] if ids else ["prune"]
        await self._past_stale_locks(functools.partial(self._run, arguments))
        if not any(each.startswith(KEY_HINT) for each in (await self._read("list", "keys")).text.decode().split()):
            await self._add_quick_key()

    async def check(self, *, read_data: bool = False, with_cache: bool = False) -> None:
        """Check that the repository's index and packs hold everything that its snapshots refer to."""
        await self._run(["check", "--no-lock", *["--read-data"] * read_data, *["--with-cache"] * with_cache])

    async def _compare_files(self, restore_arguments: Sequence[str], view: ConfinedView) -> None:
        """Raise unless a second restore would find the contents of every file already in place."""
        summaries = []

        def on_line(line: bytes) -> None:
            if (message := parse_message(line)).message_type == "summary":
                summaries.append(message.bytes_restored)

        await self._run([*restore_arguments, "--dry-run"], on_line=on_line, directory=view)
        if summaries != [0]:
            raise ResticFailed("the restored files differ from the backup: check this node's disk")

    async def _find(self, backup_id: str) -> Snapshot:
        return _choose(complete_backups(await self.list_snapshots()), backup_id)

    async def list_snapshots(self, *, must_be_complete: bool = False) -> list[Snapshot]:
        printed = _Printed()
        arguments = ["snapshots", "--no-lock"]
        diagnostics = await self._run(arguments, on_line=printed.add, timeout_seconds=_QUICK_SECONDS)
        snapshots = printed.decode(list[Snapshot])
        # restic skips what it cannot load. A good backup would then seem to lack its receipt, and be pruned.
        if diagnostics.has_unreadable_snapshots and (must_be_complete or not snapshots):
            raise ResticFailed(f"some snapshots cannot be read: {diagnostics.details}. Run `restic check` on them")
        return snapshots

    async def _read(self, *arguments: str) -> _Printed:
        printed = _Printed()
        await self._run([*arguments, "--no-lock"], on_line=printed.add, timeout_seconds=_QUICK_SECONDS)
        return printed

    async def _create(self) -> None:
        if not await create_in_bucket(self._repository):
            await self._run(["init"], timeout_seconds=_QUICK_SECONDS)
            await self._add_quick_key()

    async def _add_quick_key(self) -> None:
        """The repository works without it, and the next prune tries again."""
        try:
            master_key = msgspec.json.encode((await self._read("cat", "masterkey")).decode(dict))
            content = await trio.to_thread.run_sync(build_key_file, self._repository.password, master_key)
            await upload_key_file(self._repository, content, self.private_directory)
        except (Orchestr8Error, OSError) as error:
            get_logger().warning("cannot add a key to a repository", repository=self._repository.path, why=str(error))

    async def _creating_repository(self, attempt: Callable[[], Awaitable[T]]) -> T:
        try:
            return await self._past_stale_locks(attempt)
        except RepositoryMissing:
            await self._create()
            return await attempt()

    async def _past_stale_locks(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Call ``attempt``, and call it again after removing the locks of dead processes if it was locked out."""
        try:
            return await attempt()
        except RepositoryLocked:
            if await self._has_live_local_lock():
                raise
        await self._run(["unlock"], timeout_seconds=_QUICK_SECONDS)
        return await attempt()

    async def _has_live_local_lock(self) -> bool:
        """`restic unlock` probes a lock's PID with SIGHUP, which could kill an unrelated process after a reboot."""
        for lock_id in (await self._read("list", "locks")).text.decode().split()[:_LOCKS_MAX]:
            lock = (await self._read("cat", "lock", lock_id)).decode(_Lock)
            is_recent = dt.datetime.now(dt.UTC) - lock.time <= _LOCK_LIFETIME
            if is_recent and lock.hostname == socket.gethostname() and await trio.Path(f"/proc/{lock.pid}").exists():
                return True
        return False


class _Printed:
    """The standard output of a command, up to a limit."""

    _BYTES_MAX = 32 << 20  # a week of WAL uploads

    def __init__(self) -> None:
        self.text = bytearray()

    def add(self, line: bytes) -> None:
        self.text += (line + b"\n")[: self._BYTES_MAX - len(self.text)]

    def decode(self, kind: type[T]) -> T:
        try:
            return msgspec.json.decode(self.text, type=kind)
        except msgspec.DecodeError as error:
            raise ResticFailed(f"restic's output is too long or not valid: {error}") from error


async def _past_prune(attempt: Callable[[], Awaitable[T]]) -> T:
    """A prune writes its new index before it deletes any file, so a second attempt finds the data that it has moved."""
    try:
        return await attempt()
    except RepositoryFileMissing:
        return await attempt()


def _choose(backups: Sequence[Snapshot], backup_id: str) -> Snapshot:
    found = [each for each in backups if backup_id in (each.id, each.id[: tags.SHORT_ID_CHARS])]
    if len(found) != 1:
        raise ResticFailed(f"the repository has no complete backup {backup_id!r}: list the backups and choose one")
    return found[0]


def _set_permissions(directory: Path, uid: int, gid: int, mode: int) -> None:
    with ConfinedDirectory(directory.parent) as parent, parent.subdirectory(directory.name) as restored:
        os.fchown(restored.descriptor, uid, gid)
        os.fchmod(restored.descriptor, mode)


def _supports_attributes(directory: Path) -> bool:
    try:
        os.getxattr(directory, "user.orchestr8", follow_symlinks=False)
    except OSError as error:
        return error.errno != errno.ENOTSUP
    return True
