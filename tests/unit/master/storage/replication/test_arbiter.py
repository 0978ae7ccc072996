"""Tests of the arbiter's rules, one decision at a time. tests/simulation/replication/ tests them together."""

import pytest
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.storage.replication import CopyReport, Replication, VolumeCopy
from orchestr8.master.storage.replication.arbiter import Situation, decide, started

A, B, C = VolumeCopy(node="a", since=1), VolumeCopy(node="b", since=2), VolumeCopy(node="c", since=6)
PROTECTED = Replication(
    epoch=5, checked_revision=100, stage="Active", copies=(A, B), primary="a", current=("a", "b"), link=2, size_bytes=10
)
DEGRADED, CREATING = replace(PROTECTED, current=("a",)), replace(PROTECTED, stage="Creating")
CALM = Situation(revision=100, ready=frozenset("abc"), in_use_on=frozenset("a"), size_bytes=10)
A_LOST = {"ready": frozenset("bc"), "in_use_on": frozenset()}
ON_B = {"in_use_on": frozenset("b")}
SYNCED = {"disk": "UpToDate", "peer_disk": "UpToDate", "is_connected": True}
SERVING = SYNCED | {"is_primary": True}
DIFFERS, AWAITED = SERVING | {"is_different": True}, {"is_primary_awaited": True}
ASKS = {"asks_to_write_alone": True}
ONLY_A, TO_B = {"current": ("a",), "link": 6}, {"primary": "b", "link": 6}
ONLY_B = TO_B | {"current": ("b",)}

# The record, each node's report, the situation, and the fields that change, or None if the record stays as it is.
CASES = {
    "nothing happens": (PROTECTED, {"a": SERVING, "b": SYNCED}, {}, None),
    "a frozen primary gets a grant": (PROTECTED, {"a": ASKS | {"is_primary": True}}, {}, {"current": ("a",)}),
    "a primary that is not promoted also gets a new link": (PROTECTED, {"a": ASKS}, {}, ONLY_A),
    "a repeated grant raises the epoch": (DEGRADED, {"a": ASKS}, {}, {}),
    "a request of an old epoch": (PROTECTED, {"a": ASKS | {"epoch": 4}}, {}, None),
    "a current secondary cannot ask": (PROTECTED, {"b": ASKS}, {}, None),
    "a returning copy gets a new link": (DEGRADED, {"b": ASKS}, {}, {"link": 6}),
    "a takeover keeps both copies current": (PROTECTED, {}, A_LOST, TO_B),
    "a takeover wins over a request": (PROTECTED, {"a": ASKS}, A_LOST, TO_B),
    "no takeover until the pods are replaced": (PROTECTED, {}, {"ready": frozenset("bc")}, None),
    "an idle volume waits for its primary": (PROTECTED, {}, A_LOST | AWAITED, None),
    "a new pod does not wait for the primary": (PROTECTED, {}, A_LOST | AWAITED | ON_B, TO_B),
    "a link that the secondary has lost is changed": (PROTECTED, {"b": {"disk": "UpToDate"}}, {}, {"link": 6}),
    "a new link is not changed again": (replace(PROTECTED, link=5), {"b": {"disk": "UpToDate"}}, {}, None),
    "a new link that works can be changed later": (replace(PROTECTED, link=5), {"b": SYNCED}, {}, {}),
    "a difference drops the secondary": (PROTECTED, {"a": DIFFERS, "b": SYNCED}, {}, ONLY_A),
    "a copy that differs does not become current": (DEGRADED, {"a": DIFFERS, "b": SYNCED}, {}, ONLY_A),
    "no takeover by a stale copy": (DEGRADED, {}, A_LOST, None),
    "no takeover by a lost node": (PROTECTED, {}, A_LOST | {"ready": frozenset("c")}, None),
    "the secondary's disk failed": (PROTECTED, {"b": {"has_failed": True}}, {}, ONLY_A),
    "the primary sees an outdated peer": (PROTECTED, {"a": {"peer_disk": "Outdated"}}, {}, ONLY_A),
    "the primary's disk failed": (PROTECTED, {"a": {"disk": "Diskless"}}, {}, ONLY_B),
    "the last current copy is never dropped": (DEGRADED, {"a": {"has_failed": True}}, {}, None),
    "an unavailable primary yields": (PROTECTED, {"a": {"disk": "Unavailable"}, "b": SYNCED}, {}, ONLY_B),
    "an unavailable primary is kept without a better one": (PROTECTED, {"a": {"disk": "Unavailable"}}, {}, None),
    "a locked primary may be missing": (PROTECTED, {"a": {"disk": "Missing"}}, {"is_locked": True}, None),
    "both nodes report a finished resync": (DEGRADED, {"a": SERVING, "b": SYNCED}, {}, {"current": ("a", "b")}),
    "the primary's word is not enough": (DEGRADED, {"a": SERVING}, {}, None),
    "a resync report of an old epoch": (DEGRADED, {"a": SERVING | {"epoch": 4}, "b": SYNCED}, {}, None),
    "a diskless primary cannot vouch": (DEGRADED, {"a": SERVING | {"disk": "Diskless"}, "b": SYNCED}, {}, None),
    "empty copies are inconsistent": (CREATING, {"a": {"disk": "Inconsistent"}}, {}, None),
    "an empty primary yields to a restarted peer": (
        CREATING,
        {"a": {"disk": "Inconsistent"}, "b": {"disk": "Consistent"}},
        {},
        ONLY_B,
    ),
    "a mount ends the first stage": (CREATING, {"a": {"is_mounted": True}}, {}, {"stage": "Active"}),
    "the volume follows its pods": (PROTECTED, {}, ON_B, {"primary": "b"}),
    "a locked volume stays": (PROTECTED, {}, ON_B | {"is_locked": True}, None),
    "the volume does not follow pods to a stale copy": (DEGRADED, {}, ON_B, None),
    "the copies grow to the primary's size": (PROTECTED, {"a": {"size_bytes": 12}}, {}, {"size_bytes": 12}),
    "a stale copy is replaced": (DEGRADED, {}, {"new_secondary": "c"}, {"copies": (A, C), "link": 6}),
    "a current copy is not replaced": (PROTECTED, {}, {"new_secondary": "c"}, None),
    "a new volume's copy starts current": (
        CREATING,
        {},
        {"new_secondary": "c"},
        {"copies": (A, C), "current": ("a", "c"), "link": 6},
    ),
    "an old revision is refreshed": (PROTECTED, {}, {"revision": 200_000}, {"checked_revision": 200_000}),
}


@pytest.mark.parametrize(("record", "reports", "situation", "changes"), CASES.values(), ids=CASES)
def test_decision(record, reports, situation, changes):
    reports = {node: CopyReport(**{"epoch": 5} | fields) for node, fields in reports.items()}
    expected = record if changes is None else replace(record, epoch=6, **changes)
    assert decide(record, reports, replace(CALM, **situation)) == expected


@pytest.mark.parametrize(("has_data", "stage"), [(False, "Creating"), (True, "Adopting")])
def test_a_record_starts_with_one_current_copy(has_data, stage):
    record = started(Replication(epoch=1, checked_revision=0), "a", has_data=has_data)
    assert (record.stage, record.copies, record.primary, record.current) == (stage, (A,), "a", ("a",))


REVISION = 100 + limits.RESTORE_REVISIONS
RESTORED = replace(CALM, revision=REVISION, **A_LOST)
UNVERIFIED = replace(PROTECTED, verification=REVISION, checked_revision=REVISION)


def answers(verification=REVISION, **recorded):
    return {node: CopyReport(epoch=0, verification=verification, recorded=each) for node, each in recorded.items()}


def test_a_restore_starts_a_verification_instead_of_a_takeover():
    assert decide(PROTECTED, {}, RESTORED) == UNVERIFIED


@pytest.mark.parametrize(
    "reports",
    [answers(a=PROTECTED), answers(a=PROTECTED, b=None), answers(7, a=PROTECTED, b=PROTECTED)],
    ids=["a silent node", "a node without a copy", "answers to an earlier verification"],
)
def test_a_verification_waits_for_both_records(reports):
    assert decide(UNVERIFIED, reports, RESTORED) == UNVERIFIED


def test_a_verification_continues_with_the_newest_record():
    newest = replace(PROTECTED, epoch=9, copies=(B, C), primary="b", current=("b",))
    expected = replace(newest, verification=REVISION, checked_revision=REVISION)
    assert decide(UNVERIFIED, answers(a=PROTECTED, b=newest), RESTORED) == expected


def test_a_verification_accepts_a_node_that_still_has_an_earlier_copy():
    earlier = replace(PROTECTED, epoch=1, copies=(A, VolumeCopy(node="b", since=1)))
    assert not decide(UNVERIFIED, answers(a=PROTECTED, b=earlier), RESTORED).verification


def test_a_verification_skips_the_epochs_that_the_restore_erased():
    verified = decide(UNVERIFIED, answers(a=PROTECTED, b=PROTECTED), RESTORED)
    assert verified == replace(PROTECTED, epoch=REVISION + 1, checked_revision=REVISION)
