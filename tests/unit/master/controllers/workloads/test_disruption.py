"""Tests of PodDisruptionBudget status, and that evictions never exceed a budget."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.meta import LabelSelector, ObjectMeta, owner_reference, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.disruption import PodDisruptionBudget, PodDisruptionBudgetSpec
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.errors import TooManyRequests
from orchestr8.master.controllers.workloads.disruption import affected, decide
from orchestr8.master.policy.disruption import current_status, spend_disruption
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, deployment, pod, replica_set

WEB = Key("PodDisruptionBudget", "default", "web")
ALL = LabelSelector(match_labels={"app": "web"})


def budget(name: str = "web", **spec: Any) -> PodDisruptionBudget:
    values = {"selector": ALL, **spec}
    return PodDisruptionBudget(
        metadata=ObjectMeta(name=name, namespace="default"), spec=PodDisruptionBudgetSpec(**values)
    )


class Cluster(World):
    """Pods web-0, web-1, ... of a ReplicaSet of a Deployment, the first ``ready`` of them ready."""

    def __init__(self, pods: int, ready: int, replicas: int | None = None) -> None:
        super().__init__()
        top = self.put(deployment(replicas=pods if replicas is None else replicas))
        below = with_metadata(replica_set(replicas=99), owner_references=(owner_reference(top),))
        owners = (owner_reference(self.put(below)),)
        for number in range(pods):
            self.set_ready(self.put(pod(f"web-{number}", on="n1", owner_references=owners)), number < ready)

    def pod(self, number: int) -> Any:
        return self.get(Pod, f"web-{number}")

    def evict(self, number: int) -> bool:
        """Evict a pod as the API does: the pod is marked and the budgets are written at once."""
        try:
            spent = spend_disruption(self.view, self.pod(number), self.now.wall)
        except TooManyRequests:
            return False
        for each in spent:
            self.put(each)
        self.put(with_metadata(self.pod(number), deletion_timestamp=self.now.wall))
        return True


@pytest.mark.conformance("PodDisruptionBudget: Status updates")
@pytest.mark.parametrize(
    ("spec", "pods", "ready", "replicas", "expected"),
    [
        # (allowed, healthy, desired, expected pods)
        ({"min_available": 2}, 3, 3, 3, (1, 3, 2, 3)),
        ({"min_available": 2}, 3, 1, 3, (0, 1, 2, 3)),
        ({"min_available": "50%"}, 3, 3, 3, (1, 3, 2, 3)),
        ({"min_available": "50%"}, 3, 3, 5, (0, 3, 3, 5)),
        ({"max_unavailable": 1}, 3, 3, 3, (1, 3, 2, 3)),
        ({"max_unavailable": 1}, 3, 2, 3, (0, 2, 2, 3)),
        ({"max_unavailable": "34%"}, 3, 3, 3, (2, 3, 1, 3)),
        ({"max_unavailable": "100%"}, 3, 3, 3, (3, 3, 0, 3)),
        ({"max_unavailable": 9}, 3, 3, 3, (3, 3, 0, 3)),
        ({"max_unavailable": 0}, 3, 3, 3, (0, 3, 3, 3)),
        ({"max_unavailable": 1}, 0, 0, 0, (0, 0, 0, 0)),
        ({"min_available": 0, "selector": None}, 3, 3, 3, (0, 0, 0, 0)),
        ({"min_available": 1, "selector": LabelSelector()}, 3, 3, 3, (2, 3, 1, 3)),
    ],
)
def test_status_counts_allowed_disruptions(
    spec: dict[str, Any], pods: int, ready: int, replicas: int, expected: tuple[int, int, int, int]
) -> None:
    cluster = Cluster(pods, ready, replicas)
    cluster.put(budget(**spec))
    cluster.settle(decide, WEB)
    status = cluster.get(PodDisruptionBudget, "web").status
    counts = (status.disruptions_allowed, status.current_healthy, status.desired_healthy, status.expected_pods)
    assert counts == expected
    (condition,) = status.conditions
    assert (condition.type, condition.status) == ("DisruptionAllowed", "True" if expected[0] else "False")
    assert status.observed_generation == 1


def test_bare_pods_support_only_an_integer_min_available() -> None:
    cluster = World()
    for name in ("a", "b"):
        cluster.set_ready(cluster.put(pod(name, on="n1")))
    assert current_status(cluster.view, cluster.put(budget(min_available=1)), cluster.now.wall).disruptions_allowed == 1
    assert (
        current_status(cluster.view, cluster.put(budget(max_unavailable=1)), cluster.now.wall).disruptions_allowed == 0
    )


def test_owner_without_a_replica_count_is_reported_as_sync_failed() -> None:
    cluster = Cluster(0, 0)
    owner = cluster.put(budget("owner", selector=None))
    cluster.set_ready(cluster.put(pod("a", on="n1", owner_references=(owner_reference(owner),))))
    cluster.put(budget(max_unavailable=1))
    plan = cluster.step(decide, WEB)
    (condition,) = cluster.get(PodDisruptionBudget, "web").status.conditions
    assert (condition.reason, condition.message) == ("SyncFailed", plan.events[0].message)
    assert "pod a" in condition.message
    with pytest.raises(TooManyRequests) as refused:
        spend_disruption(cluster.view, cluster.get(Pod, "a"), cluster.now.wall)
    assert refused.value.causes[0].message == condition.message
    assert cluster.step(decide, WEB).events == ()


def test_disrupted_pod_entry_expires_after_two_minutes() -> None:
    cluster = Cluster(3, 3)
    cluster.put(budget(min_available=1))
    cluster.change(cluster.get(PodDisruptionBudget, "web"), status={"disrupted_pods": {"web-0": cluster.now.wall}})
    plan = cluster.step(decide, WEB)
    assert cluster.get(PodDisruptionBudget, "web").status.disruptions_allowed == 1
    assert plan.wake_at == cluster.now.wall + timedelta(seconds=120)
    cluster.seconds += 120
    cluster.step(decide, WEB)
    status = cluster.get(PodDisruptionBudget, "web").status
    assert (status.disruptions_allowed, status.disrupted_pods) == (2, {})


@pytest.mark.parametrize(
    ("spec", "ready", "change", "may_go"),
    [
        ({"min_available": 2}, 2, {}, False),
        ({"min_available": 1}, 2, {}, True),
        ({"min_available": 2}, 2, {"phase": "Succeeded"}, True),
        ({"min_available": 2}, 2, {"phase": "Pending"}, True),
    ],
)
def test_eviction_depends_on_the_budget_and_the_pod_phase(
    spec: dict[str, Any], ready: int, change: dict[str, Any], may_go: bool
) -> None:
    cluster = Cluster(3, ready)
    cluster.put(budget(**spec))
    if change:
        cluster.change(cluster.pod(0), status=change)
    assert cluster.evict(0) is may_go


@pytest.mark.parametrize(
    ("policy", "ready", "may_go"),
    [(None, 2, True), (None, 1, False), ("IfHealthyBudget", 1, False), ("AlwaysAllow", 1, True)],
)
def test_unready_pod_eviction_follows_the_unhealthy_pod_policy(policy: str | None, ready: int, may_go: bool) -> None:
    cluster = Cluster(3, ready)
    cluster.put(budget(min_available=2, unhealthy_pod_eviction_policy=policy))
    assert cluster.evict(2) is may_go


def test_every_matching_budget_must_allow_the_eviction() -> None:
    cluster = Cluster(3, 3)
    cluster.put(budget("lax", min_available=0))
    cluster.put(budget("strict", min_available=3))
    assert not cluster.evict(0)


def test_pod_requeues_matching_budgets_and_workload_requeues_all() -> None:
    cluster = Cluster(1, 0)
    cluster.put(budget(min_available=1))
    cluster.put(budget("other", selector=LabelSelector(match_labels={"app": "other"})))
    before = cluster.state.revision
    cluster.set_ready(cluster.pod(0))
    cluster.put(deployment(replicas=5))
    of_pod, of_workload = cluster.state.since(before)
    assert {key.name for key in affected(of_pod, cluster.view)} == {"web"}
    assert {key.name for key in affected(of_workload, cluster.view)} == {"web", "other"}


@settings(max_examples=60, deadline=None)
@given(
    spec=st.sampled_from([{"min_available": 2}, {"min_available": "60%"}, {"max_unavailable": 1}]),
    turns=st.lists(st.tuples(st.sampled_from(["evict", "ready", "unready", "look"]), st.integers(0, 4)), max_size=25),
)
def test_eviction_never_violates_the_budget(spec: dict[str, Any], turns: list[tuple[str, int]]) -> None:
    """The budget must hold whether or not the controller has reconciled between evictions."""
    cluster = Cluster(5, 5)
    cluster.put(budget(**spec))
    for turn, number in turns:
        if turn == "look":
            cluster.step(decide, WEB)
        elif cluster.pod(number).metadata.deletion_timestamp is not None:
            continue
        elif turn == "evict":
            was_ready = cluster.pod(number).is_ready
            if cluster.evict(number) and was_ready:
                left = current_status(cluster.view, cluster.get(PodDisruptionBudget, "web"), cluster.now.wall)
                assert left.current_healthy >= left.desired_healthy
                written = cluster.get(PodDisruptionBudget, "web").status
                assert msgspec.structs.replace(written, conditions=()) == msgspec.structs.replace(left, conditions=())
        else:
            cluster.set_ready(cluster.pod(number), turn == "ready")


def test_ownership_cycle_does_not_loop() -> None:
    cluster = Cluster(1, 1)
    below = cluster.get(ReplicaSet, "web")
    top = cluster.get(Deployment, "web")
    cluster.put(with_metadata(top, owner_references=(owner_reference(below),)))
    cluster.put(budget(max_unavailable=1))
    cluster.step(decide, WEB)
    assert cluster.get(PodDisruptionBudget, "web").status.expected_pods > 0
