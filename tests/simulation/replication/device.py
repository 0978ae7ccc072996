"""A model of one DRBD 8.4 device, based on the driver in Linux 6.1. ``connection.py`` joins two of them.

It assumes protocol C, ``fencing resource-and-stonith``, ``on-io-error detach``, ``on-no-data-accessible suspend-io``
and no split-brain policies. At most one write is in flight, as with a database that waits for each fsync.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestr8.api.storage.replication import INTACT, DiskState
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus, Link
from tests.simulation.replication.disk import ALL_BLOCKS, Disk, Greeting, Uuids

if TYPE_CHECKING:
    from tests.simulation.replication.connection import Connection

_FENCED = ("Inconsistent", "Outdated")  # a peer in these states cannot be promoted, so losing it freezes nothing
_HAS_DATA = ("Inconsistent", *INTACT)


class Refused(Exception):
    """A command failed."""


def without_resync(state: DiskState) -> DiskState:
    """Return the state of a disk that is connected while no resync is running, even if one was just aborted."""
    return "UpToDate" if state in ("Consistent", "Outdated") else state


@dataclass
class Write:
    """A write in flight. ``on_done`` is called with whether it succeeded."""

    block: int
    on_done: Callable[[bool], None]
    awaits_peer: bool
    is_on_own_disk: bool = False
    is_on_peer_disk: bool = False


class Device:
    """A device begins as a StandAlone secondary. It keeps its ``connection`` until it notices that it has broken."""

    def __init__(self, node: str, disk: Disk) -> None:
        self.node, self.disk = node, disk
        disk.is_crashed_primary |= disk.was_primary
        disk.out_of_sync |= disk.active
        disk.active = 0
        self.state: DiskState = "UpToDate" if disk.state == "Consistent" and disk.is_peer_outdated else disk.state
        self.peer_state: DiskState = "Outdated" if disk.is_peer_outdated else "Unknown"
        self.is_primary = self.is_peer_primary = self.is_frozen = self.discards = False
        self.owes_new_generation = False
        self.served_uuid = disk.uuids.current
        self.link: Link | None = None  # None while StandAlone
        self.connection: Connection | None = None
        self.write: Write | None = None
        self._save_metadata()

    @property
    def has_disk(self) -> bool:
        return self.state != "Diskless"

    @property
    def peer(self) -> Device | None:
        """Return the peer, if the connection really works."""
        return self.connection.peer_of(self) if self.connection is not None else None

    @property
    def is_about_to_freeze(self) -> bool:
        """Return whether the device has yet to notice a broken connection, and can complete no write until then."""
        return self.connection is not None and self.peer is None and self.peer_state == "UpToDate"

    def status(self) -> DeviceStatus:
        return DeviceStatus(
            connection="Connected" if self.connection else "Connecting" if self.link else "StandAlone",
            is_primary=self.is_primary,
            is_peer_primary=self.is_peer_primary,
            disk=self.state,
            peer_disk=self.peer_state,
            is_frozen=self.is_frozen,
        )

    def greeting(self, *, discards: bool) -> Greeting:
        uuids = self.disk.uuids if self.has_disk else Uuids(self.served_uuid)
        return Greeting(self.node, self.state, uuids, self.is_primary, self.disk.is_crashed_primary, discards)

    def read(self) -> int | None:
        """Return the writes that a reader sees, or None if the device has no access to data."""
        source = self if self.state == "UpToDate" else self.peer
        return source.disk.writes if source is not None and source.state == "UpToDate" else None

    def submit(self, block: int, on_done: Callable[[bool], None]) -> None:
        """Start a write. Until a resync has begun, its source only marks new writes in the bitmap."""
        is_replicated = self.connection is not None and self.peer_state in ("UpToDate", "Inconsistent")
        self.write = Write(block, on_done, awaits_peer=is_replicated)
        if self.has_disk:
            self.disk.active |= block
            self.disk.out_of_sync |= 0 if is_replicated else block

    def write_locally(self) -> None:
        if self.write is not None and self.has_disk:
            self.disk.writes |= self.write.block
            self.write.is_on_own_disk = True

    def send_write(self) -> None:
        write, peer = self.write, self.peer
        if write is not None and write.awaits_peer and peer is not None:
            write.awaits_peer, write.is_on_peer_disk = False, peer.has_disk
            if peer.has_disk:
                peer.disk.writes |= write.block
                peer.disk.out_of_sync |= 0 if self.has_disk else write.block

    def finish_write(self) -> None:
        if self.write is not None and not self.write.awaits_peer and not self.is_frozen:
            self.release_write()

    def release_write(self) -> None:
        """Complete the write without waiting for the peer. It succeeds if either disk has it."""
        self.write_locally()
        write, self.write = self.write, None
        if write is None:
            return
        if self.has_disk:
            self.disk.active &= ~write.block
            self.disk.out_of_sync |= 0 if write.is_on_peer_disk else write.block
        write.on_done(write.is_on_own_disk or write.is_on_peer_disk)

    def promote(self, *, handler_outdates_peer: bool) -> None:
        if self.connection is not None and self.peer is None:
            self.lose_connection()  # a promotion needs the peer's consent, and the request times out
        if self.connection is None and self.state in INTACT:
            if self.peer_state not in _FENCED and not handler_outdates_peer:
                raise Refused("the peer is not outdated")
            self.change("UpToDate", self.peer_state if self.peer_state in _FENCED else "Outdated")
            self.resume()
        if self.is_peer_primary or "UpToDate" not in (self.state, self.peer_state):
            raise Refused("the peer is primary, or no disk is up to date")
        self.is_primary, self.discards = True, False
        if self.connection is None or self.peer_state == "Diskless":
            self._start_generation()
        if (peer := self.peer) is not None and not self.has_disk:
            peer._start_generation()
        self.change(self.state, self.peer_state)

    def demote(self) -> None:
        self.is_primary = False
        self.change(self.state, self.peer_state)

    def resume(self) -> None:
        """Run ``resume-io``."""
        if self.owes_new_generation and self.has_disk:
            self.disk.uuids = self.disk.uuids.with_new_generation()
        elif self.owes_new_generation:
            self.served_uuid = object()
        was_frozen, self.is_frozen, self.owes_new_generation = self.is_frozen, False, False
        if was_frozen and (self.connection is None or not self.has_disk):
            self.release_write()

    def invalidate_peer(self) -> None:
        """Run ``invalidate-remote`` on a StandAlone primary."""
        if self.link is not None or not self.is_primary or self.state != "UpToDate":
            raise Refused("not a StandAlone primary")
        self.disk.out_of_sync = ALL_BLOCKS
        self.change(self.state, "Inconsistent")

    def detach(self) -> None:
        """Drop the disk after an error or by force. Its metadata stays as it was."""
        if self.has_disk:
            self.served_uuid = self.disk.uuids.current
            if self.connection is not None:
                self.connection.source = None
            self.change("Diskless", self.peer_state)

    def disconnect(self) -> None:
        """Run ``disconnect --force``."""
        self.link = None
        self.lose_connection()

    def lose_connection(self) -> None:
        if self.connection is None:
            return
        self.connection.is_broken = True
        self.connection, self.is_peer_primary = None, False
        peer_state = self.peer_state if self.peer_state in _FENCED else "Unknown"
        self.is_frozen |= self.is_primary and self.has_disk and peer_state == "Unknown"
        self.change(self.state, peer_state)
        if not self.is_frozen:
            self.release_write()

    def change(self, state: DiskState, peer_state: DiskState) -> None:
        """Change the disk states, apply the consequences, and notify the peer."""
        if self.connection is not None and "Diskless" in (state, peer_state):
            state, peer_state = without_resync(state), without_resync(peer_state)
        had_access = "UpToDate" in (self.state, self.peer_state)
        has_lost_peer = self.peer_state in _HAS_DATA and peer_state not in _HAS_DATA
        has_lost_peer |= self.peer_state == "Unknown" and peer_state in ("Diskless", "Outdated")
        self.state, self.peer_state = state, peer_state
        self.is_frozen |= self.is_primary and had_access and "UpToDate" not in (state, peer_state)
        if has_lost_peer and state == "UpToDate" and (self.is_primary or self.is_peer_primary):
            self._start_generation()
        if state == peer_state == "UpToDate":
            self.disk.is_crashed_primary = self.disk.has_failed = self.disk.was_outdated_by_hand = False
        peer = self.peer
        if peer is not None and (peer.peer_state, peer.is_peer_primary) != (state, self.is_primary):
            peer.is_peer_primary = self.is_primary
            if state != "Outdated":  # a source sees a target that is about to be overwritten as Consistent
                peer.change(peer.state, state)
        self._save_metadata()

    def _start_generation(self) -> None:
        if not self.has_disk or self.disk.uuids.bitmap is not None:
            return
        if self.is_frozen:
            self.owes_new_generation = True
            return
        self.disk.uuids = self.disk.uuids.with_new_generation()
        if (peer := self.peer) is not None:
            peer.served_uuid = self.disk.uuids.current

    def _save_metadata(self) -> None:
        if self.has_disk:
            self.disk.state = "Consistent" if self.state in INTACT else self.state
            self.disk.is_peer_outdated = self.peer_state in _FENCED
            self.disk.was_primary = self.is_primary or (self.is_peer_primary and self.peer_state == "Diskless")
