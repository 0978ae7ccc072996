"""Tests of the schedule and the progress of a comparison."""

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8.api.storage.replication import Comparison, Replication, ReplicationStatus
from orchestr8.worker.agent.host.volumes.replicas import ComparedRange, DeviceStatus, LocalCopy, ObservedCopy
from orchestr8.worker.agent.storage.replication.comparison import RANGE_BYTES, advanced, latest

NOW, DAY, SIZE = dt.datetime(2026, 2, 1, tzinfo=dt.UTC), dt.timedelta(days=1), 3 * RANGE_BYTES
COPY = LocalCopy(record=Replication(epoch=5, checked_revision=1, current=("a", "b")), slot=0)
PRIMARY = DeviceStatus(
    connection="Connected",
    is_primary=True,
    is_peer_primary=False,
    disk="UpToDate",
    peer_disk="UpToDate",
    is_frozen=False,
)
FIRST = ComparedRange(start_bytes=0, end_bytes=RANGE_BYTES, epoch=5)


def after(last, *, is_due=True, is_turn=True, **device):
    seen = ObservedCopy(copy=replace(COPY, compared_range=last), device=replace(PRIMARY, **device), size_bytes=SIZE)
    return advanced(seen, Comparison(finished_at=NOW - 7 * is_due * DAY), NOW, is_turn=is_turn)


@pytest.mark.parametrize(
    ("days", "differing_bytes", "expected"), [(6, 0, False), (7, 0, True), (0.5, 4096, False), (1, 4096, True)]
)
def test_a_comparison_is_due_after_a_week_or_a_day_after_a_difference(days, differing_bytes, expected):
    last, status = (
        Comparison(finished_at=NOW - days * DAY, differing_bytes=differing_bytes),
        ReplicationStatus(state="Protected"),
    )
    assert latest(COPY, replace(status, comparison=last), NOW - 99 * DAY) == last
    assert latest(replace(COPY, comparison=last), status, NOW - 99 * DAY) == last
    seen = ObservedCopy(copy=COPY, device=PRIMARY, size_bytes=SIZE)
    assert (advanced(seen, last, NOW, is_turn=True) is not None) == expected


@pytest.mark.parametrize(
    ("is_on_lvm", "compared_bytes", "expected"),
    [(False, 0, True), (True, 0, False), (True, SIZE - 1, False), (True, SIZE, True)],
)
def test_a_difference_is_expected_only_in_new_space_on_lvm(is_on_lvm, compared_bytes, expected):
    copy = replace(COPY, compared_range=replace(FIRST, end_bytes=SIZE, differing_bytes=4096))
    seen = ObservedCopy(copy=copy, device=PRIMARY, size_bytes=SIZE, is_on_lvm=is_on_lvm)
    previous = Comparison(finished_at=NOW - 7 * DAY, size_bytes=compared_bytes)
    assert advanced(seen, previous, NOW, is_turn=True).comparison.is_alarming == expected


def test_the_ranges_follow_each_other_with_pauses():
    assert after(None).compared_range == FIRST
    assert after(FIRST).compared_range == replace(FIRST, start_bytes=RANGE_BYTES, end_bytes=2 * RANGE_BYTES)
    assert after(FIRST, is_turn=False) is None
    assert after(replace(FIRST, end_bytes=SIZE)) == replace(
        COPY, comparison=Comparison(finished_at=NOW, size_bytes=SIZE)
    )


@pytest.mark.parametrize("device", [{"is_comparing": True}, {"is_primary": False}, {"peer_disk": "Inconsistent"}])
def test_only_an_idle_primary_with_a_synchronized_peer_compares(device):
    assert after(FIRST, **device) is None


def test_a_range_that_may_have_been_interrupted_is_repeated():
    assert after(replace(FIRST, epoch=4)).compared_range == FIRST


def test_after_a_difference_the_rest_is_compared_at_once_and_the_difference_is_kept():
    rest = after(FIRST, is_turn=False, out_of_sync_bytes=4096).compared_range
    assert (rest.start_bytes, rest.end_bytes) == (RANGE_BYTES, SIZE)
    assert after(rest).comparison == Comparison(finished_at=NOW, differing_bytes=4096, size_bytes=SIZE)


def test_a_comparison_is_abandoned_once_the_other_node_has_finished_one():
    assert after(FIRST, is_due=False) == COPY
