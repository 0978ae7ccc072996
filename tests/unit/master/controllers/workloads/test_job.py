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


def test_a_job_runs_one_pod_to_its_end() -> None:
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
    assert cluster.told == ["SuccessfulCreate", "Completed"]


@pytest.mark.conformance("Jobs, active pods, graceful termination")
def test_no_more_pods_run_than_still_have_to_succeed() -> None:
    cluster = Cluster(completions=5, parallelism=3)
    seen = []
    while not cluster.conditions:
        cluster.look()
        seen.append(len(cluster.pods()))
        cluster.end(*cluster.pods()[:2])
    assert seen == [3, 3, 1] and cluster.numbers == (0, 5, 0)


def test_without_completions_the_first_success_lets_the_others_come_to_their_end() -> None:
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


def test_failed_pods_are_made_again_with_growing_pauses_until_the_limit() -> None:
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
    assert cluster.told[-1] == "BackoffLimitExceeded"
    assert cluster.job.status.completion_time is None


def test_a_node_whose_clock_is_ahead_does_not_hold_up_a_retry() -> None:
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
def test_starts_of_containers_in_their_pod_count_against_the_limit() -> None:
    cluster = Cluster(template=ON_FAILURE, backoffLimit=3)
    cluster.look()
    cluster.start()
    for restarts, ended in ((2, []), (3, [("FailureTarget", "BackoffLimitExceeded")])):
        status = ContainerStatus(name="main", restart_count=restarts)
        cluster.change(*cluster.pods(), status={"container_statuses": (status,)})
        cluster.look()
        assert cluster.conditions == ended


def test_a_job_that_takes_too_long_fails_with_all_its_pods() -> None:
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


def test_a_suspended_job_has_no_pods_and_begins_anew() -> None:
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
    assert cluster.told == [
        "Suspended",
        "Resumed",
        *["SuccessfulCreate"] * 2,
        *["SuccessfulDelete"] * 2,
        "Suspended",
        "Resumed",
        *["SuccessfulCreate"] * 2,
    ]


def test_fewer_at_once_end_those_that_cost_least_and_are_no_failures() -> None:
    cluster = Cluster(completions=9, parallelism=3)
    cluster.look()
    kept = cluster.pods()[1]
    cluster.start(kept)
    cluster.change_spec(parallelism=1)
    assert [each.metadata.name for each in cluster.pods()] == [kept.metadata.name]
    assert cluster.numbers == (1, 0, 0)


@pytest.mark.parametrize(("policy", "replaced_at_once"), [("TerminatingOrFailed", True), ("Failed", False)])
def test_a_pod_that_is_ending_is_replaced_at_once_or_when_it_has_ended(policy: str, replaced_at_once: bool) -> None:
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


def test_a_finished_job_goes_after_its_time_with_its_pods() -> None:
    cluster = Cluster(ttlSecondsAfterFinished=60)
    cluster.look()
    cluster.end()
    assert cluster.look().wake_at == cluster.now.wall + timedelta(seconds=60)
    cluster.seconds += 60
    cluster.look()
    assert cluster.job.metadata.finalizers == ("foregroundDeletion",)


@pytest.mark.conformance("Jobs, active pods, graceful termination")
def test_pods_of_a_job_that_is_gone_are_let_go() -> None:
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


def test_a_job_that_is_being_deleted_counts_and_makes_nothing_new() -> None:
    cluster = Cluster(completions=2)
    cluster.look()
    (running,) = cluster.pods()
    cluster.put(with_metadata(cluster.job, deletion_timestamp=cluster.now.wall, finalizers=("foregroundDeletion",)))
    cluster.end(running)
    assert cluster.get(Pod, running.metadata.name).metadata.finalizers == ()
    assert cluster.pods() == [] and cluster.job.status.succeeded == 1


def test_pods_that_the_selector_of_ones_own_matches_are_adopted_and_counted() -> None:
    template: dict[str, Any] = {**ON_FAILURE, "metadata": {"labels": {"app": "web"}}}
    cluster = Cluster(manualSelector=True, selector={"matchLabels": {"app": "web"}}, template=template)
    cluster.put(pod("mine"))
    cluster.look()
    (adopted,) = cluster.pods()
    assert adopted.metadata.name == "mine" and adopted.metadata.finalizers == (TRACKING,)
    cluster.end(adopted)
    assert cluster.numbers == (0, 1, 0)


@pytest.mark.conformance("Jobs, orphan pods, re-adoption")
def test_an_orphan_comes_back_and_a_pod_with_other_labels_is_let_go() -> None:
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


def test_pods_that_may_not_be_made_are_tried_again_later() -> None:
    spec = {**ON_FAILURE["spec"], "priorityClassName": "high"}
    cluster = Cluster(template={"spec": spec})
    plan = cluster.look()
    assert cluster.list(Pod) == [] and plan.wake_at == cluster.now.wall + timedelta(seconds=10)
    assert "no PriorityClass with name high" in plan.events[0].message
    cluster.put(PriorityClass(metadata=ObjectMeta(name="high"), value=5))
    cluster.look()
    assert len(cluster.pods()) == 1


def test_a_thousand_pods_are_made_and_counted_in_a_few_steps() -> None:
    cluster = Cluster(**INDEXED, completions=1000, parallelism=1000)
    cluster.look()
    cluster.end()
    assert cluster.numbers == (0, 1000, 0) and cluster.job.status.completed_indexes == "0-999"


def test_a_look_at_what_is_not_there_does_nothing() -> None:
    cluster = Cluster()
    for absent in (Key("Job", "default", "other"), Key("Pod", "default", "other")):
        assert decide(cluster.view, absent, cluster.now, cluster.names).writes == ()


def test_a_parallelism_typed_wrong_does_not_fill_the_store() -> None:
    cluster = Cluster(parallelism=2_147_483_647)
    cluster.look()
    assert len(cluster.pods()) == 1_000, "no more than these wait for a node"
