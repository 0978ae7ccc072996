"""Records that the cluster was recovered or restored without this master, which makes its state obsolete.

A master learns this from a peer with a newer epoch. The record is a file because `orchestr8 master recover` runs while
the master is stopped, and must not create a second cluster from the obsolete state.
"""

from __future__ import annotations

import msgspec

from orchestr8.raft.files.disk import Disk

REPLACED = "replaced"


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
        return f"orchestr8 master add {me} ADDRESS  # send it to {self.peer}; {me} then copies the current state"

    def message(self, me: str) -> str:
        return f"{self.cause(me)}. Use {self.peer} instead. To bring {me} back: orchestr8 master add {me} ADDRESS"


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
