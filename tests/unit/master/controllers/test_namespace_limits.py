"""Tests that LimitRanges and ResourceQuotas apply to objects that controllers create."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cluster.limit_range import LimitRange, LimitRangeItem, LimitRangeSpec
from orchestr8.api.cluster.resource_quota import ResourceQuota, ResourceQuotaSpec
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.jobs import CronJob, CronJobSpec, Job, JobSpec, JobTemplateSpec
from orchestr8.api.workloads.replication_controller import ReplicationController, ReplicationControllerSpec
from orchestr8.errors import Conflict
from orchestr8.master.controllers.cluster import resource_quotas
from orchestr8.master.controllers.transactions import transactions, within_namespace_limits
from orchestr8.master.controllers.workloads import cronjob, statefulset
from orchestr8.master.controllers.workloads.replicaset import decide
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, key, replica_set, template
from tests.support.controllers.statefulset import DB, stateful_set

WEB = Key("ReplicaSet", "default", "web")


def limit_range(**bounds: dict[str, str]) -> LimitRange:
    spec = LimitRangeSpec(limits=(LimitRangeItem(type="Container", **bounds),))
    return LimitRange(metadata=ObjectMeta(name="bounds", namespace="default"), spec=spec)


def test_controller_pods_get_limit_range_defaults() -> None:
    world = World()
    world.put(limit_range(default={"cpu": "500m"}))
    world.put(replica_set(replicas=1))
    world.settle(decide, WEB, world.names)
    (pod,) = world.list(Pod)
    assert pod.spec.containers[0].resources.limits == {"cpu": "500m"}
    assert pod.status.qos_class == "Burstable"


def test_template_outside_the_limit_range_is_reported_and_retried() -> None:
    world = World()
    world.put(limit_range(min={"cpu": "1"}, default={"cpu": "1"}, default_request={"cpu": "500m"}))
    world.put(replica_set(replicas=1))
    plan = world.step(decide, WEB, world.names)
    assert world.list(Pod) == [] and plan.wake_at is not None
    (note,) = plan.events
    assert (note.reason, note.message) == (
        "FailedCreate",
        "Error creating: minimum cpu usage per Container is 1, but request is 500m",
    )


def quota(**hard: str) -> ResourceQuota:
    named = {name.replace("__", "/").replace("_", "."): most for name, most in hard.items()}
    return ResourceQuota(metadata=ObjectMeta(name="few", namespace="default"), spec=ResourceQuotaSpec(hard=named))


def failure_messages(plan: Any) -> list[str]:
    return [note.message for note in plan.events if note.reason == "FailedCreate"]


def test_replica_set_creates_pods_up_to_the_quota_and_retries_the_rest() -> None:
    world = World()
    world.put(quota(pods="2"))
    world.put(replica_set(replicas=5))
    refused = "Error creating: exceeded quota: few, requested: pods=1, used: pods=2, limited: pods=2"
    assert failure_messages(world.step(decide, WEB, world.names)) == [refused]
    assert len(world.list(Pod)) == 2
    assert world.get(ResourceQuota, "few").status.used == {"pods": "2"}
    plan = world.step(decide, WEB, world.names)
    assert failure_messages(plan) == [refused] and plan.wake_at is not None
    assert world.get(type(replica_set()), "web").status.replicas == 2
    world.remove(world.list(Pod)[0])
    world.settle(decide, WEB, world.names)
    assert len(world.list(Pod)) == 2


@pytest.mark.conformance("Replication Controller, check for issues like exceeding allocated quota")
def test_replica_failure_condition_is_set_while_the_quota_rejects_pods() -> None:
    world = World()
    world.put(quota(pods="2"))
    spec = ReplicationControllerSpec(replicas=3, template=template())
    old = world.put(ReplicationController(metadata=ObjectMeta(name="old", namespace="default"), spec=spec))
    world.settle(decide, key(old), world.names)
    (condition,) = world.get(ReplicationController, "old").status.conditions
    assert (condition.type, condition.status, condition.reason) == ("ReplicaFailure", "True", "FailedCreate")
    assert "exceeded quota: few" in condition.message
    world.change(old, spec={"replicas": 2})
    world.settle(decide, key(old), world.names)
    assert world.get(ReplicationController, "old").status.conditions == ()


def test_multi_transaction_plan_cannot_exceed_the_quota(monkeypatch: Any) -> None:
    """Transactions after the first must conflict, because another writer may have used the quota by then."""
    monkeypatch.setattr("orchestr8.limits.TXN_WRITES", 3)
    world = World()
    world.put(quota(pods="9"))
    world.put(replica_set(replicas=4))
    plan = within_namespace_limits(world.view, WEB, decide(world.view, WEB, world.now, world.names), world.now.wall)
    first, second, *_ = transactions(world.view, WEB, plan, world.now.wall, world.names)
    world.apply(first)
    with pytest.raises(Conflict):
        world.apply(second)


def test_pod_is_not_created_when_the_quota_rejects_its_claim() -> None:
    world = World()
    world.put(quota(persistentvolumeclaims="0"))
    claim = PersistentVolumeClaim(metadata=ObjectMeta(name="data"))
    world.put(stateful_set(replicas=1, volume_claim_templates=(claim,)))
    plan = world.step(statefulset.decide, DB)
    assert "requested: persistentvolumeclaims=1" in failure_messages(plan)[0]
    assert world.list(Pod) == world.list(PersistentVolumeClaim) == []


def test_cron_job_run_rejected_by_the_quota_is_retried() -> None:
    world = World()
    world.put(quota(count__jobs_batch="0"))
    spec = CronJobSpec(schedule="* * * * *", job_template=JobTemplateSpec(spec=JobSpec(template=template())))
    world.put(CronJob(metadata=ObjectMeta(name="tick", namespace="default"), spec=spec))
    world.seconds += 60
    tick = Key("CronJob", "default", "tick")
    plan = world.step(cronjob.decide, tick)
    assert len(failure_messages(plan)) == 1 and world.get(CronJob, "tick").status.last_schedule_time is None
    world.put(with_metadata(quota(count__jobs_batch="1"), uid="few"))
    world.step(cronjob.decide, tick)
    assert len(world.list(Job)) == 1


def test_quota_usage_follows_pod_creation_and_deletion() -> None:
    world = World()
    few = Key("ResourceQuota", "default", "few")
    before = world.put(quota(pods="5"))
    made = world.put(Pod(metadata=ObjectMeta(name="p", namespace="default"), spec=template().spec))
    since = int(before.metadata.resource_version)
    assert [key for change in world.state.since(since) for key in resource_quotas.affected(change, world.view)] == [few]
    world.settle(resource_quotas.decide, few)
    assert world.get(ResourceQuota, "few").status.used == {"pods": "1"}
    since = world.state.revision
    made = world.set_ready(made)
    (change,) = world.state.since(since)
    assert list(resource_quotas.affected(change, world.view)) == []
    world.remove(made)
    world.settle(resource_quotas.decide, few)
    assert world.get(ResourceQuota, "few").status.used == {"pods": "0"}
