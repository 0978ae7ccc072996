"""The founding record of a master's directory: its id, the initial members, and where its log starts.

The record is written once, before the first vote. A directory must be reinitialised if its journal is damaged, its disk
was replaced, or the cluster is recovered from a surviving master. A power loss must not leave a mix of old and new
files. The new files are therefore prepared alongside the old ones, writing one small file commits the switch, and the
remaining steps are repeated at each start until all are complete.

The old files are renamed with a prefix and ignored, and the next reinitialisation deletes them. They are kept
permanently if they contain acknowledged writes that the other masters have lost.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

import msgspec
import structlog

from orchestr8.errors import CorruptState
from orchestr8.raft.core.guard import OVERRULED
from orchestr8.raft.files import journal as journals
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.disk import IDENTITY, Disk
from orchestr8.raft.membership.members import Member, Members
from orchestr8.raft.membership.replaced import OUTLASTED, REPLACED
from orchestr8.store.state import State

_log = structlog.get_logger("orchestr8.raft")

FOUNDING = "founding"
DISTRUSTED = "distrusted"
_RECORDS = (IDENTITY, FOUNDING, DISTRUSTED, REPLACED, OUTLASTED)  # moved aside together with the log
_NEXT = "founding.next"
_NEXT_SNAPSHOT = "next-snapshot"
ASIDE = "aside-"
KEPT = "kept-"


class ReopenStore(Exception):
    """The directory is being reinitialised, so the caller must close the store and reopen it with a new Disk."""


class Founding(msgspec.Struct, frozen=True, kw_only=True):
    """This master's incarnation ``id`` and the initial members.

    The log starts after the entry with ``index`` and ``term``.
    """

    id: str
    members: Members
    index: int = 1
    term: int = 0


def new_history(
    me: str, address: str, invited: Mapping[str, Member], *, epoch: int, index: int, term: int, random: Random
) -> Founding:
    """Return the founding record of a new history in which ``me`` is the only voter.

    The ``invited`` members join automatically.
    """
    id = new_id(random)
    members = dict(sorted({**invited, me: Member(id, address)}.items()))
    return Founding(id=id, members=Members(members, epoch, new_id(random)), index=index, term=term)


def new_id(random: Random) -> str:
    """Return a new random id for an incarnation or a history."""
    return f"{random.getrandbits(64):016x}"


async def read(disk: Disk) -> Founding | None:
    """Return the founding record, or None if the directory is new or predates the record. Raises CorruptState."""
    if FOUNDING not in await disk.names():
        return None
    return await _read(disk, FOUNDING)


async def write(disk: Disk, founding: Founding) -> None:
    await disk.replace(FOUNDING, [msgspec.json.encode(founding)])


async def mark_untrusted(disk: Disk, reason: str) -> None:
    """Mark the files as untrusted, so that the next start discards them. Raises OSError.

    They may be missing votes or entries that this master has acknowledged.
    """
    await disk.replace(DISTRUSTED, [reason.encode()])


async def prepare(disk: Disk, founding: Founding, state: State | None = None) -> None:
    """Prepare the reinitialisation that the next ``complete`` performs.

    The directory will then contain ``state``, or wait for the leader's state if ``state`` is None. Raises OSError, in
    which case the current data is unchanged.
    """
    for name in await disk.names():
        if name.startswith(ASIDE) or name in (_NEXT, _NEXT_SNAPSHOT):
            await disk.remove(name)
    if state is not None:
        head = snapshot.SnapshotHead(founding.index, founding.term, founding.members)
        await disk.replace(_NEXT_SNAPSHOT, snapshot.encode(head, state.dump()))
    await disk.replace(_NEXT, [msgspec.json.encode(founding)])


async def complete(disk: Disk, me: str) -> None:
    """Perform the reinitialisation that ``prepare`` set up, if any. ``disk`` must not have been appended to."""
    names = await disk.names()
    if _NEXT not in names:
        return
    founding = await _read(disk, _NEXT)
    if FOUNDING not in names or await _read(disk, FOUNDING) != founding:
        aside = ASIDE
        if DISTRUSTED in names and (await disk.read(DISTRUSTED)).startswith(OVERRULED.encode()):
            aside = f"{KEPT}{founding.id}-"
            _log.error("preserved a log that contains writes which the other masters have lost", files=f"{aside}*")
        # Move the DISTRUSTED file last: after a power loss, the next attempt needs it to choose the same prefix.
        for name in sorted(names, key=DISTRUSTED.__eq__):
            if name in _RECORDS or name.startswith((journals.PREFIX, snapshot.PREFIX)):
                await disk.rename(name, aside + name)
        name, data = journals.Journal(founding.index, founding.term).next_segment()
        await disk.replace(name, [data])
        await disk.replace(IDENTITY, [me.encode() + b"\n"])
        await write(disk, founding)
    if _NEXT_SNAPSHOT in names:
        await disk.rename(_NEXT_SNAPSHOT, f"{snapshot.PREFIX}{founding.index:020d}")
    await disk.remove(_NEXT)


async def _read(disk: Disk, name: str) -> Founding:
    try:
        return msgspec.json.decode(await disk.read(name), type=Founding)
    except msgspec.MsgspecError as error:
        raise CorruptState(f"{name} cannot be read ({error}): replace this master, or restore a backup") from error
