"""The trial restore, which proves that a backup can be read and that its SQLite databases can be opened."""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path

import msgspec
import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import BackupRecord, TrialReport
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.runner import Restic
from orchestr8.backup.restic.saving import OnProgress
from orchestr8.backup.sqlite.databases import DatabaseCollection

_FREE_FRACTION_MIN = 0.1  # below this, the node would evict pods and empty its trash
_NOT_FOR_TAR = "writing header for"  # restic's error for an attribute's name that tar cannot hold


async def try_restore(restic: Restic, backup: BackupRecord, directory: Path, on_progress: OnProgress) -> TrialReport:
    """Restore below ``directory``, which the caller removes afterwards. Raises ResticFailed or OSError.

    A backup whose apparent size exceeds the spare space is streamed, and only its databases are stored.
    """
    files, left_out = directory / "restored" / "files", backup.left_out  # restic is confined to its target's parent
    await trio.Path(directory).mkdir(mode=0o700)
    usage = await trio.to_thread.run_sync(shutil.disk_usage, directory)
    spare_bytes = max(usage.free - int(usage.total * _FREE_FRACTION_MIN), 0)
    databases, unsearched = DatabaseCollection(directory, spare_bytes), FileNotes()
    if backup.size_bytes <= spare_bytes:
        await trio.Path(files).mkdir(parents=True)
        left_out = await restic.restore(backup.id, files, verify=True, on_progress=on_progress)
        await trio.to_thread.run_sync(databases.add_tree, files, trio.from_thread.check_cancelled)
    elif failure := await _stream(restic, backup, databases):
        if _NOT_FOR_TAR not in failure.message:
            raise failure
        unsearched = unsearched.adding(".", "restic cannot stream a file, so the search for databases stopped")
    await restic.check(read_data=bool(unsearched))
    report = await databases.check()
    report = msgspec.structs.replace(report, unchecked=report.unchecked + unsearched, left_out=left_out)
    with contextlib.suppress(ResticFailed):  # a full or locked target must not hide the result
        await restic.record_trial(backup.id, report)
    return report


async def _stream(restic: Restic, backup: BackupRecord, databases: DatabaseCollection) -> ResticFailed | None:
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as source, os.fdopen(writing, "wb") as sink:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, databases.add_archive, source)
            try:
                await restic.dump_archive(backup.id, sink.fileno())
            except ResticFailed as error:
                return error
            finally:
                sink.close()  # this ends the thread
    return None
