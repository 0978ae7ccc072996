"""Tests of the Job controller: pod creation, counting of finished pods, and completion."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from orchestr8.api.cluster.priority import PriorityClass
from orchestr8.api.meta import ObjectMeta, controller_of, with_metadata
from orchestr8.api.pods.pod import ContainerStatus, Pod
from orchestr8.master.controllers.workloads.job import affected, all_keys, decide
from orchestr8.master.controllers.workloads.job_pods import TRACKING
from orchestr8.store.command import Key
from tests.support.controllers.cluster import key, pod
from tests.support.controllers.job.cluster import ON_FAILURE, SUM, Cluster, is_there

INDEXED = {"completionMode": "Indexed"}


def test_job_runs_one_pod_to_completion() -> None:
    cluster = Cluster()
    cluster.look()
    (made,) = cluster.pods()
    assert made.metadata.name.startswith("sum-") and len(made.metadata.name) == len("sum-") + 5
    assert controller_of(made).uid == "u1" and made.metadata.finalizers == (TRACKING,)
    assert made.metadata.labels["batch.kubernetes.io/job-name"] == "sum"
    cluster.start()
    assert (cluster.numbers, cluster.job.status.ready) == ((1, 0, 0), 1)
    cluster.seconds += 5
    cluster.end()
    assert (cluster.numbers, cluster.job.status.ready) == ((0, 1, 0), 0)
    assert cluster.conditions == [("SuccessCriteriaMet", "CompletionsReached"), ("Complete", "CompletionsReached")]
    assert cluster.job.status.completion_time - cluster.job.status.start_time == timedelta(seconds=5)
    assert cluster.get(Pod, made.metadata.name).metadata.finalizers == ()
    assert cluster.reported == ["SuccessfulCreate", "Completed"]


@pytest.mark.conformance("Jobs, active pods, graceful termination")
def test_active_pods_never_exceed_the_remaining_completions() -> None:
    cluster = Cluster(completions=5, parallelism=3)
    seen = []
    while not cluster.conditions:
        cluster.look()
        seen.append(len(cluster.pods()))
        cluster.end(*cluster.pods()[:2])
    assert seen == [3, 3, 1] and cluster.numbers == (0, 5, 0)


def test_work_queue_job_starts_no_pods_after_the_first_success() -> None:
    cluster = Cluster(parallelism=3)
    cluster.look()
    first, second, third = cluster.pods()
    cluster.end(first)
    assert cluster.numbers == (2, 1, 0) and not cluster.conditions
    cluster.end(second, code=1)
    assert cluster.numbers == (1, 1, 1) and not cluster.conditions
    cluster.end(third)
    assert cluster.numbers == (0, 2, 1) and ("Complete", "CompletionsReached") in cluster.conditions


@pytest.mark.conformance("Ensure Pods of an Indexed Job get a unique index.")
def test_each_index_succeeds_once() -> None:
    cluster = Cluster(**INDEXED, completions=4, parallelism=3)
    cluster.look()
    assert cluster.indexes() == [0, 1, 2]
    second = cluster.pod(1)
    assert second.spec.hostname == "sum-1" and second.metadata.name.startswith("sum-1-")
    assert second.metadata.labels["batch.kubernetes.io/job-completion-index"] == "1"
    assert second.metadata.annotations["batch.kubernetes.io/job-completion-index"] == "1"
    (variable,) = second.spec.containers[0].env
    assert variable.name == "JOB_COMPLETION_INDEX"
    assert variable.value_from.field_ref.field_path == "metadata.labels['batch.kubernetes.io/job-completion-index']"
    cluster.end(cluster.pod(0), cluster.pod(2))
    assert (cluster.job.status.completed_indexes, cluster.indexes()) == ("0,2", [1, 3])
    cluster.end()
    assert (cluster.job.status.completed_indexes, cluster.numbers) == ("0-3", (0, 4, 0))
    assert cluster.conditions[-1] == ("Complete", "CompletionsReached")


def test_an_indexed_job_grows_and_shrinks() -> None:
    cluster = Cluster(**INDEXED, completions=3, parallelism=3)
    cluster.look()
    cluster.end(cluster.pod(2))
    cluster.change_spec(completions=2, parallelism=2)
    assert (cluster.indexes(), cluster.job.status.completed_indexes, cluster.numbers) == ([0, 1], None, (2, 0, 0))
    cluster.change_spec(completions=4, parallelism=4)
    assert cluster.indexes() == [0, 1, 2, 3]
    cluster.change_spec(completions=1, parallelism=1)
    assert cluster.indexes() == [0] and cluster.numbers == (1, 0, 0)


def test_failed_pods_are_retried_with_backoff_until_the_limit() -> None:
    cluster = Cluster(backoffLimit=2)
    pauses = []
    cluster.look()
    while not cluster.conditions:
        cluster.end(code=1)
        plan = cluster.look()
        if plan.wake_at is not None:
            pauses.append((plan.wake_at - cluster.now.wall).total_seconds())
            cluster.seconds += pauses[-1] - 1
            cluster.look()
            assert not cluster.pods()
            cluster.seconds += 1
            cluster.look()
    assert pauses == [10, 20]
    assert cluster.numbers == (0, 0, 3)
    assert cluster.conditions == [("FailureTarget", "BackoffLimitExceeded"), ("Failed", "BackoffLimitExceeded")]
    assert cluster.reported[-1] == "BackoffLimitExceeded"
    assert cluster.job.status.completion_time is None


def test_node_clock_skew_does_not_delay_a_retry() -> None:
    cluster = Cluster()
    cluster.look()
    cluster.seconds += 3600
    cluster.end(code=1)
    cluster.seconds -= 3600
    cluster.look()
    cluster.seconds += 10
    cluster.look()
    assert len(cluster.pods()) == 1


@pytest.mark.conformance("Jobs, completion after task failure")
def test_container_restarts_count_towards_the_backoff_limit() -> None:
    cluster = Cluster(template=ON_FAILURE, backoffLimit=3)
    cluster.look()
    cluster.start()
    for restarts, ended in ((2, []), (3, [("FailureTarget", "BackoffLimitExceeded")])):
        status = ContainerStatus(name="main", restart_count=restarts)
        cluster.change(*cluster.pods(), status={"container_statuses": (status,)})
        cluster.look()
        assert cluster.conditions == ended


def test_active_deadline_fails_the_job_and_its_pods() -> None:
    cluster = Cluster(completions=2, parallelism=2, activeDeadlineSeconds=30)
    cluster.look()
    cluster.start()
    plan = cluster.look()
    assert plan.wake_at == cluster.now.wall + timedelta(seconds=30)
    cluster.seconds += 30
    pods = cluster.pods()
    cluster.look()
    # Both pods are terminating. The Job is not Failed until they are gone.
    assert cluster.conditions == [("FailureTarget", "DeadlineExceeded")]
    assert (cluster.numbers, cluster.job.status.terminating) == ((0, 0, 2), 2)
    cluster.delete(*pods, grace_seconds=0)
    cluster.look()
    assert cluster.conditions[-1] == ("Failed", "DeadlineExceeded") and not cluster.list(Pod)


def test_suspend_deletes_pods_and_resume_resets_the_start_time() -> None:
    cluster = Cluster(parallelism=2, completions=2, suspend=True, activeDeadlineSeconds=100)
    cluster.look()
    assert cluster.conditions == [("Suspended", "JobSuspended")]
    assert (cluster.pods(), cluster.job.status.start_time) == ([], None)
    cluster.change_spec(suspend=False)
    assert cluster.conditions == [] and cluster.job.status.start_time == cluster.now.wall
    cluster.start()
    running = cluster.pods()
    cluster.seconds += 50
    cluster.change_spec(suspend=True)
    assert (cluster.numbers, cluster.job.status.start_time) == ((0, 0, 0), None)
    cluster.delete(*running, grace_seconds=0)
    cluster.seconds += 100
    cluster.change_spec(suspend=False)
    assert cluster.job.status.start_time == cluster.now.wall and cluster.numbers == (2, 0, 0)
    assert cluster.reported == [
        "Suspended",
        "Resumed",
        *["SuccessfulCreate"] * 2,
        *["SuccessfulDelete"] * 2,
        "Suspended",
        "Resumed",
        *["SuccessfulCreate"] * 2,
    ]


def test_lowering_parallelism_deletes_unstarted_pods_without_failures() -> None:
    cluster = Cluster(completions=9, parallelism=3)
    cluster.look()
    kept = cluster.pods()[1]
    cluster.start(kept)
    cluster.change_spec(parallelism=1)
    assert [each.metadata.name for each in cluster.pods()] == [kept.metadata.name]
    assert cluster.numbers == (1, 0, 0)


@pytest.mark.parametrize(("policy", "replaced_at_once"), [("TerminatingOrFailed", True), ("Failed", False)])
def test_replacement_policy_decides_when_a_terminating_pod_is_replaced(policy: str, replaced_at_once: bool) -> None:
    cluster = Cluster(podReplacementPolicy=policy)
    cluster.look()
    cluster.start()
    (leaving,) = cluster.pods()
    cluster.delete(leaving)
    cluster.look()
    assert len(cluster.pods()) == replaced_at_once
    assert cluster.numbers == ((1, 0, 1) if replaced_at_once else (0, 0, 0))
    cluster.delete(leaving, grace_seconds=0)
    cluster.look()
    assert not is_there(cluster, leaving)
    assert cluster.numbers == (1, 0, 1)


def test_finished_job_is_deleted_after_its_ttl() -> None:
    cluster = Cluster(ttlSecondsAfterFinished=60)
    cluster.look()
    cluster.end()
    assert cluster.look().wake_at == cluster.now.wall + timedelta(seconds=60)
    cluster.seconds += 60
    cluster.look()
    assert cluster.job.metadata.finalizers == ("foregroundDeletion",)


@pytest.mark.conformance("Jobs, active pods, graceful termination")
def test_finalizers_are_removed_from_pods_of_a_deleted_job() -> None:
    cluster = Cluster()
    cluster.look()
    cluster.start()
    (left,) = cluster.pods()
    revision = cluster.state.revision
    cluster.remove(cluster.job)
    (change,) = cluster.state.since(revision)
    assert list(affected(change, cluster.view)) == [SUM, key(left)]
    assert list(all_keys(cluster.view)) == [key(left)]
    cluster.settle(decide, key(left), cluster.names)
    assert cluster.get(Pod, left.metadata.name).metadata.finalizers == ()
    assert list(all_keys(cluster.view)) == []


def test_a_job_of_another_manager_is_left_alone() -> None:
    cluster = Cluster(managedBy="example.com/queue")
    cluster.look()
    assert cluster.list(Pod) == []


def test_terminating_job_counts_pods_but_creates_none() -> None:
    cluster = Cluster(completions=2)
    cluster.look()
    (running,) = cluster.pods()
    cluster.put(with_metadata(cluster.job, deletion_timestamp=cluster.now.wall, finalizers=("foregroundDeletion",)))
    cluster.end(running)
    assert cluster.get(Pod, running.metadata.name).metadata.finalizers == ()
    assert cluster.pods() == [] and cluster.job.status.succeeded == 1


def test_manual_selector_adopts_and_counts_matching_pods() -> None:
    template: dict[str, Any] = {**ON_FAILURE, "metadata": {"labels": {"app": "web"}}}
    cluster = Cluster(manualSelector=True, selector={"matchLabels": {"app": "web"}}, template=template)
    cluster.put(pod("mine"))
    cluster.look()
    (adopted,) = cluster.pods()
    assert adopted.metadata.name == "mine" and adopted.metadata.finalizers == (TRACKING,)
    cluster.end(adopted)
    assert cluster.numbers == (0, 1, 0)


@pytest.mark.conformance("Jobs, orphan pods, re-adoption")
def test_orphan_is_readopted_and_a_relabelled_pod_is_released() -> None:
    cluster = Cluster(completions=2, parallelism=2)
    cluster.look()
    first, second = cluster.pods()
    cluster.put(with_metadata(first, owner_references=()))
    cluster.look()
    assert controller_of(cluster.get(Pod, first.metadata.name)).uid == "u1" and len(cluster.pods()) == 2
    cluster.put(with_metadata(second, labels={}))
    cluster.look()
    released = cluster.get(Pod, second.metadata.name)
    assert controller_of(released) is None and released.metadata.finalizers == ()
    assert cluster.numbers == (2, 0, 0) and len(cluster.list(Pod)) == 3


def test_rejected_pod_creation_is_retried_later() -> None:
    spec = {**ON_FAILURE["spec"], "priorityClassName": "high"}
    cluster = Cluster(template={"spec": spec})
    plan = cluster.look()
    assert cluster.list(Pod) == [] and plan.wake_at == cluster.now.wall + timedelta(seconds=10)
    assert "no PriorityClass with name high" in plan.events[0].message
    cluster.put(PriorityClass(metadata=ObjectMeta(name="high"), value=5))
    cluster.look()
    assert len(cluster.pods()) == 1


def test_thousand_pods_are_created_and_counted_in_a_few_steps() -> None:
    cluster = Cluster(**INDEXED, completions=1000, parallelism=1000)
    cluster.look()
    cluster.end()
    assert cluster.numbers == (0, 1000, 0) and cluster.job.status.completed_indexes == "0-999"


def test_reconciling_a_missing_object_does_nothing() -> None:
    cluster = Cluster()
    for absent in (Key("Job", "default", "other"), Key("Pod", "default", "other")):
        assert decide(cluster.view, absent, cluster.now, cluster.names).writes == ()


def test_huge_parallelism_creates_a_limited_number_of_pending_pods() -> None:
    cluster = Cluster(parallelism=2_147_483_647)
    cluster.look()
    assert len(cluster.pods()) == 1_000, "no more than these wait for a node"
