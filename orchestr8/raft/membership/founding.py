"""Record how a master's folder begins: who it is, who the others are, and after which entry its log continues.

The record is written once, before the first vote. A folder may have to begin again: its journal was damaged, its disk
was replaced, or a cluster is founded again from what is left of it. A power cut must not leave half of the old and half
of the new. So everything is prepared beside the old files, then one small file decides, and the steps that follow from
it are repeated until all are done.

The old files are set aside under names that nobody reads until the next such start. They are kept for ever if they hold
acknowledged writes that the other masters have lost.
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
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.membership.members import Member, Members
from orchestr8.raft.membership.replaced import REPLACED
from orchestr8.store.state import State

_log = structlog.get_logger("orchestr8.raft")

IDENTITY = "node-id"
FOUNDING = "founding"
DISTRUSTED = "distrusted"
_RECORDS = (IDENTITY, FOUNDING, DISTRUSTED, REPLACED)  # these are set aside together with the log
_NEXT = "founding.next"
_NEXT_SNAPSHOT = "next-snapshot"
ASIDE = "aside-"
KEPT = "kept-"


class ReopenStore(Exception):
    """Ask the caller to leave the store and open it again with a new Disk, because the folder begins again."""


class Founding(msgspec.Struct, frozen=True, kw_only=True):
    """Hold this master's ``id`` and the first members.

    ``index`` and ``term`` are of the last entry that its log need not hold.
    """

    id: str
    members: Members
    index: int = 1
    term: int = 0


def new_history(
    me: str, address: str, invited: Mapping[str, Member], *, epoch: int, index: int, term: int, random: Random
) -> Founding:
    """Return the founding of a new history in which ``me`` is the only voter.

    The ``invited`` members join it by themselves.
    """
    id = new_id(random)
    members = dict(sorted({**invited, me: Member(id, address)}.items()))
    return Founding(id=id, members=Members(members, epoch, new_id(random)), index=index, term=term)


def new_id(random: Random) -> str:
    """Return an id for an incarnation or a history that nobody had before."""
    return f"{random.getrandbits(64):016x}"


async def read(disk: Disk) -> Founding | None:
    """Return the founding, or None in a new folder or one of a version that did not write it. Raise CorruptState."""
    if FOUNDING not in await disk.names():
        return None
    return await _read(disk, FOUNDING)


async def write(disk: Disk, founding: Founding) -> None:
    await disk.replace(FOUNDING, [msgspec.json.encode(founding)])


async def mark_untrusted(disk: Disk, reason: str) -> None:
    """Mark the files as unreliable, so that the next start begins without them.

    They may lack what they once promised. Raise OSError.
    """
    await disk.replace(DISTRUSTED, [reason.encode()])


async def prepare(disk: Disk, founding: Founding, state: State | None = None) -> None:
    """Prepare the folder to hold ``state`` after the next ``complete``, or to wait for a leader's state without one.

    Raise OSError: then the folder holds what it held before.
    """
    for name in await disk.names():
        if name.startswith(ASIDE) or name in (_NEXT, _NEXT_SNAPSHOT):
            await disk.remove(name)
    if state is not None:
        head = snapshot.SnapshotHead(founding.index, founding.term, founding.members)
        await disk.replace(_NEXT_SNAPSHOT, snapshot.encode(head, state.dump()))
    await disk.replace(_NEXT, [msgspec.json.encode(founding)])


async def complete(disk: Disk, me: str) -> None:
    """Do what ``prepare`` has decided, if anything. Nothing may have been appended to this ``disk`` before."""
    names = await disk.names()
    if _NEXT not in names:
        return
    founding = await _read(disk, _NEXT)
    if FOUNDING not in names or await _read(disk, FOUNDING) != founding:
        aside = ASIDE
        if DISTRUSTED in names and (await disk.read(DISTRUSTED)).startswith(OVERRULED.encode()):
            aside = f"{KEPT}{founding.id}-"
            _log.error("the log with writes that the other masters have lost is kept", files=f"{aside}*")
        for name in sorted(names, key=DISTRUSTED.__eq__):  # the reason goes last, as a power cut may come in between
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
