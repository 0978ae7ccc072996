"""Tests of how much of the node's disk each thin volume may take."""

from __future__ import annotations

import pytest

from orchestr8.worker.agent.host.volumes.disks.allowance import HostSpace, ThinUsage, choose_capacity, share_reserve

MIB, GIB = 1 << 20, 1 << 30


def host(available_gib, held_gib=1):
    return HostSpace(40 * GIB, int(available_gib * GIB), kept_bytes=7 * GIB, held_bytes=held_gib * GIB)


def test_the_volume_that_has_taken_the_disk_stops_before_its_neighbours():
    assert host(30).room_for(20 * GIB) == host(30).room_for(0) == 23 * GIB
    assert (host(7).room_for(20 * GIB), host(7).room_for(GIB)) == (0, 2 * GIB)
    assert host(2).room_for(0) == 0


def test_copies_stop_before_any_other_volume():
    assert (host(30).room_for_copies, host(9).room_for_copies, host(9).room_for(20 * GIB)) == (21 * GIB, 0, 2 * GIB)


def test_the_disk_stays_critical_until_it_has_room_for_the_reserve():
    assert [host(2.1).is_critical, host(1.9).is_critical] == [False, True]
    assert [host(2.9, held_gib=0).is_critical, host(3.1, held_gib=0).is_critical] == [True, False]


@pytest.mark.parametrize(
    ("capacity", "used", "size", "limit", "room", "expected"),
    [
        (1408, 5, 1408, 1408, 30_000, 1408),
        (1408, 5, 1408, 40_000, 30_000, 8197),
        (8197, 4000, 1408, 40_000, 30_000, 8197),
        (8197, 4200, 1408, 40_000, 30_000, 12_392),
        (8197, 5, 1408, 2000, 30_000, 2000),
        (8197, 1000, 1408, 40_000, 4000, 4000),
        (8197, 1000, 1408, 40_000, 0, 1512),
        (1512, 1500, 1408, 40_000, 0, 1512),  # a runway is not renewed
        (1512, 1500, 100_000, 100_000, 900_000, 100_000),
    ],
)
def test_capacity_follows_the_limit_and_the_disk(capacity, used, size, limit, room, expected):
    usage = ThinUsage(capacity * MIB, used * MIB, used * MIB)
    assert choose_capacity(usage, size * MIB, limit * MIB, room * MIB) == expected * MIB


def test_volumes_that_write_get_most_of_the_reserve():
    shares = share_reserve(host(2), {"db": True} | {f"idle-{number}": False for number in range(24)})
    assert (shares["db"], shares["idle-0"]) == (512 * MIB, 64 * MIB)
    assert sum(shares.values()) == 2 * GIB
