"""Tests of the StatefulSet controller: ordered scaling, unique pod names, rolling updates and claims."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.meta import ManagedFieldsEntry, ObjectMeta, controller_of, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import ContainerState, ContainerStateRunning, ContainerStateWaiting, ContainerStatus
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.stateful import (
    ControllerRevision,
    RollingUpdateStatefulSetStrategy,
    StatefulSet,
    StatefulSetOrdinals,
    StatefulSetPersistentVolumeClaimRetentionPolicy,
    StatefulSetUpdateStrategy,
)
from orchestr8.master.controllers.workloads.statefulset import decide
from tests.support.controllers.cluster import World, template
from tests.support.controllers.statefulset import DB, stateful_set

RUNNING = ContainerState(running=ContainerStateRunning())


def rolling(**values: Any) -> StatefulSetUpdateStrategy:
    return StatefulSetUpdateStrategy(type="RollingUpdate", rolling_update=RollingUpdateStatefulSetStrategy(**values))


class Cluster(World):
    """A world in which the test starts and terminates the pods."""

    def names_now(self) -> list[str]:
        return sorted(pod.metadata.name for pod in self.list(Pod))

    def look(self) -> None:
        self.settle(decide, DB)

    def start(self, *names: str) -> None:
        for name in names:
            self.set_ready(self.change(self.get(Pod, name), spec={"node_name": "n1"}))
        self.look()

    def fail_probes(self, *names: str, state: ContainerState = RUNNING) -> None:
        container = ContainerStatus(name="main", state=state)
        for name in names:
            self.change(self.get(Pod, name), status={"conditions": (), "container_statuses": (container,)})
        self.look()

    def crash(self, *names: str) -> None:
        self.fail_probes(*names, state=ContainerState(waiting=ContainerStateWaiting(reason="CrashLoopBackOff")))

    def end_what_is_leaving(self) -> list[str]:
        """Remove the terminating pods, as the node agents would. Unscheduled pods were already deleted at once."""
        leaving = [pod for pod in self.list(Pod) if pod.metadata.deletion_timestamp is not None]
        for pod in leaving:
            self.remove(pod)
        self.look()
        return sorted(pod.metadata.name for pod in leaving)

    def run_all(self) -> None:
        """Run until every desired pod is ready and nothing changes."""
        for _ in range(100):
            before = self.state.revision
            self.look()
            waiting = [pod.metadata.name for pod in self.list(Pod) if not pod.is_ready]
            self.start(*(name for name in waiting if self.get(Pod, name).metadata.deletion_timestamp is None))
            self.end_what_is_leaving()
            if self.state.revision == before:
                return
        raise AssertionError("the set does not come to rest")

    def images(self) -> dict[str, str]:
        return {pod.metadata.name: pod.spec.containers[0].image or "" for pod in self.list(Pod)}

    @property
    def status(self) -> Any:
        return self.get(StatefulSet, "db").status


@pytest.mark.conformance("StatefulSet, Scaling")
def test_each_pod_starts_after_its_predecessors_are_ready() -> None:
    cluster = Cluster()
    owner = cluster.put(stateful_set())
    cluster.look()
    assert cluster.names_now() == ["db-0"]
    cluster.start("db-0")
    assert cluster.names_now() == ["db-0", "db-1"]
    cluster.start("db-1")
    cluster.start("db-2")
    pod = cluster.get(Pod, "db-2")
    assert (pod.spec.hostname, pod.spec.subdomain) == ("db-2", "db")
    assert pod.metadata.labels["statefulset.kubernetes.io/pod-name"] == "db-2"
    assert pod.metadata.labels["apps.kubernetes.io/pod-index"] == "2"
    assert pod.metadata.labels["controller-revision-hash"] == cluster.status.update_revision
    assert controller_of(pod).uid == owner.metadata.uid
    assert (cluster.status.replicas, cluster.status.ready_replicas, cluster.status.available_replicas) == (3, 3, 3)


@pytest.mark.conformance("StatefulSet, Burst Scaling")
def test_parallel_pods_start_together_from_the_start_ordinal() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(pod_management_policy="Parallel", ordinals=StatefulSetOrdinals(start=5)))
    cluster.look()
    assert cluster.names_now() == ["db-5", "db-6", "db-7"]


@pytest.mark.conformance("StatefulSet, Scaling")
def test_scale_down_deletes_one_pod_at_a_time_from_the_highest_ordinal() -> None:
    cluster = Cluster()
    cluster.put(stateful_set())
    cluster.run_all()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 1})
    cluster.look()
    leaving = [pod.metadata.name for pod in cluster.list(Pod) if pod.metadata.deletion_timestamp is not None]
    assert leaving == ["db-2"]
    assert cluster.end_what_is_leaving() == ["db-2"]
    assert cluster.end_what_is_leaving() == ["db-1"]
    assert cluster.end_what_is_leaving() == []
    assert cluster.names_now() == ["db-0"]


@pytest.mark.conformance("StatefulSet, Scaling")
def test_scaling_waits_for_pods_to_be_ready() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(1))
    cluster.run_all()
    cluster.fail_probes("db-0")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 3})
    cluster.look()
    assert cluster.names_now() == ["db-0"]
    cluster.run_all()
    cluster.fail_probes("db-0", "db-1", "db-2")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 0})
    cluster.look()
    assert (cluster.end_what_is_leaving(), cluster.status.replicas, cluster.status.ready_replicas) == ([], 3, None)
    cluster.start("db-0", "db-1")  # the highest ordinal is deleted even if it is not ready itself
    assert [cluster.end_what_is_leaving() for _ in range(3)] == [["db-2"], ["db-1"], ["db-0"]]


def test_a_scale_down_waits_until_only_the_highest_pod_is_crashing() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(2))
    cluster.run_all()
    cluster.crash("db-0", "db-1")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 0})
    cluster.look()
    assert cluster.end_what_is_leaving() == []
    cluster.start("db-0")
    assert [cluster.end_what_is_leaving() for _ in range(2)] == [["db-1"], ["db-0"]]


@pytest.mark.conformance("StatefulSet, Burst Scaling")
def test_parallel_scale_down_does_not_wait_for_readiness() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(pod_management_policy="Parallel"))
    cluster.run_all()
    cluster.fail_probes("db-0", "db-1", "db-2")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 0})
    cluster.look()
    assert cluster.end_what_is_leaving() == ["db-0", "db-1", "db-2"]


def test_pod_name_is_not_reused_while_the_pod_is_terminating() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(1))
    cluster.run_all()
    first = cluster.get(Pod, "db-0")
    cluster.put(with_metadata(first, deletion_timestamp=cluster.now.wall))
    cluster.look()
    assert cluster.get(Pod, "db-0").metadata.uid == first.metadata.uid
    cluster.end_what_is_leaving()
    assert cluster.get(Pod, "db-0").metadata.uid != first.metadata.uid


@pytest.mark.conformance("StatefulSet, Recreate Failed Pod")
def test_failed_pod_is_recreated_with_the_same_name() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(2))
    cluster.run_all()
    first = cluster.get(Pod, "db-0")
    cluster.change(first, status={"phase": "Failed"})
    cluster.run_all()
    assert cluster.get(Pod, "db-0").metadata.uid != first.metadata.uid
    assert cluster.names_now() == ["db-0", "db-1"]


@pytest.mark.conformance("StatefulSet, Rolling Update")
def test_update_replaces_one_pod_at_a_time_from_the_highest_ordinal() -> None:
    cluster = Cluster()
    cluster.put(stateful_set())
    cluster.run_all()
    before = cluster.status.current_revision
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    cluster.look()
    order = []
    while leaving := cluster.end_what_is_leaving():
        order += leaving
        assert len(leaving) == 1
        assert cluster.status.current_revision == before
        cluster.start(*leaving)
    assert order == ["db-2", "db-1", "db-0"]
    assert set(cluster.images().values()) == {"web:2"}
    assert cluster.status.current_revision == cluster.status.update_revision != before
    assert cluster.status.updated_replicas == cluster.status.current_replicas == 3


@pytest.mark.conformance("StatefulSet, Rolling Update")
def test_an_update_and_its_rollback_wait_for_a_pod_that_is_not_ready() -> None:
    cluster = Cluster()
    cluster.put(stateful_set())
    cluster.run_all()
    first = cluster.status.current_revision
    for image in ("web:2", "web:1"):
        cluster.fail_probes("db-1")
        cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template(image)})
        cluster.look()
        assert cluster.end_what_is_leaving() == []
        assert cluster.status.current_revision != cluster.status.update_revision
        cluster.start("db-1")
        assert cluster.end_what_is_leaving() == ["db-2"]
        cluster.run_all()
        assert set(cluster.images().values()) == {image}
    assert cluster.status.current_revision == first


@pytest.mark.parametrize("phase", ["Pending", "Running"])
def test_an_update_waits_for_a_pending_or_crashing_pod_until_it_is_deleted(phase: str) -> None:
    cluster = Cluster()
    cluster.put(stateful_set())
    cluster.run_all()
    cluster.crash("db-1")
    cluster.change(cluster.get(Pod, "db-1"), status={"phase": phase})
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    cluster.look()
    assert cluster.end_what_is_leaving() == []
    cluster.remove(cluster.get(Pod, "db-1"))
    cluster.look()
    assert cluster.images() == {"db-0": "web:1", "db-1": "web:2", "db-2": "web:1"}


def test_an_update_replaces_crashing_pods_if_their_template_works_nowhere() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(2))
    cluster.run_all()
    cluster.crash("db-0", "db-1")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    cluster.look()
    assert cluster.end_what_is_leaving() == ["db-0"]
    cluster.start("db-0")
    assert cluster.end_what_is_leaving() == ["db-1"]


def test_rollback_does_not_wait_for_an_unready_pod_of_the_abandoned_revision() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(update_strategy=rolling(partition=1)))
    cluster.run_all()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    cluster.run_all()
    cluster.fail_probes("db-1")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:1")})
    cluster.look()
    assert cluster.end_what_is_leaving() == ["db-1"]


def test_revision_stores_the_change_cause() -> None:
    cluster = Cluster()
    cluster.put(with_metadata(stateful_set(), annotations={"kubernetes.io/change-cause": "version 1"}))
    cluster.look()
    (revision,) = cluster.list(ControllerRevision)
    assert revision.metadata.annotations == {"kubernetes.io/change-cause": "version 1"}


@pytest.mark.conformance("StatefulSet, Rolling Update with Partition")
def test_pods_below_the_partition_are_recreated_with_the_old_template() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(update_strategy=rolling(partition=2)))
    cluster.run_all()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    cluster.run_all()
    assert cluster.images() == {"db-0": "web:1", "db-1": "web:1", "db-2": "web:2"}
    cluster.remove(cluster.get(Pod, "db-0"))
    cluster.run_all()
    assert cluster.images() == {"db-0": "web:1", "db-1": "web:1", "db-2": "web:2"}
    cluster.change(cluster.get(StatefulSet, "db"), spec={"update_strategy": rolling(partition=0)})
    cluster.run_all()
    assert set(cluster.images().values()) == {"web:2"}


def test_on_delete_strategy_updates_only_deleted_pods() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(2, update_strategy=StatefulSetUpdateStrategy(type="OnDelete")))
    cluster.run_all()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    cluster.run_all()
    assert cluster.images() == {"db-0": "web:1", "db-1": "web:1"}
    cluster.remove(cluster.get(Pod, "db-1"))
    cluster.run_all()
    assert cluster.images() == {"db-0": "web:1", "db-1": "web:2"}


def test_stuck_pod_is_replaced_when_the_template_is_fixed() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(2, template=template("broken:1")))
    cluster.look()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:1")})
    cluster.run_all()
    assert cluster.images() == {"db-0": "web:1", "db-1": "web:1"}


@pytest.mark.conformance("StatefulSet, Rolling Update")
def test_rollback_reuses_the_revision_and_history_is_limited() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(1, revision_history_limit=1))
    cluster.run_all()
    first = cluster.status.update_revision
    for image in ("web:2", "web:3", "web:1"):
        cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template(image)})
        cluster.run_all()
    revisions = {each.metadata.name: each.revision for each in cluster.list(ControllerRevision)}
    assert len(revisions) == 2  # the current revision and one for rollback
    assert revisions[cluster.status.update_revision] == max(revisions.values()) == 4
    assert first not in revisions or first == cluster.status.update_revision


def claimed(**spec: Any) -> StatefulSet:
    claim = PersistentVolumeClaim(metadata=ObjectMeta(name="data"))
    return stateful_set(2, volume_claim_templates=(claim,), **spec)


def test_every_ordinal_has_a_claim_that_outlives_its_pod() -> None:
    cluster = Cluster()
    cluster.put(claimed())
    cluster.run_all()
    claims = {claim.metadata.name: claim.metadata.uid for claim in cluster.list(PersistentVolumeClaim)}
    assert sorted(claims) == ["data-db-0", "data-db-1"]
    volume, _token = cluster.get(Pod, "db-1").spec.volumes
    assert (volume.name, volume.persistent_volume_claim.claim_name) == ("data", "data-db-1")
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 0})
    cluster.run_all()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 2})
    cluster.run_all()
    assert claims == {claim.metadata.name: claim.metadata.uid for claim in cluster.list(PersistentVolumeClaim)}
    assert not any(claim.metadata.owner_references for claim in cluster.list(PersistentVolumeClaim))


def test_retention_policy_sets_the_owners_of_claims() -> None:
    cluster = Cluster()
    policy = StatefulSetPersistentVolumeClaimRetentionPolicy(when_deleted="Delete", when_scaled="Delete")
    owner = cluster.put(claimed(persistent_volume_claim_retention_policy=policy))
    cluster.run_all()

    def owners(name: str) -> list[str]:
        return [each.uid for each in cluster.get(PersistentVolumeClaim, name).metadata.owner_references]

    assert owners("data-db-0") == owners("data-db-1") == [owner.metadata.uid]
    leaving = cluster.get(Pod, "db-1").metadata.uid
    cluster.change(cluster.get(StatefulSet, "db"), spec={"replicas": 1})
    cluster.look()
    assert owners("data-db-1") == [leaving]
    assert owners("data-db-0") == [owner.metadata.uid]


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.data())
def test_rolling_update_always_respects_max_unavailable(data: st.DataObject) -> None:
    replicas = data.draw(st.integers(1, 6))
    budget = data.draw(st.integers(1, 3))
    policy = data.draw(st.sampled_from(("OrderedReady", "Parallel")))
    cluster = Cluster()
    cluster.put(stateful_set(replicas, pod_management_policy=policy, update_strategy=rolling(max_unavailable=budget)))
    cluster.run_all()
    cluster.change(cluster.get(StatefulSet, "db"), spec={"template": template("web:2")})
    for _ in range(60):
        cluster.look()
        there = [pod for pod in cluster.list(Pod) if pod.is_ready and pod.metadata.deletion_timestamp is None]
        assert replicas - len(there) <= budget
        waiting = [pod for pod in cluster.list(Pod) if not pod.is_ready]
        leaving = [pod for pod in cluster.list(Pod) if pod.metadata.deletion_timestamp is not None]
        if not waiting and not leaving:
            break
        if leaving and (not waiting or data.draw(st.booleans())):
            cluster.remove(data.draw(st.sampled_from(leaving)))
        else:
            cluster.start(data.draw(st.sampled_from([p.metadata.name for p in waiting])))
    assert set(cluster.images().values()) == {"web:2"}


@pytest.mark.parametrize("spec", [{}, {"pod_management_policy": "Parallel"}])
def test_converged_set_causes_no_writes(spec: dict[str, Any]) -> None:
    cluster = Cluster()
    cluster.put(stateful_set(**spec))
    cluster.run_all()
    assert cluster.step(decide, DB).writes == ()


def test_huge_set_is_created_in_limited_batches() -> None:
    cluster = Cluster()
    cluster.put(stateful_set(replicas=2_000_000_000, pod_management_policy="Parallel"))
    cluster.step(decide, DB)
    cluster.step(decide, DB)
    assert len(cluster.names_now()) == 200
    for _ in range(10):
        cluster.step(decide, DB)
    assert len(cluster.names_now()) == 1_000, "no more than these wait for a node"


def test_template_with_managed_fields_is_accepted() -> None:
    managed = ManagedFieldsEntry(manager="kubectl", fields_v1=msgspec.Raw(b'{"f:spec":{}}'))
    copied = msgspec.structs.replace(template(), metadata=ObjectMeta(labels={"app": "web"}, managed_fields=(managed,)))
    cluster = Cluster()
    cluster.put(stateful_set(template=copied))
    cluster.look()
    assert cluster.names_now() == ["db-0"]


def test_last_claim_template_wins_on_duplicate_names() -> None:
    twice = tuple(PersistentVolumeClaim(metadata=ObjectMeta(name="data", labels={"is": each})) for each in "ab")
    cluster = Cluster()
    cluster.put(stateful_set(1, volume_claim_templates=twice))
    cluster.run_all()
    assert [each.metadata.labels["is"] for each in cluster.list(PersistentVolumeClaim)] == ["b"]
    assert cluster.get(Pod, "db-0")


def test_pod_with_an_invalid_finalizer_is_not_created() -> None:
    cluster = Cluster()
    owner = cluster.put(stateful_set(1))
    cluster.change(owner, spec={"template": with_metadata(owner.spec.template, finalizers=("/a",))})
    cluster.run_all()
    assert not cluster.list(Pod)
