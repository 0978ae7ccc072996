"""Tests that the model behaves as real DRBD did in two virtual machines, and that a wrong resync destroys data."""

from __future__ import annotations

import pytest

from orchestr8.worker.agent.host.volumes.replicas import Link
from tests.simulation.replication.connection import Connection, skip_first_sync
from tests.simulation.replication.device import Device, Refused
from tests.simulation.replication.disk import Disk

LINK = Link(own_address="", peer_address="", peer_slot=0, secret="")
BLOCK, OTHER_BLOCK = 2, 4


def connect(first: Device, second: Device) -> Connection:
    first.link = second.link = LINK
    return Connection(first, second)


def write(device: Device, block: int) -> list[bool]:
    """Start a write, and return the list that receives its result."""
    results: list[bool] = []
    device.submit(block, results.append)
    device.write_locally()
    device.send_write()
    device.finish_write()
    return results


def broken_pair() -> tuple[Device, Device, list[bool]]:
    """Return a primary and a secondary whose link broke during a write."""
    primary, secondary = Device("a", Disk()), Device("b", Disk())
    connect(primary, secondary)
    skip_first_sync(primary)
    primary.promote(handler_outdates_peer=False)
    secondary.disconnect()
    results = write(primary, BLOCK)
    primary.lose_connection()
    return primary, secondary, results


def test_resuming_acknowledges_the_frozen_write() -> None:
    primary, secondary, results = broken_pair()
    assert (primary.is_frozen, secondary.state, results) == (True, "UpToDate", [])
    primary.resume()
    assert (results, primary.peer_state) == ([True], "Unknown")
    assert primary.disk.uuids.current != secondary.disk.uuids.current


def test_a_promotion_without_the_peer_needs_the_handler_only_once() -> None:
    _, secondary, _ = broken_pair()
    with pytest.raises(Refused):
        secondary.promote(handler_outdates_peer=False)
    secondary.promote(handler_outdates_peer=True)
    rebooted = Device("b", secondary.disk)
    assert (rebooted.state, rebooted.peer_state) == ("UpToDate", "Outdated")
    rebooted.promote(handler_outdates_peer=False)


def test_two_primaries_both_go_standalone() -> None:
    loser, winner, _ = broken_pair()
    winner.promote(handler_outdates_peer=True)
    connect(loser, winner)
    assert (loser.status().connection, winner.status().connection) == ("StandAlone", "StandAlone")
    assert loser.is_frozen


def test_a_link_cut_during_a_resync_does_not_freeze() -> None:
    primary, secondary, _ = broken_pair()
    primary.resume()
    connect(primary, secondary).resync()
    primary.lose_connection()
    assert (primary.is_frozen, primary.peer_state) == (False, "Inconsistent")


def test_a_split_brain_is_resolved_only_by_destroying_the_writes_of_one_side() -> None:
    first, second, _ = broken_pair()
    first.resume()
    first.demote()
    second.promote(handler_outdates_peer=True)
    assert write(second, OTHER_BLOCK) == [True]
    assert connect(first, second).events == ["refused: split brain"] * 2
    first.discards = True
    connection = connect(first, second)
    assert any(connection.resync() for _ in range(3))
    assert first.disk.writes == second.disk.writes == OTHER_BLOCK
