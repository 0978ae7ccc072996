"""Recovers the journal, state and applied index of a master from its files at startup.

Everything is validated before Raft sees it, because starting from damaged files could invent or lose history. An
unreadable snapshot, a journal with damage before its end, and a journal that starts after the snapshot all raise
CorruptState. A journal that ends before the snapshot is valid: the power failed while a leader's snapshot was being
installed, and the journal restarts at the snapshot.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass

import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import ConfigError, CorruptState
from orchestr8.raft.files import journal as journals
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.disk import IDENTITY, UNFINISHED, Disk, SyncFailed
from orchestr8.raft.files.journal import Journal
from orchestr8.raft.membership import founding as foundings
from orchestr8.raft.membership.founding import DISTRUSTED, Founding
from orchestr8.raft.membership.members import Members
from orchestr8.store.state import State, StateLoader

_log = structlog.get_logger("orchestr8.raft")


@dataclass(frozen=True, slots=True)
class RecoveredMaster:
    """The result of recovery. ``state`` and ``applied_index`` come from the newest snapshot, if there is one.

    ``is_blank`` means that the disk has no vote or entry: this is either a first start or a replacement for a lost
    disk.
    """

    founding: Founding
    is_blank: bool
    journal: Journal
    state: State
    applied_index: int
    snapshot: snapshot.SnapshotHead | None


async def recover(disk: Disk, me: str, members: Members) -> RecoveredMaster:
    """Read the files of master ``me``. ``members`` is the initial membership, used on a first start.

    Raises CorruptState, or ConfigError if the files belong to another master.
    """
    try:
        return await _recover(disk, me, members)
    except SyncFailed:
        raise
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise CorruptState(
            f"the disk cannot read this master's data ({error.strerror}): replace this master, or restore a backup"
        ) from error


async def _recover(disk: Disk, me: str, members: Members) -> RecoveredMaster:
    await foundings.complete(disk, me)
    names = await disk.names()
    if DISTRUSTED in names:
        reason = (await disk.read(DISTRUSTED)).decode(errors="replace")
        raise CorruptState(f"this master's data cannot be trusted ({reason}): replace this master, or restore a backup")
    for name in names:
        if name.endswith(UNFINISHED):
            await disk.remove(name)
    names = [name for name in names if not name.endswith(UNFINISHED)]
    head, state = await _load_snapshot(disk, names)
    segments = [name for name in names if name.startswith(journals.PREFIX)]
    recovered = journals.recover([(name, await disk.read(name)) for name in segments])
    blank = head is None and recovered.journal.is_pristine
    await _check_identity(disk, names, me, fresh=blank)
    if recovered.torn is not None:
        name, size_bytes = recovered.torn
        _log.warning("truncated an interrupted write at the end of the journal", file=name, size_bytes=size_bytes)
        await disk.truncate(name, size_bytes)
    if recovered.journal.segment == 0:
        await create_next_segment(disk, recovered.journal, me)
    founding = await foundings.read(disk)
    if founding is None:
        founding = Founding(id="", members=members)
        await foundings.write(disk, founding)
    align_journal(recovered.journal, head, founding.members)
    blank = blank and founding.id == ""
    return RecoveredMaster(founding, blank, recovered.journal, state, head.index if head is not None else 1, head)


async def _check_identity(disk: Disk, names: list[str], me: str, *, fresh: bool) -> None:
    """Check that the files belong to ``me`` and that none is missing.

    The first segment is written before the identity file. If the identity file exists, a missing journal therefore
    means data loss, not a first start.
    """
    has_name = IDENTITY in names
    if has_name:
        owner = (await disk.read(IDENTITY)).decode(errors="replace").strip()
        if owner != me:
            raise ConfigError(
                f"this data belongs to master {owner!r}, not {me!r}: give each master its own state directory"
            )
    if not any(name.startswith(journals.PREFIX) for name in names) and (has_name or not fresh):
        raise CorruptState("the journal is missing, so this master's votes are lost: replace the master")
    if not has_name and not fresh:
        raise CorruptState(f"the journal exists, but {IDENTITY} is missing: restore the whole directory")


async def create_next_segment(disk: Disk, journal: Journal, me: str) -> None:
    """Create the next segment. On the first start, also write the identity file."""
    name, data = journal.next_segment()
    await disk.replace(name, [data])
    journal.segment_created(len(data))
    if journal.segment == 1 and IDENTITY not in await disk.names():
        await disk.replace(IDENTITY, [me.encode() + b"\n"])


async def _load_snapshot(disk: Disk, names: list[str]) -> tuple[snapshot.SnapshotHead | None, State]:
    name = snapshot.newest(names)
    if name is None:
        return None, State()
    head, state = await read_snapshot(disk, name)
    if head.name != name:
        raise CorruptState(f"{name} contains the snapshot of index {head.index}")
    for older in names:
        if older.startswith(snapshot.PREFIX) and older != name:
            await disk.remove(older)
    return head, state


async def read_snapshot(disk: Disk, name: str, base: State | None = None) -> tuple[snapshot.SnapshotHead, State]:
    """Read a snapshot, yielding to other tasks after each chunk so that a running master keeps serving.

    ``base`` is the state that the snapshot will replace. Raises CorruptState.
    """
    reader, loader, offset = snapshot.SnapshotReader(name), StateLoader(base), 0
    while data := await disk.read(name, offset, limits.SNAPSHOT_CHUNK_BYTES):
        for chunk in reader.feed(data):
            loader.feed(chunk)
            await trio.lowlevel.checkpoint()
        offset += len(data)
    return reader.finish(), loader.finish()


def align_journal(journal: Journal, head: snapshot.SnapshotHead | None, members: Members) -> None:
    """Make the log continue from the snapshot, or raise CorruptState. ``members`` is the initial membership."""
    snapshot_index = head.index if head is not None else 1
    if journal.base_index > snapshot_index:
        raise CorruptState(
            f"the journal starts at index {journal.base_index}, but the snapshot ends at {snapshot_index}: a file is "
            "missing"
        )
    if head is not None:
        journal.restart_at(head.index, head.term)
        members = head.members or members
    journal.members.set_base(snapshot_index, members)
    if not journal.base_is_known:
        raise CorruptState("the journal starts with entries that need a snapshot, but there is no snapshot")
