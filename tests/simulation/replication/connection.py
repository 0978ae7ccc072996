"""The connection between two modelled DRBD devices: the handshake, the resync, and commands that need both sides."""

from __future__ import annotations

from orchestr8.api.storage.replication import DiskState
from tests.simulation.replication.device import Device, Refused, without_resync
from tests.simulation.replication.disk import ALL_BLOCKS, BLANK, Greeting, Outcome, Uuids, negotiate

_EVEN_BLOCKS = int("01" * 512, 2)


class Connection:
    """Each device evaluates the handshake for itself, so one may be connected while the other has refused.

    With ``is_interrupted``, the connection breaks before the second device has received the first one's state.
    ``events`` describes the handshake.
    """

    def __init__(self, first: Device, second: Device, *, is_interrupted: bool = False) -> None:
        self.devices = (first, second)
        self.source: Device | None = None
        self._has_begun = False
        self.events: list[str] = []
        self.is_broken = True  # until both sides have accepted
        ours, theirs = (device.greeting(discards=device.discards) for device in self.devices)
        first.discards = second.discards = False  # the option applies to a single attempt
        self._accept(first, ours, theirs)
        if not is_interrupted:
            self._accept(second, theirs, ours)
        self.is_broken = first.connection is not self or second.connection is not self

    def peer_of(self, device: Device) -> Device | None:
        return None if self.is_broken else self.devices[device is self.devices[0]]

    def resync(self, *, source_misses_end: bool = False) -> bool:
        """Advance the resync by one phase, and return whether it has finished."""
        source = self.source
        target = source.peer if source is not None else None
        if source is None or target is None:
            return False
        blocks = source.disk.out_of_sync = target.disk.out_of_sync = source.disk.out_of_sync | target.disk.out_of_sync
        if not self._has_begun:
            self._has_begun = True
            source.disk.uuids = source.disk.uuids.with_bitmap(object())
            target.disk.uuids = Uuids(source.disk.uuids.bitmap, None, target.disk.uuids.history)
            target.change("Inconsistent", "UpToDate")
            return False
        source.write_locally()  # a resync waits for the writes in flight to its blocks
        copied = blocks & _EVEN_BLOCKS or blocks
        target.disk.writes = target.disk.writes & ~copied | source.disk.writes & copied
        source.disk.out_of_sync = target.disk.out_of_sync = blocks & ~copied
        if blocks != copied:
            return False
        self.source, self.is_broken = None, source_misses_end
        target.disk.uuids = source.disk.uuids.with_bitmap(None)
        if not source_misses_end:
            source.disk.uuids = target.disk.uuids
        target.disk.was_rewound = False
        target.change("UpToDate", "UpToDate")
        return True

    def _accept(self, device: Device, own: Greeting, peer: Greeting) -> None:
        has_disks = "Diskless" not in (own.state, peer.state)
        outcome, is_full = negotiate(own, peer) if has_disks else (Outcome.IN_SYNC, False)
        state, peer_state = _connected_states(own.state, peer.state, outcome)
        if refusal := _refusal(own, peer, outcome, (state, peer_state)):
            self.events.append(f"refused: {refusal}")
            device.link = None
            return
        if device.is_frozen and device.owes_new_generation and (outcome, peer.state) == (Outcome.IN_SYNC, "Consistent"):
            # The driver does not resend writes to a peer that has restarted. It completes them, and stays frozen.
            self.events.append("refused: restarted peer")
            device.release_write()
            device.disk.uuids, device.owes_new_generation = device.disk.uuids.with_new_generation(), False
            return
        self.events.append("thaw" if device.is_frozen else outcome.value)
        if is_full:
            device.disk.out_of_sync = ALL_BLOCKS
        if outcome is Outcome.SOURCE:
            self.source = device
        if not device.has_disk:
            device.served_uuid = peer.uuids.current
        device.connection, device.is_peer_primary = self, peer.is_primary
        device.is_frozen = device.owes_new_generation = False
        device.change(state, peer_state)


def _connected_states(own: DiskState, peer: DiskState, outcome: Outcome) -> tuple[DiskState, DiskState]:
    if outcome is Outcome.SOURCE:
        return "UpToDate", "Inconsistent" if peer == "Inconsistent" else "Consistent"
    if outcome is Outcome.TARGET:
        return "Inconsistent" if own == "Inconsistent" else "Outdated", "UpToDate"
    return without_resync(own), without_resync(peer)


def _refusal(own: Greeting, peer: Greeting, outcome: Outcome, states: tuple[DiskState, DiskState]) -> str:
    if own.is_primary and peer.is_primary:
        return "two primaries"
    if own.discards and peer.discards:
        return "both discard their data"
    if outcome in (Outcome.SPLIT_BRAIN, Outcome.UNRELATED):
        return outcome.value
    if outcome is Outcome.SOURCE and own.state == "Inconsistent":
        return "inconsistent source"
    if outcome is Outcome.TARGET and own.is_primary:
        return "primary as target"
    is_other_data = own.state == "Diskless" and own.uuids.current != peer.uuids.current
    return "primary without data" if own.is_primary and (is_other_data or "UpToDate" not in states) else ""


def skip_first_sync(device: Device) -> None:
    """Run ``new-current-uuid --clear-bitmap``."""
    peer = device.peer
    if peer is None or not all(each.has_disk and each.disk.uuids.current == BLANK for each in (device, peer)):
        raise Refused("the copies are not connected and blank")
    device.disk.uuids = peer.disk.uuids = Uuids(object())
    device.disk.out_of_sync = peer.disk.out_of_sync = 0
    device.change("UpToDate", peer.state)
    peer.change("UpToDate", "UpToDate")


def disconnect_politely(device: Device) -> None:
    """Run ``disconnect``. The secondary marks itself Outdated, and the primary continues without a freeze."""
    peer = device.peer
    if peer is None:
        return
    primary, secondary = (device, peer) if device.is_primary else (peer, device)
    if primary.is_primary and primary.state == secondary.state == "UpToDate":
        secondary.change("Outdated", "UpToDate")
        secondary.disk.was_outdated_by_hand = True
        primary.change("UpToDate", "Outdated")
    device.disconnect()
    peer.lose_connection()
