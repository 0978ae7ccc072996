"""Tests of what status, why, metrics and what-if report about backups and unavailable data."""

from __future__ import annotations

import datetime as dt
import json
from types import SimpleNamespace

import msgspec
import pytest

from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import COMMAND, SCHEDULE
from orchestr8.api.well_known import HOSTNAME_LABEL, OUT_OF_SERVICE_TAINT
from orchestr8.applications.databases.objects import ENGINE_LABEL
from orchestr8.master.explain.claims import explain_claim
from orchestr8.master.status.problems.cluster import explain_pod, pod_problem
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.master.storage.health.availability import unavailable_data
from orchestr8.master.storage.health.backups import ClaimedVolume, backup_coverage, claimed_volumes
from orchestr8.master.storage.health.metrics import write_volume
from orchestr8.master.storage.health.superseded import superseded_problems
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.data_rollback import NEVER_EXPIRES, ROLLBACK
from orchestr8.master.volume_rules.volume_backups import next_backup_at
from orchestr8.master.whatif.volumes import lost_volume_notes
from orchestr8.util.exposition import Exposition
from tests.support.master.status import holding
from tests.support.metrics.endpoint import samples
from tests.support.problems.listing import EARLIER, NOW, condition, made
from tests.support.problems.volumes import BACKED_UP, LONG_AGO, TARGET, claimed, node, user

BACKUP = "a backup that is 3h old (live copy, trial restore passed 120m ago)"
RESTORE = "orchestr8 volume restore data -n shop --from latest --to "
FAILED = {**BACKED_UP, "failure": {"at": EARLIER, "error": "the target is unreachable"}}
UNREACHABLE = change(TARGET, data={**TARGET.data, "outage.json": json.dumps({"since": EARLIER, "error": "refused"})})
DEAD = node("w1", "Unknown")
STRANDED = {"phase": "Running", "conditions": [condition("Ready", "False", reason="NodeNotReady")]}


def problems(*objects):
    return [each for each in state_problems(holding(*objects), NOW) if each.reason != "NodeNotReady"]


def why(pod, *objects):
    return explain_pod(pod, pod_problem(holding(pod, *objects), pod, NOW), "the scheduler's table", NOW)


def test_cluster_without_a_target_is_told_so_but_has_no_problem():
    objects = [node("w1"), *claimed()]
    assert problems(*objects) == []
    assert backup_coverage(holding(*objects), NOW)["line"].startswith("1 volume is NOT backed up: set a target")
    assert "no backup target" in explain_claim(holding(*objects), "shop", "data", NOW)["text"]
    assert backup_coverage(holding(node("w1")), NOW) is None


@pytest.mark.parametrize(("minutes", "reasons"), [(1, ["VolumeLocked"]), (6, ["VolumeRollbackUnfinished"])])
def test_rollback_that_does_not_finish_is_reported_with_its_command(minutes, reasons):
    started = (NOW - dt.timedelta(minutes=minutes)).isoformat()
    record = {"workload": "deployment/app", "revision": 1, "undoRevision": 2, "startedAt": started}
    record |= {"fingerprint": "a:b", "snapshot": "old", "undoSnapshot": "new"}
    objects = [node("w1"), *claimed(annotations={storage.BUSY: f"{NEVER_EXPIRES} mark", ROLLBACK: json.dumps(record)})]
    assert [each.reason for each in problems(user("data"), *objects)] == reasons
    assert "orchestr8 rollback deployment/app -n shop --to-point old" in why(user("data"), *objects)


def test_files_that_changed_are_reported_with_the_fix_for_the_volume():
    changed = {"count": 3, "examples": [{"path": "app.db", "reason": "SQLite"}]}
    last = {**BACKED_UP["last"], "changed": changed, "hasChangedDatabase": True}

    def remedies(last, *, has_command=False, **spec):
        claim, volume = claimed(backup={**BACKED_UP, "last": last})
        claim = with_metadata(claim, annotations={COMMAND: "dump"} if has_command else {})
        if spec:
            volume = change(volume, spec=msgspec.convert(msgspec.to_builtins(volume.spec) | spec, type(volume.spec)))
            volume = with_metadata(volume, annotations=volume.metadata.annotations | {storage.PROVISIONED_BY: "nas"})
        found = [each for each in problems(TARGET, node("w1"), claim, volume) if each.reason.startswith("VolumeBackup")]
        assert all("app.db (SQLite) and 2 more changed" in each.cause and "passed" not in each.cause for each in found)
        return [each.remedy.partition("  #")[0] for each in found]

    assert remedies(last) == ["orchestr8 volume move data -n shop --class disk --stop-pods"]
    assert remedies(last, csi={"driver": "nas", "volumeHandle": "1"}) == [
        f"orchestr8 annotate pvc data -n shop --overwrite {COMMAND}='sqlite3 FILE \".backup FILE.bak\"'"
    ]
    assert remedies(last, has_command=True) == ["orchestr8 volume backup data -n shop"]
    assert remedies(last | {"hadCommand": True}, has_command=True) == []


def test_current_backup_is_described():
    objects = [TARGET, node("w1"), *claimed(backup=BACKED_UP)]
    assert problems(*objects) == []
    line = backup_coverage(holding(*objects), NOW)["line"]
    assert line == "1 of 1 up to date (at most 3h of writes at risk, 1 as a live copy)"
    text = explain_claim(holding(*objects), "shop", "data", NOW)["text"]
    assert text == f"Claim data keeps its data on node w1 and has {BACKUP}."


@pytest.mark.parametrize(
    ("target", "backup", "state", "reason", "data_reason"),
    [
        (UNREACHABLE, BACKED_UP, "TargetUnreachable", "BackupTargetUnreachable", "TargetUnreachable"),
        (TARGET, {**BACKED_UP, "target": "file:///former"}, "Missing", "VolumeBackupMissing", "NoBackupYet"),
    ],
    ids=["unreachable", "former"],
)
def test_backup_that_cannot_be_restored_is_not_up_to_date(target, backup, state, reason, data_reason):
    objects = [target, node("w1"), *claimed(backup=backup)]
    view, series = holding(*objects), Exposition("orchestr8")
    assert [each.reason for each in problems(*objects)] == [reason]
    coverage = backup_coverage(view, NOW)
    assert coverage["line"].startswith("0 of 1 up to date") and coverage["states"] == {state: 1}
    assert [each["reason"] for each in coverage["unprotected"]] == [data_reason]
    write_volume(series, view, claimed_volumes(view)["shop", "data"], NOW)
    assert [each.labels["state"] for each in samples(series.text()) if "state" in each.labels] == [state]


@pytest.mark.parametrize(
    ("archive", "reach"),
    [
        ({}, "all but the last minute of its writes"),
        ({"lateSince": "2026-11-24T11:55:30Z"}, "its writes until about 2026-11-24 11:55:30 UTC"),
        ({"lostAt": "2026-11-24T11:00:00Z"}, "its writes until at least 2026-11-24 09:00:10 UTC"),
        ({"baseDueAt": "2026-11-24T11:00:00Z"}, "its writes until at least 2026-11-24 09:00:10 UTC"),
    ],
)
def test_lost_database_is_reported_with_what_its_archive_can_restore(archive, reach):
    archive = {"epoch": "e1", "ranges": [[LONG_AGO, "2026-11-24T09:00:10Z"]], **archive}
    found = problems(TARGET, DEAD, node("w2"), *claimed(backup={**BACKED_UP, "archive": archive}))
    assert found[0].cause.endswith(f"it has a WAL archive that can restore {reach}, and {BACKUP}")
    assert "ArchiveDelayed" not in [each.reason for each in found]


def test_status_names_the_volumes_whose_interval_has_grown():
    def watched(name, **watch):
        return claimed(name, backup={**BACKED_UP, "watch": {"at": "2026-11-24T09:00:00Z", "version": "1", **watch}})

    objects = [*watched("small"), *watched("large", periodSeconds=1_710), *watched("slow", cost={"elapsed": 390})]
    assert backup_coverage(holding(TARGET, node("w1"), *objects), NOW)["line"] == (
        "3 of 3 up to date (at most 6m21s of writes at risk, 3 as a live copy); too costly to back up within 5m of a "
        "change: shop/large within 30m, shop/slow within 10m"
    )


@pytest.mark.parametrize(
    ("archive", "is_due"),
    [({"idleHead": "u1"}, False), ({}, True), ({"idleHead": "u1", "lostAt": "2026-11-24T11:00:00Z"}, True)],
)
def test_database_gets_its_scheduled_backup_only_after_a_write(archive, is_due):
    archive = {"epoch": "e1", "ranges": [[LONG_AGO, "2026-11-24T09:00:10Z"]], **archive}
    claim, volume = claimed(backup={**BACKED_UP, "archive": archive})
    claim = with_metadata(claim, labels={ENGINE_LABEL: "postgres"}, annotations={SCHEDULE: "7 * * * *"})
    view = holding(TARGET, node("w1"), claim, volume)
    assert (next_backup_at(view, read_target(view), volume, claim, NOW) <= NOW) == is_due


@pytest.mark.parametrize(
    ("backup", "reason", "words"),
    [
        (None, "VolumeBackupMissing", "it has no backup"),
        ({"last": {"id": "a1", "at": LONG_AGO}}, "VolumeBackupOld", "23d old (snapshot, no trial restore yet)"),
        (FAILED, "VolumeBackupFailed", f"the target is unreachable; it has {BACKUP}"),
        ({**BACKED_UP, "verified": {"at": EARLIER, "error": "bad pack"}}, "VolumeVerificationFailed", "bad pack"),
    ],
)
def test_backup_problem_is_reported_per_claim_and_once_for_many(backup, reason, words):
    (one,) = problems(TARGET, node("w1"), *claimed(backup=backup))
    assert (one.reason, one.hurts) == (reason, "persistentvolumeclaim shop/data")
    assert words in one.cause
    (many,) = problems(TARGET, node("w1"), *(each for n in range(200) for each in claimed(f"c{n}", backup=backup)))
    assert (many.reason, many.hurts) == (reason, "cluster")
    assert many.cause.startswith("200 volumes ")


@pytest.mark.parametrize(
    ("nodes", "state"),
    [
        ([DEAD], "is not responding"),
        ([node("w1", "Unknown", taints=[{"key": OUT_OF_SERVICE_TAINT, "effect": "NoExecute"}])], "is fenced"),
        ([], "was removed from the cluster"),
    ],
)
@pytest.mark.parametrize(
    "pod",
    [
        user("data"),
        user("data", nodeName="w1", status=STRANDED),
        user("data", nodeName="w1", status=STRANDED, metadata={"deletionTimestamp": EARLIER}),
    ],
    ids=["pending", "bound", "terminating"],
)
def test_data_on_a_dead_node_is_reported_with_the_restore_command(nodes, state, pod):
    objects = [TARGET, *nodes, node("w2"), *claimed(backup=BACKED_UP)]
    cause = f"its data is on node w1, which {state}; it has {BACKUP}"
    (problem,) = problems(pod, *objects)
    assert problem.cause == cause
    assert problem.remedy.startswith("orchestr8 node restore w1  # or bring node w1 back")
    assert why(pod, *objects).endswith(f"claim data: {cause}\nnext:  {problem.remedy}")


def test_without_a_backup_the_node_must_come_back():
    (problem,) = problems(DEAD, node("w2"), user("data"), *claimed())
    assert "it has no backup" in problem.cause
    assert problem.remedy.startswith("bring node w1 back with its disk, and keep the claim")


def test_node_that_reports_its_own_fault_needs_no_restore():
    assert problems(TARGET, node("w1", "False"), *claimed(backup=BACKED_UP)) == []


@pytest.mark.parametrize(
    ("others", "pod", "expected"),
    [
        ([node("w3", disk="20Gi")], user("data"), "w3"),
        ([node("w3", "False", disk="20Gi")], user("data"), "w2"),
        ([node("w3", disk="20Gi", unschedulable=True)], user("data"), "w2"),
        ([node("w3", disk="20Gi", features=())], user("data"), "w2"),
        ([node("w3", disk="20Gi", taints=[{"key": "gpu", "effect": "NoSchedule"}])], user("data"), "w2"),
        ([node("w3", disk="20Gi")], user("data", nodeSelector={HOSTNAME_LABEL: "w2"}), "w2"),
        ([node("w3", disk="20Gi"), *claimed("logs", "w2", BACKED_UP)], user("data", "logs"), "w2"),
        ([node("w3", disk="512Mi")], user("data", nodeSelector={HOSTNAME_LABEL: "w3"}), ""),
    ],
)
def test_suggested_node_can_run_the_pod(others, pod, expected):
    view = holding(TARGET, DEAD, node("w2"), *others, pod, *claimed(backup=BACKED_UP))
    found = unavailable_data(view, claimed_volumes(view)["shop", "data"], NOW)
    assert found.restore_to == expected and ("no ready node can take" in found.problem.remedy) == (not expected)


def test_missing_directory_is_restored_on_its_own_node():
    message = (
        "MountVolume.SetUp failed: the directory /v of persistentvolume 'pv-data' is missing from this node's disk"
    )
    pod = user("data", nodeName="w1", status={"phase": "Pending", "message": message})
    (problem,) = problems(TARGET, node("w1"), node("w2", disk="1Ti"), pod, *claimed(backup=BACKED_UP))
    assert problem.cause == f"its data is missing from the disk of node w1; it has {BACKUP}"
    assert problem.remedy.startswith(f"{RESTORE}w1  # ")


@pytest.mark.parametrize(
    ("annotations", "words"),
    [
        ({storage.RESTORE_PENDING: "latest"}, "waiting to be restored"),
        ({storage.RESTORE_PENDING: storage.NO_BACKUP}, "the target has no backup of its data"),
        ({storage.BUSY: f"{EARLIER} restore-x7k2p"}, "locked by an operation in progress (restore)"),
    ],
)
def test_restore_in_progress_is_reported_instead_of_the_dead_node(annotations, words):
    objects = [TARGET, DEAD, node("w2"), *claimed(backup=BACKED_UP, annotations=annotations)]
    (problem,) = problems(user("data"), *objects)
    assert words in problem.cause
    assert words in why(user("data"), *objects)


def test_metrics_describe_the_backup_and_the_restore():
    view, series = holding(TARGET, DEAD, node("w2"), *claimed(backup=BACKED_UP)), Exposition("orchestr8")
    write_volume(series, view, claimed_volumes(view)["shop", "data"], NOW)
    found = {each.name.removeprefix("orchestr8_volume_"): each for each in samples(series.text())}
    assert found["backup_state"].labels == {"namespace": "shop", "persistentvolumeclaim": "data", "state": "Ok"}
    values = [found[name].value for name in ("backup_age_seconds", "backup_live_copy", "verification_success")]
    assert values == [3 * 3600, 1, 1]
    assert found["unavailable"].labels.items() >= {"node": "w1", "reason": "VolumeNodeDown", "restore_to": "w2"}.items()


def test_what_if_lists_the_readable_volumes_of_lost_nodes():
    volumes = [*claimed(backup=BACKED_UP), *claimed("logs"), *claimed("hidden"), *claimed("far", "w2")]
    view = holding(TARGET, node("w1"), node("w2"), *volumes)
    assert lost_volume_notes(view, ["w1"], lambda kind, namespace, name: name != "hidden", NOW) == [
        "Claim shop/logs keeps its data on node w1 and has no backup",
        f"Claim shop/data keeps its data on node w1 and has {BACKUP}",
    ]


def test_restore_point_that_a_full_volume_has_lost_is_reported():
    claim, volume = claimed(backup=BACKED_UP)
    about = {"kind": "PersistentVolume", "name": "pv-data", "uid": "pv"}
    event = made("Event", "e", involvedObject=about, reason=storage.RESTORE_POINT_DELETED, message="Deleted auto-1")
    objects = node("w1"), TARGET, claim, with_metadata(volume, uid="pv"), with_metadata(event, namespace="default")
    (problem,) = problems(*objects)
    assert problem.cause.endswith(f"Deleted auto-1. The claim has {BACKUP}")
    assert problem.cause in explain_claim(holding(*objects), "shop", "data", NOW)["text"]


def test_claim_that_is_deleted_together_with_its_pod_is_no_problem():
    claim, volume = claimed()
    objects = node("w1"), with_metadata(claim, deletion_timestamp=NOW), volume
    for pod, is_reported in ((user("data"), True), (with_metadata(user("data"), deletion_timestamp=NOW), False)):
        assert ("ClaimTerminating" in {each.reason for each in problems(*objects, pod)}) == is_reported


def test_old_copy_keeps_its_first_reason_until_the_node_has_another_copy():
    volume = storage.with_stale_nodes(claimed()[1], frozenset({"w1"}), "superseded")
    volume = storage.with_stale_nodes(storage.with_stale_nodes(volume, frozenset({"w1", "w2"})), frozenset())
    assert storage.old_copy_reasons(volume) == {"w1": "superseded", "w2": "discarded"}
    assert storage.old_copy_reasons(storage.with_stale_nodes(volume, frozenset({"w1"}), "")) == {"w2": "discarded"}


def test_a_returned_copy_claims_no_loss_and_its_first_advice_keeps_the_present_data():
    volume = storage.with_stale_nodes(claimed()[1], frozenset({"w2"}), "superseded")
    volume = storage.with_stale_nodes(volume, frozenset())
    entry = SimpleNamespace(id="trash-1", origin=SimpleNamespace(uid=volume.metadata.uid, reason="superseded"))
    item = SimpleNamespace(node="w2", entry=entry, remaining_seconds=86_400, is_pinned=False)
    (problem,) = superseded_problems(ClaimedVolume("shop", "data", volume), [item])
    assert "trash-1, for another 1.0 days" in problem.cause and "only those writes, if any," in problem.cause
    assert problem.remedy.startswith("orchestr8 annotate pv/")
    assert problem.remedy.endswith("volume restore OTHER -n shop --from trash-1")
