"""Tests of how status, metrics and events report the health of the store."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.core.events import Event
from orchestr8.master.status import store_health
from orchestr8.master.status.problems.masters import STATE_DIFFERS, store_problems
from orchestr8.master.status.report import cluster_status
from orchestr8.raft.health.stats import AuditStatus, StaleDisk
from orchestr8.raft.membership.founding import KEPT
from tests.simulation.cluster.world import world_of
from tests.support.master.status import DIFFERS, LEADER, MEMBERS, holding
from tests.support.master.store_health import HELD

UNDECIDED = AuditStatus(index=9, seconds_ago=2.0, differing=(), undecided=("m1", "m2"))
AGREES = AuditStatus(index=9, seconds_ago=2.0, differing=(), undecided=())


def test_diverged_master_raises_an_alarm_with_a_remedy() -> None:
    (alarm,) = cluster_status(replace(LEADER, audit=DIFFERS), MEMBERS, None, holding())["alarms"]
    assert "state of m3 differs" in alarm and "fresh copy" in alarm and "orchestr8 master remove" in alarm


def test_divergence_without_a_majority_reports_rejected_writes() -> None:
    (alarm,) = cluster_status(replace(LEADER, audit=UNDECIDED), MEMBERS, None, holding())["alarms"]
    assert "m1, m2 differ" in alarm and "writes are rejected" in alarm and "orchestr8 backup restore" in alarm


def test_matching_states_raise_no_alarm_and_show_the_check_age() -> None:
    status = cluster_status(replace(LEADER, audit=AGREES), MEMBERS, None, holding())
    assert status["alarms"] == []
    assert status["store"]["selfCheck"] == {"secondsAgo": 2.0, "index": 9, "odd": [], "undecided": []}
    assert cluster_status(LEADER, MEMBERS, None, holding())["store"]["selfCheck"] is None


@pytest.mark.parametrize(("behind", "now"), [(True, "will not vote until"), (False, "it has caught up")])
def test_a_master_with_an_old_copy_of_its_disk_is_named(behind: bool, now: str) -> None:
    stale_disk = StaleDisk("m3", last_index=8, acknowledged_index=29, is_behind=behind)
    (warning,) = (
        text
        for text in cluster_status(replace(LEADER, stale_disks=(stale_disk,)), MEMBERS, None, holding())["warnings"]
        if "old copy" in text
    )
    assert warning.startswith("master m3 was started") and "entry 8" in warning and "29" in warning and now in warning
    (output,) = store_health.stale_disk_events([stale_disk])
    assert (output.reason, output.regarding.name, output.message) == ("OldCopyOfDisk", "m3", warning)


def test_the_metric_is_1_while_states_differ() -> None:
    for audit, value in ((None, 0), (AGREES, 0), (DIFFERS, 1), (UNDECIDED, 1)):
        assert f"orchestr8_state_digest_mismatch {value}\n" in store_health.metrics(replace(LEADER, audit=audit))


def test_each_master_that_differs_gets_an_event() -> None:
    assert [output.regarding.name for output in store_health.mismatch_events(UNDECIDED)] == ["m1", "m2"]
    (output,) = store_health.mismatch_events(DIFFERS)
    assert (output.type, output.reason, output.regarding.kind) == ("Warning", "StateDiffers", "Master")
    assert store_health.mismatch_events(AGREES) == ()


def test_status_shows_the_store_size() -> None:
    status = cluster_status(replace(LEADER, stats=HELD), MEMBERS, None, holding())
    assert status["store"] | {"selfCheck": None} == status["store"]
    assert (status["store"]["objects"], status["store"]["bytes"], status["store"]["bytesMax"]) == (
        10,
        5_000,
        limits.STORE_BYTES,
    )
    assert (status["store"]["journalBytes"], status["store"]["snapshotSecondsAgo"]) == (70_000, 12.3)
    assert list(store_problems(replace(LEADER, stats=HELD))) == []


@pytest.mark.parametrize(
    ("changes", "output"),
    [
        (
            {"masters_low_on_space": ("m1",), "disk_free_bytes": 3 << 20},
            "m1: No space left on the disk of the state directory (3 MiB)",
        ),
        ({"masters_low_on_space": ("m2",)}, "m2: No space left on the disk of the state directory:"),
        ({"sync_p99_seconds": 0.25}, "master m1: the disk is slow: the 99th percentile of fsync is 0.25 s"),
        ({"objects": 95_000}, "the store is 95% full"),
        ({"store_bytes": limits.STORE_BYTES}, "the store is 100% full"),
    ],
)
def test_each_store_problem_has_a_remedy(changes: dict[str, object], output: str) -> None:
    (problem,) = store_problems(replace(LEADER, stats=replace(HELD, **changes)))  # type: ignore[arg-type]
    assert output in problem.text() and any(word in problem.remedy for word in ("free up space", "iostat", "delete"))


def test_the_fsync_histogram_adds_up() -> None:
    text = store_health.metrics(replace(LEADER, stats=HELD))
    assert 'orchestr8_fsync_seconds_bucket{le="0.001"} 1\n' in text
    assert 'orchestr8_fsync_seconds_bucket{le="2.5"} 6\n' in text
    assert 'orchestr8_fsync_seconds_bucket{le="+Inf"} 7\n' in text
    assert "orchestr8_fsync_seconds_count 7\n" in text and "orchestr8_fsync_seconds_sum 3.500000\n" in text
    assert "orchestr8_store_objects 10\n" in text and "orchestr8_disk_short 0\n" in text


async def test_leader_records_an_event_for_the_diverged_master(autojump_clock: object) -> None:
    async with world_of(seed=3, masters=3, workers=0) as world:
        with trio.fail_after(20):
            while not any(store.leads for store in world.stores()):  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        leader = next(store for store in world.stores() if store.leads)
        odd = next(store for store in world.stores() if not store.leads)
        odd.auditor.fail = lambda error: None  # the real handler would terminate the simulated process
        odd._driver.replica.state.claim += 1
        with trio.fail_after(limits.AUDIT_SECONDS + 60):
            while not leader.view().list(Event):  # noqa: ASYNC110 - time is virtual
                await trio.sleep(1.0)
        (event,) = (event for event in leader.view().list(Event) if event.reason == STATE_DIFFERS)
        assert event.involved_object.name == odd.node_id and event.type == "Warning"


async def test_every_master_reports_a_kept_log_for_as_long_as_it_exists(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EVENT_KEEP_SECONDS", 60)
    async with world_of(seed=3, masters=3, workers=0) as world:

        async def reported() -> list[list[str]]:
            statuses = [await deps.status_fn() for deps in world.api()]
            return [[each["hurts"] for each in one["problems"] if each["reason"] == "WritesLost"] for one in statuses]

        await trio.sleep(10)
        assert await reported() == [[]] * 3
        holder = world.masters["m2"]
        await holder.kill()
        await holder.disk.replace(f"{KEPT}1-wal-1", [b"log"])
        await holder.start()
        await trio.sleep(80)
        assert await reported() == [["master m2"]] * 3
        (event,) = (each for each in world.stores()[0].view().list(Event) if each.reason == "WritesLost")
        assert (event.involved_object.name, event.type, event.count) == ("m2", "Warning", 3)
        await holder.disk.remove(f"{KEPT}1-wal-1")
        await trio.sleep(10)
        assert await reported() == [[]] * 3
