"""Records whether this master has yielded to a cluster that was recovered or restored without it (succession.py).

If it has, its state is obsolete. The record is a file because `orchestr8 master recover` runs while the master is
stopped, and must not create a second cluster from the obsolete state.
"""

from __future__ import annotations

from shlex import quote

import msgspec

from orchestr8.raft.files.disk import Disk

REPLACED = "replaced"
OUTLASTED = "outlasted"  # the latest epoch that this master has met while it had a quorum


class Replacement(msgspec.Struct, frozen=True):
    """The name of a master in the newer cluster, and that cluster's epoch."""

    peer: str
    epoch: int

    def cause(self, me: str) -> str:
        return (
            f"master {me} was replaced: the cluster was recovered or restored without it, and {self.peer} runs that"
            f" cluster (epoch {self.epoch})"
        )

    def remedy(self, me: str) -> str:
        return f"orchestr8 master add {quote(me)} ADDRESS  # send it to {self.peer}; {me} then copies the current state"

    def message(self, me: str) -> str:
        return (
            f"{self.cause(me)}. Use {self.peer} instead. To bring {me} back: orchestr8 master add {quote(me)} ADDRESS"
        )


async def save_replacement(disk: Disk, replacement: Replacement) -> None:
    """Write the record durably. Raises OSError."""
    await disk.replace(REPLACED, [msgspec.json.encode(replacement)])


async def load_replacement(disk: Disk, epoch: int) -> Replacement | None:
    """Return the record, unless this master's ``epoch`` shows that it has rejoined since.

    A damaged record is ignored: the master writes it again when it next contacts the newer cluster.
    """
    if REPLACED not in await disk.names():
        return None
    try:
        replacement = msgspec.json.decode(await disk.read(REPLACED), type=Replacement)
    except msgspec.MsgspecError:
        return None
    return replacement if replacement.epoch > epoch else None


async def save_outlasted_epoch(disk: Disk, epoch: int) -> None:
    """Write the record durably. Raises OSError."""
    await disk.replace(OUTLASTED, [msgspec.json.encode(epoch)])


async def load_outlasted_epoch(disk: Disk) -> int:
    """Return the recorded epoch, or 0 if the record is missing or damaged."""
    try:
        return msgspec.json.decode(await disk.read(OUTLASTED), type=int) if OUTLASTED in await disk.names() else 0
    except msgspec.MsgspecError:
        return 0
