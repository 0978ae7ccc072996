"""Saves the snapshots that make up one backup: its files, its receipt and its notes. See snapshots.py."""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import os
import secrets
import stat
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic import snapshots as tags
from orchestr8.backup.restic.consistency import Guard
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.backup.restic.output import ResticFailed, parse_message
from orchestr8.backup.restic.process import run_restic
from orchestr8.backup.restic.program import Invocation
from orchestr8.backup.restic.snapshots import Snapshot, Summary
from orchestr8.backup.restic.survey import VolumeSurvey
from orchestr8.util.clock import order_after
from orchestr8.util.confinement import ConfinedView
from orchestr8.util.processor_time import run_metered
from orchestr8.util.trees import is_empty_directory

OnProgress = Callable[[int, int], None]  # receives the bytes that are done and the total

STALLED_SECONDS = 1_800.0  # long enough to upload the pending packs over a slow link


class PendingBackup:
    """One attempt at a backup, which counts once both its files and its receipt are saved.

    ``earlier`` are the repository's complete backups. ``record`` is set when the files are saved.
    """

    def __init__(
        self,
        invocation: Invocation,
        earlier: Sequence[Snapshot],
        volume_uid: str,
        flags: Sequence[str],
        taken_at: dt.datetime | None,
    ) -> None:
        self.record: BackupRecord | None = None
        self._invocation = invocation
        self._time = taken_at or dt.datetime.now(dt.UTC)
        self._shared = [f"{tags.RUN}={secrets.token_hex(8)}", f"{tags.VOLUME}={volume_uid}"]
        self._labels = [*self._shared, *flags]
        if order := order_after(self._time, (each.order for each in earlier)):
            self._labels.append(f"{tags.ORDER}={order.isoformat()}")
        self._snapshot_id = ""

    async def save(
        self, directory: Path, source: ConfinedView | Path, on_progress: OnProgress, guard: Guard | None
    ) -> BackupRecord:
        """Save the files and then the receipt.

        The two programs must not overlap: restic pauses for five seconds if a lock vanishes while it reads the locks.
        """
        await self.save_files(directory, source, on_progress, guard)
        await self.save_receipt()
        assert self.record is not None
        return self.record

    async def save_files(
        self, directory: Path, source: ConfinedView | Path, on_progress: OnProgress, guard: Guard | None
    ) -> None:
        """``source`` is where restic reads ``directory``. With a ``guard``, files may vanish meanwhile."""
        root, is_live_copy = await trio.Path(directory).stat(), tags.LIVE_COPY in self._labels
        path = source.path if isinstance(source, ConfinedView) else str(source)
        survey = await run_metered(VolumeSurvey, path, is_live_copy, trio.from_thread.check_cancelled)
        labels = [*self._labels, f"{tags.ROOT}={root.st_uid}:{root.st_gid}:{stat.S_IMODE(root.st_mode):o}"]
        labels += _survey_labels(survey)
        if await trio.to_thread.run_sync(is_empty_directory, directory):  # restic refuses to save an empty snapshot
            source = Path(self._invocation.environment["TMPDIR"], tags.EMPTY)
            labels.append(tags.EMPTY)
            source.mkdir(exist_ok=True)
            (source / ".orchestr8-empty-volume").touch()
        async with guard() if guard else contextlib.nullcontext():
            saved = await self._read(source, labels, on_progress, may_change=is_live_copy or guard is not None)
        # restic skips deleted files silently, even if the whole volume was deleted.
        if not await trio.Path(directory).exists() or not os.path.samestat(root, await trio.Path(directory).stat()):
            raise ResticFailed("the volume was replaced or deleted during the backup, which does not count")
        changed = FileNotes()
        find_changes = functools.partial(survey.changed_files, is_database=tags.DATABASE in labels)
        if is_live_copy and (changed := await run_metered(find_changes)):
            await save_note(self._invocation, saved, tags.files_tags(tags.CHANGED, changed))
        self.record = msgspec.structs.replace(saved.to_record(), changed=changed, left_out=survey.left_out)
        self._snapshot_id = saved.id

    async def save_receipt(self) -> None:
        """Call this once the files are saved."""
        assert self._snapshot_id
        await _save_reference(self._invocation, tags.RECEIPT_HOST, self._snapshot_id, self._time, self._shared)

    async def _read(
        self, source: ConfinedView | Path, labels: Sequence[str], on_progress: OnProgress, *, may_change: bool
    ) -> Snapshot:
        snapshot_id, size_bytes, progress = "", 0, (0, 0)

        def on_line(line: bytes) -> None:
            nonlocal snapshot_id, size_bytes, progress
            message = parse_message(line)
            if message.message_type == "summary":
                snapshot_id, size_bytes = message.snapshot_id, message.total_bytes_processed
            elif message.message_type == "status":
                on_progress(message.bytes_done, message.total_bytes)
                if progress != (message.files_done, message.bytes_done):
                    progress = (message.files_done, message.bytes_done)
                    stalled.deadline = trio.current_time() + STALLED_SECONDS

        # The path differs between generations and btrfs snapshots, so restic must find the parent by host alone.
        arguments = [*backup_arguments(tags.FILES_HOST, self._time, labels), "--group-by", "host", "."]
        # A pod can block restic forever, by replacing a file with a named pipe just before restic opens it.
        with trio.move_on_after(STALLED_SECONDS) as stalled:
            await run_restic(self._invocation, arguments, on_line=on_line, directory=source, is_live_copy=may_change)
        if stalled.cancelled_caught:
            raise ResticFailed(
                f"restic backup made no progress for {STALLED_SECONDS / 60:g} minutes: check that the volume's "
                "files can be read, and that the backup target is up"
            )
        if not snapshot_id:
            raise ResticFailed("restic backup saved no snapshot: try again")
        return Snapshot(id=snapshot_id, time=self._time, tags=tuple(labels), summary=Summary(size_bytes))


async def save_note(invocation: Invocation, backup: Snapshot, labels: Sequence[str]) -> None:
    shared = [f"{name}={backup.tag(name)}" for name in (tags.RUN, tags.VOLUME)]
    await _save_reference(invocation, tags.NOTE_HOST, backup.id, backup.time, [*shared, *labels])


async def _save_reference(
    invocation: Invocation, host: str, backup_id: str, time: dt.datetime, labels: Sequence[str]
) -> None:
    """Save a receipt or a note. Its earlier time keeps it from being restic's `latest`."""
    arguments = backup_arguments(host, time.astimezone(dt.UTC) - dt.timedelta(milliseconds=1), labels)
    name = host.removeprefix(f"{tags.FILES_HOST}-")
    await run_restic(
        invocation, [*arguments, "--force", "--stdin", "--stdin-filename", name], stdin=f"{backup_id}\n".encode()
    )


def backup_arguments(host: str, time: dt.datetime, labels: Sequence[str]) -> list[str]:
    return ["backup", "--host", host, "--time", f"{time:%F %T.%f}", *(f"--tag={each}" for each in labels)]


def _survey_labels(survey: VolumeSurvey) -> list[str]:
    optional = {tags.ATTRIBUTES: survey.has_attributes, f"{tags.HOLES}={survey.hole_bytes}": survey.hole_bytes}
    return [*tags.files_tags(tags.LEFT_OUT, survey.left_out), *(label for label, value in optional.items() if value)]
