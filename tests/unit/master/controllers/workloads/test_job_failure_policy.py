"""Tests of a Job's pod failure policy, per-index backoff limit and success policy."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from orchestr8.api.pods.pod import Pod, PodCondition
from tests.support.controllers.job.cluster import Cluster, is_there

INDEXED = {"completionMode": "Indexed"}
DISRUPTED = (PodCondition(type="DisruptionTarget", status="True"),)
FAILURES = "batch.kubernetes.io/job-index-failure-count"


def rule(action: str, operator: str = "In", *codes: int, **more: Any) -> dict[str, Any]:
    return {"action": action, "onExitCodes": {"operator": operator, "values": list(codes), **more}}


IGNORE_DISRUPTION = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}


@pytest.mark.conformance(
    "Ensure pod failure policy allows to ignore failure matching on the DisruptionTarget condition",
    "Verify Pod Failure policy allows to fail job early on exit code.",
)
@pytest.mark.parametrize(
    ("rules", "code", "conditions", "failed", "reason"),
    [
        ([rule("FailJob", "In", 42)], 42, (), 1, "PodFailurePolicy"),
        ([rule("FailJob", "In", 42)], 1, (), 1, None),
        ([rule("FailJob", "NotIn", 1, 2)], 3, (), 1, "PodFailurePolicy"),
        ([rule("FailJob", "In", 42, containerName="other")], 42, (), 1, None),
        ([rule("Ignore", "In", 42)], 42, (), 0, None),
        ([IGNORE_DISRUPTION], 137, DISRUPTED, 0, None),
        ([IGNORE_DISRUPTION], 137, (), 1, None),
        ([rule("Count", "In", 42), rule("FailJob", "NotIn", 1)], 42, (), 1, None),  # the first matching rule wins
    ],
)
def test_failure_policy_applies_the_first_matching_rule(
    rules: list[Any], code: int, conditions: tuple[PodCondition, ...], failed: int, reason: str | None
) -> None:
    cluster = Cluster(podFailurePolicy={"rules": rules})
    cluster.look()
    name = cluster.pods()[0].metadata.name
    cluster.end(code=code, conditions=conditions)
    assert cluster.numbers == (0, 0, failed)
    assert cluster.conditions == ([("FailureTarget", reason), ("Failed", reason)] if reason else [])
    if reason:
        message = f"Container main for pod default/{name} failed with exit code {code} matching FailJob rule at index 0"
        assert cluster.job.status.conditions[-1].message == message


def test_failure_policy_applies_to_pods_lost_with_their_node() -> None:
    cluster = Cluster(podFailurePolicy={"rules": [IGNORE_DISRUPTION]})
    cluster.look()
    cluster.start()
    (lost,) = cluster.pods()
    lost = cluster.change(lost, status={"conditions": DISRUPTED})
    cluster.delete(lost, grace_seconds=0)
    cluster.look()
    assert not is_there(cluster, lost) and cluster.numbers == (1, 0, 0)


@pytest.mark.conformance(
    "Ensure that all indexes are executed for an indexed job with backoffLimitPerIndex despite some failing"
)
def test_each_index_has_its_own_backoff_and_limit() -> None:
    cluster = Cluster(**INDEXED, completions=3, parallelism=3, backoffLimitPerIndex=1)
    cluster.look()
    first = cluster.pod(1)
    cluster.end(first, code=1)
    # The failed pod holds the failure count of its index, so it stays uncounted until its replacement exists.
    cluster.delete(first)
    plan = cluster.look()
    assert plan.wake_at == cluster.now.wall + timedelta(seconds=10)
    assert is_there(cluster, first) and (cluster.indexes(), cluster.numbers) == ([0, 2], (2, 0, 0))
    cluster.seconds += 10
    cluster.look()
    assert not is_there(cluster, first) and cluster.numbers == (3, 0, 1)
    assert cluster.pod(1).metadata.annotations[FAILURES] == "1"
    cluster.end(cluster.pod(1), code=1)
    assert (cluster.job.status.failed_indexes, cluster.numbers) == ("1", (2, 0, 2))
    cluster.end()
    assert cluster.numbers == (0, 2, 2) and cluster.job.status.completed_indexes == "0,2"
    assert cluster.conditions == [("FailureTarget", "FailedIndexes"), ("Failed", "FailedIndexes")]


def test_index_in_backoff_does_not_block_other_indexes() -> None:
    cluster = Cluster(**INDEXED, completions=4, parallelism=1, backoffLimitPerIndex=3)
    cluster.look()
    cluster.end(code=1)
    assert cluster.indexes() == [1]


@pytest.mark.conformance("Mark indexes as failed when the FailIndex action is matched in podFailurePolicy")
def test_policy_can_fail_one_index_and_ignore_failures_of_another() -> None:
    rules = [rule("FailIndex", "In", 3), rule("Ignore", "In", 4)]
    cluster = Cluster(
        **INDEXED, completions=2, parallelism=2, backoffLimitPerIndex=1, podFailurePolicy={"rules": rules}
    )
    cluster.look()
    cluster.end(cluster.pod(0), code=3)
    assert cluster.job.status.failed_indexes == "0"
    for pause in (10, 20, 40):
        cluster.end(cluster.pod(1), code=4)
        cluster.seconds += pause
        cluster.look()
    assert cluster.indexes() == [1] and cluster.numbers == (1, 0, 1)


@pytest.mark.conformance("Terminate job execution when the maxFailedIndexes is exceeded")
def test_max_failed_indexes_fails_the_job_and_deletes_its_pods() -> None:
    cluster = Cluster(**INDEXED, completions=5, parallelism=5, backoffLimitPerIndex=0, maxFailedIndexes=1)
    cluster.look()
    cluster.end(cluster.pod(0), cluster.pod(1), code=1)
    assert cluster.conditions[-1] == ("Failed", "MaxFailedIndexesExceeded")
    assert cluster.pods() == [] and cluster.numbers == (0, 0, 5)


@pytest.mark.conformance(
    "Ensure that job with successPolicy succeeded when all indexes succeeded",
    "Ensure that job with successPolicy succeededCount rule succeeded even when some indexes remain pending",
    "Ensure that job with successPolicy succeededIndexes rule succeeded even when some indexes remain pending",
)
@pytest.mark.parametrize(
    ("success", "indexes", "rule_number"),
    [
        ([{"succeededIndexes": "0"}], (0,), 0),
        ([{"succeededIndexes": "0,3"}], (0, 1), None),
        ([{"succeededIndexes": "3"}, {"succeededCount": 2}], (0, 1), 1),
        ([{"succeededIndexes": "1-3", "succeededCount": 2}], (0, 1), None),
        ([{"succeededIndexes": "1-3", "succeededCount": 2}], (1, 3), 0),
        ([{"succeededIndexes": "0-3"}], (0, 1, 2, 3), 0),
    ],
)
def test_success_policy_completes_the_job_early(
    success: list[Any], indexes: tuple[int, ...], rule_number: int | None
) -> None:
    cluster = Cluster(**INDEXED, completions=4, parallelism=4, successPolicy={"rules": success})
    cluster.look()
    cluster.end(*(cluster.pod(index) for index in indexes))
    if rule_number is None:
        assert not cluster.conditions
        return
    assert cluster.conditions == [("SuccessCriteriaMet", "SuccessPolicy"), ("Complete", "SuccessPolicy")]
    assert cluster.job.status.conditions[0].message == f"Matched rules at index {rule_number}"
    # Pods that are no longer needed do not count as failed.
    assert cluster.numbers == (0, len(indexes), 0)
    assert len(cluster.list(Pod)) == len(indexes)
