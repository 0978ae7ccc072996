"""The agent's interface to the copies of replicated volumes on this host. ``drbd/host.py`` implements it."""

from __future__ import annotations

import datetime as dt
from typing import Literal, Protocol

import msgspec

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.replication import Comparison, DiskState, Replication
from orchestr8.api.storage.trash_entry import TrashOrigin

# A grant takes much less than this. A volume that stays frozen may have been taken over, so its pods must not keep
# answering from their caches, or act beside their replacements.
PAUSE_AFTER_SECONDS = 2.0


class ComparedRange(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The part of the copies whose comparison began in ``epoch``, and the differences that were found before it."""

    start_bytes: int
    end_bytes: int
    epoch: int
    differing_bytes: int = 0


class LocalCopy(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What a node durably knows about its copy.

    - ``record`` is the newest that it has acted on. ``has_failed``: the disk has returned an error.
    - ``counter`` was last raised at ``counted_at``. ``is_rewound``: the copy is known to have gone back in time.
    - ``needs_full_resync``: it may have, so DRBD's list of changed blocks cannot be trusted.
    - ``comparison`` is the last comparison of the copies that this node finished. One is running if it has a range.
    """

    record: Replication
    slot: int
    has_failed: bool = False
    counter: int = 0
    counted_at: dt.datetime | None = None
    is_rewound: bool = False
    needs_full_resync: bool = False
    comparison: Comparison | None = None
    compared_range: ComparedRange | None = None


class DeviceStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a DRBD device. A device that is Connected may still be resynchronizing."""

    connection: Literal["StandAlone", "Connecting", "Connected"]
    is_primary: bool
    is_peer_primary: bool
    disk: DiskState
    peer_disk: DiskState
    is_frozen: bool
    is_comparing: bool = False
    out_of_sync_bytes: int = 0
    written_bytes: int = 0

    @property
    def is_synchronized(self) -> bool:
        return self.connection == "Connected" and self.disk == self.peer_disk == "UpToDate"


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """The connection between two copies. ``secret`` differs for every other link."""

    own_address: str
    peer_address: str
    peer_slot: int
    secret: str


class ObservedCopy(msgspec.Struct, frozen=True, kw_only=True):
    """One volume on this host.

    ``has_data`` is also true for a volume that is not replicated, which has no ``copy``. ``device`` is None until the
    copy is attached. ``link`` is the link that the device was last configured to use.
    """

    has_data: bool = False
    copy: LocalCopy | None = None
    device: DeviceStatus | None = None
    link: Link | None = None
    is_mounted: bool = False
    size_bytes: int = 0
    is_on_lvm: bool = False


class ReplicaHost(Protocol):
    """Operations on a volume's copy, by the volume's name. Each may be repeated, and raises VolumeFailed.

    Only ``mount``, ``demote`` and ``reserve`` can block while the device is frozen, and no other method waits for them.
    """

    async def names(self) -> frozenset[str]:
        """Return the names of the volumes that have a copy here."""
        ...

    async def observe(self, name: str) -> ObservedCopy: ...

    async def wait_for_change(self) -> None:
        """Return soon after the state of any device has changed."""
        ...

    async def create(self, name: str, record: Replication, layout: VolumeLayout, replaced: TrashOrigin) -> None:
        """Create an empty copy, whose disk is Inconsistent. Any data of the volume here goes to the trash."""
        ...

    async def adopt(self, name: str, record: Replication) -> None:
        """Make the volume's data a copy with new metadata, whose disk is Consistent. No pod may be using it."""
        ...

    async def retire(self, name: str) -> None:
        """Turn the copy into a plain disk volume. No pod may be using it."""
        ...

    async def save(self, name: str, copy: LocalCopy) -> None:
        """Durably replace the node's record. This also works on a full disk."""
        ...

    async def reserve(self, name: str, size_bytes: int) -> None:
        """Grow the space under the copy."""
        ...

    async def attach(self, name: str) -> None:
        """Create the device, as a secondary that is StandAlone."""
        ...

    async def take_down(self, name: str) -> None:
        """Kill the pods' processes that use the device, fail their pending writes, and remove the device."""
        ...

    async def forget_generation(self, name: str) -> None:
        """Make a StandAlone secondary the target of a full resync. Its data stays usable until that begins."""
        ...

    async def invalidate_peer(self, name: str) -> None:
        """Make a StandAlone primary the source of a full resync."""
        ...

    async def connect(self, name: str, link: Link, *, discard_own_data: bool, use_checksums: bool) -> None:
        """With ``use_checksums``, a resync sends only blocks that differ. The peer must use the same value."""
        ...

    async def compare(self, name: str, start_bytes: int, end_bytes: int) -> None:
        """Start to compare a part of the connected copies. Blocks that differ count as out of sync."""
        ...

    async def disconnect(self, name: str) -> None:
        """Cut the link without notifying the peer, so that a primary freezes."""
        ...

    async def skip_first_sync(self, name: str) -> None:
        """Declare two connected, empty copies UpToDate."""
        ...

    async def promote(self, name: str, *, alone: bool) -> None:
        """Make the device primary. With ``alone`` it first disconnects. Otherwise it fails if the peer is gone."""
        ...

    async def resume(self, name: str) -> None:
        """Unfreeze the device. Its pending writes succeed without the peer."""
        ...

    async def mount(self, name: str, *, may_format: bool) -> None:
        """Mount the file system. With ``may_format``, first create it if the device has none."""
        ...

    async def demote(self, name: str) -> None:
        """Unmount the file system and make the device secondary. If that fails, kill the containers that hold it."""
        ...

    async def pause_users(self, name: str, *, paused: bool) -> None:
        """Stop or continue the pods' processes that use the device."""
        ...
