"""Tests of what status, why, notifications and metrics report about replicated volumes."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.cluster.node import NodeCondition
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.api.storage.replication import REPLICATION_FEATURE, Comparison, CopyReport, with_reports
from orchestr8.api.well_known import REBOOTS_FROM, UNREACHABLE_TAINT
from orchestr8.master.explain.applications import explain_application
from orchestr8.master.explain.claims import explain_claim
from orchestr8.master.notifications.decide import next_notice
from orchestr8.master.notifications.record import NotificationRecord
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.master.storage.health.backups import claimed_volumes
from orchestr8.master.storage.health.metrics import write_replication
from orchestr8.master.storage.health.replication import nodes_lacking_drbd
from orchestr8.problems import FAILURE, WARNING, Problem, by_id
from orchestr8.util.exposition import Exposition
from tests.support.master.status import holding
from tests.support.metrics.endpoint import samples
from tests.support.problems.listing import NOW, condition, made
from tests.support.problems.volumes import BACKED_UP, TARGET, claimed, node, user
from tests.support.volumes.replicated_states import in_state

SUBJECT = "persistentvolumeclaim shop/data"
RECOVER = "orchestr8 volume recover data -n shop --accept-loss"
RESTORE = "orchestr8 volume restore data -n shop --from latest --to w2"
READY = {"phase": "Running", "conditions": [condition("Ready", "True")]}


def host(name, ready="True"):
    return node(name, ready, features=(RESTIC_FEATURE, REPLICATION_FEATURE))


W1, W2, W3, DEAD1, DEAD2 = host("w1"), host("w2"), host("w3"), host("w1", "Unknown"), host("w2", "Unknown")


def replicated(state, nodes="w1 w2", backup=None, seconds=300, **status):
    claim, volume = claimed(backup=backup)
    since = NOW - dt.timedelta(seconds=seconds)
    return [claim, in_state(volume, state, nodes, **{"message": "the reason", "unprotected_since": since, **status})]


def problems(*objects):
    return [each for each in state_problems(holding(*objects), NOW) if each.reason != "NodeNotReady"]


def test_protected_volume_has_no_problem_and_why_names_its_copies():
    objects = [W1, W2, *replicated("Protected", message="")]
    assert problems(*objects) == []
    text = explain_claim(holding(*objects), "shop", "data", NOW)["text"]
    assert text.startswith("Claim data keeps its data on w1 (primary) and w2, is Protected, and has no backup")


@pytest.mark.parametrize(
    ("objects", "reason", "remedy"),
    [
        ([W1, DEAD2, *replicated("Degraded")], "VolumeDegraded", "bring node w2 back, or add a node with DRBD"),
        ([W1, DEAD2, W3, *replicated("Degraded")], "VolumeDegraded", "bring node w2 back, or wait until the copy is"),
        ([W1, *replicated("Degraded")], "VolumeDegraded", "add a node with DRBD"),
        ([W1, W2, *replicated("Degraded")], "VolumeDegraded", "orchestr8 doctor --all"),
        ([W1, W2, *replicated("Rebuilding", percent=41)], "VolumeRebuilding", "wait, and keep node w1 running"),
        ([W1, *replicated("Creating", "w1")], "VolumeCreationStuck", "add a node with DRBD"),
    ],
)
def test_unprotected_volume_is_a_warning_in_status_why_and_notifications(objects, reason, remedy):
    (problem,) = problems(*objects)
    assert (problem.reason, problem.severity, problem.hurts) == (reason, WARNING, "persistentvolumeclaim shop/data")
    assert problem.cause.endswith(": the reason") and problem.remedy.startswith(remedy)
    assert explain_claim(holding(*objects), "shop", "data", NOW)["problem"]["id"] == problem.id
    assert list(next_notice(NotificationRecord(), by_id([problem]), {}, NOW).opened) == [problem.id]


def test_new_volume_is_not_reported_while_it_is_being_created():
    assert problems(W1, W2, *replicated("Creating", seconds=100)) == []


def test_volume_that_fails_over_gets_no_advice_to_restore():
    objects = [TARGET, DEAD1, W2, *replicated("Degraded", backup=BACKED_UP, current="w1 w2")]
    (problem,) = problems(*objects)
    assert (problem.reason, problem.severity) == ("VolumeDegraded", WARNING)
    assert "restore" not in problem.text()


def silent_for(seconds):
    ready = NodeCondition(type="Ready", status="Unknown", last_transition_time=NOW - dt.timedelta(seconds=seconds))
    return change(W1, status=change(W1.status, conditions=(ready,)))


@pytest.mark.parametrize(
    ("owner", "claims", "tolerations", "fault", "remedy"),
    [
        ("StatefulSet", ["data"], [], "until it moves to node w2 within 30 s", "wait: the pods start again on node w2"),
        ("", ["data"], [], "until it moves to node w2 within 270 s", "wait"),
        ("StatefulSet", ["data", "nas"], [], "will not move to node w2", "orchestr8 node fence w1"),
        ("ReplicaSet", ["data"], [{"key": UNREACHABLE_TAINT, "operator": "Exists"}], "will not move", "node fence w1"),
    ],
)
def test_why_says_when_an_unusable_volume_will_move(owner, claims, tolerations, fault, remedy):
    owners = [{"kind": owner, "name": "db", "uid": "d", "controller": True}] if owner else []
    pod = user(*claims, metadata={"ownerReferences": owners}, nodeName="w1", status=READY, tolerations=tolerations)
    volume = replicated("Degraded", current="w1 w2", unprotected_since=None)
    answer = explain_claim(holding(silent_for(30), W2, pod, *volume), "shop", "data", NOW)
    assert answer["text"].startswith("Claim data: its volume is unusable")
    assert fault in answer["problem"]["cause"] and remedy in answer["problem"]["remedy"]
    (problem,) = problems(silent_for(30), W2, pod, *volume)
    assert problem.age(NOW) == ", for 30 s"


def test_volume_is_unusable_until_its_new_primary_has_mounted_it():
    claim, volume = replicated("Degraded", "w2 w1", current="w1 w2")
    (problem,) = problems(DEAD1, W2, claim, with_reports(volume, {"w2": CopyReport(epoch=5, disk="UpToDate")}))
    assert problem.cause.startswith("its volume is unusable until node w2 has mounted it")


@pytest.mark.parametrize(
    ("state", "since"), [("Creating", None), ("Degraded", None), ("Waiting", NOW - dt.timedelta(9))]
)
def test_problem_does_not_borrow_the_age_of_something_else(state, since):
    (problem,) = problems(W1, W2, *replicated(state, unprotected_since=since))
    assert problem.since is None


def test_only_current_copy_with_a_disk_error_is_offered_before_any_loss():
    claim, volume = replicated("Waiting")
    reports = {"w1": CopyReport(epoch=5, has_data=True, has_failed=True), "w2": CopyReport(epoch=5, disk="Outdated")}
    (problem,) = problems(W1, W2, claim, with_reports(volume, reports))
    assert problem.cause.endswith("the newest data may still be intact on node w1")
    keep, give_up = problem.remedy.split("; to give up the newest writes instead: ")
    assert keep.endswith("orchestr8 volume recover data -n shop --from w1") and give_up == RECOVER


def test_why_of_a_service_includes_the_failover_warning_of_its_pods_volume():
    service = made("Service", "db", spec={"selector": {"app": "db"}})
    pod = user("data", metadata={"labels": {"app": "db"}}, nodeName="w1", status=READY)
    known = [
        Problem(reason="VolumeFailoverBlocked", cause=each, hurts=each, remedy="") for each in (SUBJECT, SUBJECT + "2")
    ]
    (problem,) = explain_application(holding(W1, W2, service, pod, *replicated("Protected")), service, known, NOW)[
        "problems"
    ]
    assert problem["cause"] == SUBJECT


def test_planned_reboot_needs_no_action():
    rebooting = with_metadata(DEAD2, annotations={**DEAD2.metadata.annotations, REBOOTS_FROM: "boot"})
    (problem,) = problems(W1, rebooting, *replicated("Degraded"))
    assert problem.remedy == "wait: w2 is rebooting as planned"


@pytest.mark.parametrize(
    ("second", "disk", "backup", "commands"),
    [
        (W2, "Outdated", None, [RECOVER]),
        (W2, "Outdated", BACKED_UP, [RECOVER, RESTORE]),
        (W2, "Inconsistent", BACKED_UP, [RESTORE]),
        (DEAD2, "UpToDate", None, []),
    ],
)
def test_waiting_volume_is_a_failure_with_the_commands_that_can_work(second, disk, backup, commands):
    claim, volume = replicated("Waiting", backup=backup)
    pod = user("data", nodeName="w1", status=READY)
    objects = [TARGET, DEAD1, second, pod, claim, with_reports(volume, {"w2": CopyReport(epoch=5, disk=disk)})]
    (problem,) = problems(*objects)
    assert (problem.reason, problem.severity, problem.outage) == ("VolumeWaiting", FAILURE, True)
    assert "the reason" in problem.cause and problem.remedy.startswith("bring node w1 back with its disk")
    assert [each for each in (RECOVER, RESTORE) if each in problem.remedy] == commands
    assert pod_problem(holding(*objects), pod, NOW).remedy == problem.remedy


def test_why_of_a_service_includes_the_warning_of_its_pods_volume():
    service = made("Service", "db", spec={"selector": {"app": "db"}})
    pod = user("data", metadata={"labels": {"app": "db"}}, nodeName="w1", status=READY)
    view = holding(W1, W2, service, pod, *replicated("Rebuilding", percent=41))
    (problem,) = explain_application(view, service, (), NOW)["problems"]
    assert problem["cause"] == "its second copy is being rebuilt (41%): the reason"


@pytest.mark.parametrize(("state", "copies"), [("Protected", 2), ("Degraded", 1)])
def test_metrics_give_the_state_and_the_current_copies(state, copies):
    series = Exposition("orchestr8")
    write_replication(series, claimed_volumes(holding(*replicated(state)))["shop", "data"], {SUBJECT})
    labels = {"namespace": "shop", "persistentvolumeclaim": "data"}
    assert {each.name: (each.labels, each.value) for each in samples(series.text())} == {
        "orchestr8_volume_replication_state": ({**labels, "state": state}, 1),
        "orchestr8_volume_current_copies": (labels, copies),
        "orchestr8_volume_failover_at_risk": (labels, state == "Protected"),
    }


def test_nodes_lack_drbd_only_if_the_cluster_uses_it():
    nodes = [W1, node("w2")]
    storage_class = made(
        "StorageClass", "replicated", {"namespace": ""}, provisioner="orchestr8.io/disk", parameters={"copies": "2"}
    )
    pending = made("PersistentVolumeClaim", "new", spec={"storageClassName": "replicated"})
    assert nodes_lacking_drbd(holding(*nodes, storage_class, *claimed())) == []
    assert nodes_lacking_drbd(holding(*nodes, storage_class, pending)) == ["w2"]
    assert nodes_lacking_drbd(holding(*nodes, *replicated("Degraded"))) == ["w2"]


def test_a_difference_is_a_warning_until_a_comparison_finds_none():
    assert problems(W1, W2, *replicated("Protected", comparison=Comparison(finished_at=NOW))) == []
    objects = [W1, W2, *replicated("Protected", comparison=Comparison(finished_at=NOW, differing_bytes=8192))]
    (problem,) = problems(*objects)
    assert (problem.reason, problem.severity, problem.since) == ("VolumeCopiesDiffered", WARNING, NOW)
    assert "8Ki of its two copies differed" in explain_claim(holding(*objects), "shop", "data", NOW)["text"]


def test_a_rewound_copy_leaves_the_choice_of_a_copy_to_the_user():
    claim, volume = replicated("Waiting")
    volume = with_reports(volume, {"w1": CopyReport(epoch=1, disk="Outdated", is_rewound=True)})
    (problem,) = problems(W1, W2, claim, volume)
    assert problem.remedy.endswith("see how old each copy is with: orchestr8 volume recover data -n shop")
