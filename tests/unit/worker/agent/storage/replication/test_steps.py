"""Tests of a node's decisions about its copy, one at a time. tests/simulation/replication/ tests them together."""

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8.api.storage.replication import CopyReport, Replication, VolumeCopy
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus, Link, LocalCopy, ObservedCopy
from orchestr8.worker.agent.storage.replication.steps import CopyStep, Desired, decide

COPIES = (VolumeCopy(node="a", since=1), VolumeCopy(node="b", since=2))
PROTECTED = Replication(
    epoch=5, checked_revision=1, stage="Active", copies=COPIES, primary="a", current=("a", "b"), link=2, size_bytes=10
)
DEGRADED, CREATING = replace(PROTECTED, current=("a",)), replace(PROTECTED, stage="Creating")
LOST = replace(PROTECTED, primary="b", current=("b",))
LINK = Link(own_address="10.0.0.1", peer_address="10.0.1.1", peer_slot=0, secret="first")
SECONDARY = DeviceStatus(
    connection="Connected",
    is_primary=False,
    is_peer_primary=False,
    disk="UpToDate",
    peer_disk="UpToDate",
    is_frozen=False,
)
PRIMARY = replace(SECONDARY, is_primary=True)
FROZEN = replace(PRIMARY, connection="Connecting", peer_disk="Unknown", is_frozen=True)
ALONE = replace(SECONDARY, connection="StandAlone", peer_disk="Unknown")
RESTARTED, OUTDATED, EMPTY = (replace(ALONE, disk=disk) for disk in ("Consistent", "Outdated", "Inconsistent"))
OUTDATING = replace(ALONE, is_primary=True, peer_disk="Outdated")
DISKLESS = replace(PRIMARY, disk="Diskless")
DIFFERING = replace(FROZEN, connection="StandAlone", out_of_sync_bytes=4096)
NOW = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)


def local(record, **fields):
    return LocalCopy(**{"record": record, "slot": 0, "counter": 7} | fields)


def observed(record, device, **changes):
    has_failed = device is not None and device.disk == "Diskless"
    copy = local(record, has_failed=has_failed, needs_full_resync=device is None)
    is_mounted = device is not None and device.is_primary
    usual = ObservedCopy(has_data=True, copy=copy, device=device, link=LINK, is_mounted=is_mounted, size_bytes=10)
    return replace(usual, **changes)


def decided(node, record, seen, waiting_since=None, failing=(), **changes):
    desired = replace(Desired(node=node, record=record, is_trusted=True, link=LINK), **changes)
    return decide(desired, seen, waiting_since, frozenset(failing))


# The node, the record, its device, the epoch since which it has waited, its steps, and whether it asks the masters.
CASES = {
    "a working primary": ("a", PROTECTED, PRIMARY, None, "", False),
    "a copy is attached": ("a", PROTECTED, None, None, "ATTACH", False),
    "a connected copy is promoted": ("a", PROTECTED, SECONDARY, None, "PROMOTE", False),
    "the peer must demote first": ("a", PROTECTED, replace(SECONDARY, is_peer_primary=True), None, "", False),
    "a frozen primary asks": ("a", PROTECTED, FROZEN, None, "", True),
    "an earlier record is no grant": ("a", DEGRADED, FROZEN, None, "", True),
    "a record with two current copies is no grant": ("a", PROTECTED, FROZEN, 4, "", True),
    "a grant resumes": ("a", DEGRADED, FROZEN, 4, "RESUME", False),
    "a grant promotes": ("a", DEGRADED, RESTARTED, 4, "PROMOTE_ALONE", False),
    "an outdated disk is never promoted": ("a", DEGRADED, OUTDATED, 4, "", False),
    "a difference needs a resume": ("a", DEGRADED, DIFFERING, None, "", True),
    "the only current copy does not connect as secondary": ("a", DEGRADED, ALONE, None, "", True),
    "a deposed primary": ("a", LOST, FROZEN, 4, "TAKE_DOWN", False),
    "a frozen primary awaits the takeover": ("a", replace(PROTECTED, primary="b"), FROZEN, 4, "", False),
    "a handover": ("a", replace(PROTECTED, primary="b"), PRIMARY, None, "DEMOTE", False),
    "a secondary reconnects": ("b", PROTECTED, ALONE, None, "CONNECT", False),
    "a restarted copy does not connect while it is current": ("b", PROTECTED, RESTARTED, 1, "", True),
    "an outdated copy does not connect while it is current": ("b", PROTECTED, OUTDATED, 1, "", True),
    "a restarted copy needs more than a new epoch": ("b", DEGRADED, RESTARTED, 4, "", True),
    "a restarted copy connects over a new link": ("b", replace(DEGRADED, link=5), RESTARTED, 4, "CONNECT", False),
    "a primary does not call an outdated current peer": ("a", PROTECTED, OUTDATING, None, "", True),
    "a primary calls an outdated peer after a grant": ("a", DEGRADED, OUTDATING, 4, "CONNECT", False),
    "a diskless primary writes through a current peer": ("a", PROTECTED, DISKLESS, None, "", False),
    "a diskless primary does not write through a stale peer": ("a", DEGRADED, DISKLESS, None, "TAKE_DOWN", False),
    "the only empty copy connects": ("a", replace(CREATING, current=("a",)), EMPTY, None, "CONNECT", False),
    "empty copies skip the first sync": (
        "a",
        CREATING,
        replace(SECONDARY, disk="Inconsistent", peer_disk="Inconsistent"),
        None,
        "SKIP_FIRST_SYNC",
        False,
    ),
    "replication ends": ("a", replace(DEGRADED, stage="Removing"), PRIMARY, None, "RETIRE", False),
}


@pytest.mark.parametrize(("node", "record", "device", "waiting_since", "steps", "asks"), CASES.values(), ids=CASES)
def test_steps(node, record, device, waiting_since, steps, asks):
    decision = decided(node, record, observed(record, device), waiting_since)
    assert ([step.name for step in decision.steps], decision.report.asks_to_write_alone) == (steps.split(), asks)


@pytest.mark.parametrize(
    ("node", "record", "has_data", "steps", "disk"),
    [
        ("a", CREATING, False, "CREATE", "Unknown"),
        ("a", CREATING, True, "", "Missing"),
        ("a", replace(DEGRADED, stage="Adopting"), True, "ADOPT", "Unknown"),
        ("a", replace(DEGRADED, stage="Adopting"), False, "", "Missing"),
        ("b", PROTECTED, False, "", "Missing"),
        ("b", DEGRADED, False, "CREATE", "Unknown"),
    ],
)
def test_an_empty_copy_never_stands_in_for_data(node, record, has_data, steps, disk):
    decision = decided(node, record, ObservedCopy(has_data=has_data))
    assert ([step.name for step in decision.steps], decision.report.disk) == (steps.split(), disk)


def test_an_epoch_is_recorded_before_the_node_acts_or_reports():
    decision = decided("a", replace(DEGRADED, epoch=6), observed(PROTECTED, FROZEN), 5)
    assert (decision.steps, decision.copy.record.epoch, decision.report) == ((CopyStep.SAVE,), 6, None)
    assert decision.waiting_since == 5


def test_a_deposed_primary_is_taken_down_even_if_it_cannot_record_that():
    decision = decided("a", replace(LOST, epoch=6), observed(PROTECTED, FROZEN), failing=[CopyStep.SAVE])
    assert (decision.steps, decision.report.disk) == ((CopyStep.SAVE, CopyStep.TAKE_DOWN), "Unavailable")


@pytest.mark.parametrize(("record", "steps"), [(PROTECTED, ()), (DEGRADED, (CopyStep.ATTACH,))])
def test_a_failed_disk_stays_down_while_it_is_current(record, steps):
    decision = decided("b", record, observed(record, None, copy=local(record, has_failed=True, needs_full_resync=True)))
    assert (decision.steps, decision.report.has_failed) == (steps, True)


def test_a_report_that_the_peer_is_in_sync_voids_the_grant():
    assert decided("a", DEGRADED, observed(DEGRADED, PRIMARY), 4).waiting_since is None


def test_a_connection_over_an_old_link_is_cut_and_not_reported():
    decision = decided("a", DEGRADED, observed(DEGRADED, PRIMARY), link=replace(LINK, secret="second"))
    assert (decision.steps, decision.report.is_connected) == ((CopyStep.DISCONNECT,), False)


def test_a_worker_without_assignments_keeps_its_link():
    assert decided("a", None, observed(PROTECTED, PRIMARY), is_trusted=False, link=None).steps == ()


def test_a_node_follows_and_sends_its_own_record_during_a_verification():
    restored = replace(LOST, epoch=3, verification=77)
    decision = decided("a", restored, observed(PROTECTED, PRIMARY), is_trusted=False)
    assert (decision.steps, decision.report.verification, decision.report.recorded) == ((), 77, PROTECTED)


def stored(node="a", **fields):
    return CopyReport(**{"epoch": 5, "slot": 0, "since": PROTECTED.copy_on(node).since, "counter": 7} | fields)


@pytest.mark.parametrize(
    ("report", "is_rewound"),
    [
        (stored(counter=8), True),
        (stored(epoch=6, since=0, counter=0), True),
        (stored(counter=6), False),
        (stored(counter=8, since=9), False),
        (stored(epoch=6, slot=None), False),
    ],
    ids=["a later count", "a later epoch at old masters", "an earlier count", "another copy", "an unrecorded epoch"],
)
def test_a_copy_is_rewound_if_the_masters_know_more_than_its_disk(report, is_rewound):
    decision = decided("a", replace(PROTECTED, epoch=6), observed(PROTECTED, RESTARTED), stored=report)
    assert (decision.steps, decision.copy.is_rewound) == ((CopyStep.SAVE,), is_rewound)


@pytest.mark.parametrize(("device", "steps"), [(RESTARTED, ()), (ALONE, ()), (PRIMARY, (CopyStep.TAKE_DOWN,))])
def test_a_rewound_copy_is_not_used_even_with_a_grant(device, steps):
    copy = local(DEGRADED, is_rewound=True, needs_full_resync=True, counted_at=NOW)
    decision = decided("a", DEGRADED, observed(DEGRADED, device, copy=copy), 4, stored=stored(), count_at=NOW)
    report = decision.report
    assert (decision.steps, report.disk, report.rewound_to, report.is_mounted) == (steps, "Outdated", NOW, False)
    assert "gone back in time" in report.problem


@pytest.mark.parametrize(("counter", "is_trusted", "raised"), [(7, True, 8), (6, True, None), (7, False, None)])
def test_the_counter_is_raised_only_after_the_masters_have_stored_it(counter, is_trusted, raised):
    seen = observed(PROTECTED, PRIMARY)
    decision = decided("a", PROTECTED, seen, stored=stored(counter=counter), count_at=NOW, is_trusted=is_trusted)
    assert (decision.copy and decision.copy.counter) == raised


@pytest.mark.parametrize(
    ("node", "record", "device", "steps"),
    [
        ("b", PROTECTED, RESTARTED, ""),
        ("b", DEGRADED, EMPTY, ""),
        ("b", replace(DEGRADED, link=5), RESTARTED, "FORGET_GENERATION"),
        ("a", DEGRADED, RESTARTED, "PROMOTE_ALONE"),
        ("a", DEGRADED, OUTDATING, "INVALIDATE_PEER"),
        ("a", PROTECTED, PRIMARY, ""),
        ("b", PROTECTED, SECONDARY, ""),
    ],
)
def test_a_full_resync_is_prepared_only_for_a_secondary_that_was_dropped(node, record, device, steps):
    decision = decided(node, record, observed(record, device, copy=local(record, needs_full_resync=True)), 4)
    assert [step.name for step in decision.steps] == steps.split()


def test_a_copy_of_a_release_without_counters_is_not_rewound_but_gets_a_full_resync_next_time():
    seen = observed(PROTECTED, SECONDARY, copy=local(PROTECTED, counter=0))
    assert decided("b", PROTECTED, seen, stored=stored("b")).copy == local(PROTECTED, counter=8, needs_full_resync=True)


def test_a_copy_that_awaits_a_full_resync_does_not_report_that_it_is_in_sync():
    seen = observed(DEGRADED, SECONDARY, copy=local(DEGRADED, needs_full_resync=True))
    report = decided("b", DEGRADED, seen).report
    assert (report.is_connected, report.asks_to_write_alone) == (False, True)
