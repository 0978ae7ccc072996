"""Tests of garbage collection, namespace deletion, expiry of events and pods, and the initial objects."""

from __future__ import annotations

from datetime import timedelta

import pytest

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.events import Event
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.machinery import deletion
from orchestr8.api.meta import DeleteOptions, ObjectMeta, OwnerReference, owner_reference, with_metadata
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import ReplicationController, ReplicationControllerSpec
from orchestr8.master.controllers.cleanup import expiry, garbage_collector, namespaces
from orchestr8.master.controllers.cluster import cluster_defaults
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, deployment, pod, replica_set, template


def family():
    """Create a Deployment with one ReplicaSet and one pod."""
    world = World()
    top = world.put(deployment())
    middle = world.put(with_metadata(replica_set(), owner_references=(owner_reference(top),)))
    world.put(pod("a", owner_references=(owner_reference(middle),)))
    return world, top


def delete(world, obj, policy=None):
    """Delete the object as the API server does."""
    outcome = deletion.delete(obj, DeleteOptions(propagation_policy=policy), world.now.wall)
    if isinstance(outcome, deletion.RemoveNow):
        world.remove(obj)
    else:
        world.put(outcome.obj)


def collect(world):
    """Run the garbage collector on the whole change history, as the loop does, until nothing changes."""
    since = 0
    for _ in range(30):
        changes = world.state.since(since)
        since = world.state.revision
        for change in changes:
            for each in list(garbage_collector.affected(change, world.view)):
                world.step(garbage_collector.decide, each)
        if world.state.revision == since:
            return
    raise AssertionError("no end")


def left(world):
    return [each.kind for cls in (Deployment, ReplicaSet, Pod) for each in world.list(cls)]


@pytest.mark.conformance("Garbage Collector, delete deployment, propagation policy background")
def test_background_deletion_deletes_all_dependents():
    world, top = family()
    delete(world, top, "Background")
    assert left(world) == ["ReplicaSet", "Pod"]
    collect(world)
    assert left(world) == []


def test_foreground_deletion_deletes_the_owner_last():
    world, top = family()
    bound = world.change(world.get(Pod, "a"), spec={"node_name": "n1"})
    delete(world, top, "Foreground")
    collect(world)
    assert left(world) == ["Deployment", "ReplicaSet", "Pod"]
    ending = world.get(Pod, bound.metadata.name)
    assert ending.metadata.deletion_timestamp is not None
    world.remove(ending)
    collect(world)
    assert left(world) == []


def test_foreground_deletion_does_not_wait_for_dependents_that_do_not_block():
    world, top = family()
    middle = world.get(ReplicaSet, "web")
    relaxed = tuple(
        OwnerReference(api_version=o.api_version, kind=o.kind, name=o.name, uid=o.uid, controller=True)
        for o in middle.metadata.owner_references
    )
    world.put(with_metadata(middle, owner_references=relaxed, finalizers=("example.org/hold",)))
    delete(world, top, "Foreground")
    collect(world)
    assert left(world)[0] == "ReplicaSet"


@pytest.mark.conformance("Garbage Collector, delete deployment, propagation policy orphan")
def test_orphan_deletion_keeps_the_dependents():
    world, top = family()
    delete(world, top, "Orphan")
    collect(world)
    assert left(world) == ["ReplicaSet", "Pod"]
    assert world.get(ReplicaSet, "web").metadata.owner_references == ()


def test_object_is_deleted_only_with_its_last_owner():
    world = World()
    first, second = world.put(replica_set("first")), world.put(replica_set("second"))
    owners = tuple(owner_reference(each, controller=False) for each in (first, second))
    world.put(pod("a", owner_references=owners))
    world.remove(first)
    collect(world)
    assert [owner.name for owner in world.get(Pod, "a").metadata.owner_references] == ["second"]
    world.remove(second)
    collect(world)
    assert world.get(Pod, "a") is None


def controlled():
    """Create a ReplicationController with two pods that are bound to a node."""
    world = World()
    spec = ReplicationControllerSpec(replicas=2, template=template())
    old = world.put(ReplicationController(metadata=ObjectMeta(name="old", namespace="default"), spec=spec))
    for name in ("a", "b"):
        world.put(pod(name, on="n1", owner_references=(owner_reference(old),)))
    return world, old


def leaving(world):
    return [each.metadata.name for each in world.list(Pod) if each.metadata.deletion_timestamp is not None]


@pytest.mark.conformance("Garbage Collector, delete replication controller, propagation policy background")
def test_background_deletion_of_a_replication_controller_deletes_its_pods():
    world, old = controlled()
    delete(world, old, "Background")
    collect(world)
    assert world.list(ReplicationController) == [] and leaving(world) == ["a", "b"]


@pytest.mark.conformance("Garbage Collector, delete replication controller, after owned pods")
def test_a_replication_controller_stays_until_its_pods_are_gone():
    world, old = controlled()
    delete(world, old, "Foreground")
    collect(world)
    assert leaving(world) == ["a", "b"]
    for each in world.list(Pod):
        assert len(world.list(ReplicationController)) == 1
        world.remove(each)
        collect(world)
    assert world.list(ReplicationController) == []


@pytest.mark.conformance("Garbage Collector, delete replication controller, propagation policy orphan")
def test_orphan_deletion_of_a_replication_controller_keeps_its_pods():
    world, old = controlled()
    delete(world, old, "Orphan")
    collect(world)
    assert world.list(ReplicationController) == [] and leaving(world) == []
    assert [each.metadata.owner_references for each in world.list(Pod)] == [(), ()]


@pytest.mark.conformance("Garbage Collector, dependency cycle")
@pytest.mark.parametrize("policy", ["Background", "Foreground"])
def test_ownership_cycle_is_deleted_completely(policy):
    world = World()
    pods = {name: world.put(pod(name)) for name in ("a", "b", "c")}
    for name, owner in (("a", "c"), ("b", "a"), ("c", "b")):
        world.put(with_metadata(pods[name], owner_references=(owner_reference(pods[owner]),)))
    delete(world, world.get(Pod, "a"), policy)
    collect(world)
    assert world.list(Pod) == []


@pytest.mark.conformance("Garbage Collector, multiple owners")
def test_foreground_deletion_keeps_a_dependent_that_has_another_owner():
    world, old = controlled()
    other = world.put(replica_set("other"))
    shared = world.get(Pod, "a")
    owners = (*shared.metadata.owner_references, owner_reference(other, controller=False))
    world.put(with_metadata(shared, owner_references=owners))
    delete(world, old, "Foreground")
    collect(world)
    assert leaving(world) == ["b"]
    world.remove(world.get(Pod, "b"))
    collect(world)
    assert world.list(ReplicationController) == [] and leaving(world) == []
    assert [each.name for each in world.get(Pod, "a").metadata.owner_references] == ["other"]


@pytest.mark.parametrize(
    ("reference", "stays"),
    [
        ({"api_version": "example.org/v1", "kind": "Unknown", "name": "x", "uid": "u"}, True),
        ({"api_version": "apps/v1", "kind": "ReplicaSet", "name": "never-was", "uid": "u"}, False),
        ({"api_version": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "another-uid"}, False),
    ],
)
def test_owner_is_identified_by_kind_name_and_uid(reference, stays):
    world = World()
    world.put(replica_set())
    world.put(pod("a", owner_references=(OwnerReference(**reference),)))
    collect(world)
    assert (world.get(Pod, "a") is not None) == stays


# -- namespaces ---------------------------------------------------------------------------------------------


@pytest.mark.conformance(
    "Ordered Namespace Deletion", "namespace-deletion-removes-pods", "namespace-deletion-removes-services"
)
def test_namespace_deletion_removes_pods_first_and_the_namespace_last():
    world = World()
    world.put(pod("a", on="n1"))
    world.put(ConfigMap(metadata=ObjectMeta(name="c", namespace="default")))
    world.put(Service(metadata=ObjectMeta(name="s", namespace="default")))
    subject = Key("Namespace", "", "default")
    delete(world, world.get(Namespace, "default", ""))
    world.settle(namespaces.decide, subject)
    assert len(world.list(ConfigMap)) == len(world.list(Service)) == 1
    terminating = world.get(Namespace, "default", "")
    assert terminating.status.phase == "Terminating"
    conditions = {each.type: (each.status, each.message) for each in terminating.status.conditions}
    remaining = ", ".join(f"{each}. has 1 resource instances" for each in ("configmaps", "pods", "services"))
    assert conditions == {
        "NamespaceDeletionDiscoveryFailure": ("False", "All resources successfully discovered"),
        "NamespaceDeletionGroupVersionParsingFailure": ("False", "All legacy kube types successfully parsed"),
        "NamespaceDeletionContentFailure": (
            "False",
            "All content successfully deleted, may be waiting on finalization",
        ),
        "NamespaceContentRemaining": ("True", f"Some resources are remaining: {remaining}"),
        "NamespaceFinalizersRemaining": ("False", "All content-preserving finalizers finished"),
    }
    ending = world.get(Pod, "a")
    assert ending.metadata.deletion_timestamp is not None
    world.remove(ending)
    (change,) = world.state.since(world.state.revision - 1)
    assert list(namespaces.affected(change, world.view)) == [subject]
    world.settle(namespaces.decide, subject)
    assert world.list(ConfigMap) == world.list(Service) == []
    assert world.get(Namespace, "default", "") is None


def test_active_namespace_is_left_alone():
    world = World()
    world.put(pod("a"))
    assert namespaces.decide(world.view, Key("Namespace", "", "default"), world.now).writes == ()


def test_objects_in_a_deleted_namespace_are_deleted():
    world = World()
    world.put(ConfigMap(metadata=ObjectMeta(name="late", namespace="gone")))
    (change,) = world.state.since(world.state.revision - 1)
    for each in namespaces.affected(change, world.view):
        world.settle(namespaces.decide, each)
    assert world.list(ConfigMap) == []


# -- expiry and initial objects -------------------------------------------------------------------------------


def event(world, name):
    meta = ObjectMeta(name=name, namespace="default")
    return world.put(Event(metadata=meta, last_timestamp=world.now.wall))


def test_events_expire_an_hour_after_they_were_last_seen():
    world = World()
    event(world, "old")
    world.seconds += limits.EVENT_KEEP_SECONDS
    event(world, "young")
    world.seconds += 1
    plan = world.step(expiry.Events.decide, Key("Event", "", ""))
    assert [each.metadata.name for each in world.list(Event)] == ["young"]
    assert plan.wake_at == world.now.wall + timedelta(seconds=60)


def test_oldest_events_are_deleted_above_the_limit(monkeypatch):
    monkeypatch.setattr(limits, "EVENTS_KEPT", 2)
    world = World()
    for name in ("c", "b", "a"):
        event(world, name)
        world.seconds += 1
    world.step(expiry.Events.decide, Key("Event", "", ""))
    assert [each.metadata.name for each in world.list(Event)] == ["a", "b"]


def test_only_the_newest_finished_pods_are_kept(monkeypatch):
    monkeypatch.setattr(expiry, "FINISHED_PODS_KEPT", 2)
    world = World()
    for name, phase in (("d", "Failed"), ("c", "Succeeded"), ("b", "Running"), ("a", "Failed")):
        world.change(world.put(pod(name)), status={"phase": phase})
        world.seconds += 1
    (change,) = world.state.since(world.state.revision - 1)
    for each in expiry.FinishedPods.affected(change, world.view):
        world.settle(expiry.FinishedPods.decide, each)
    assert [each.metadata.name for each in world.list(Pod)] == ["a", "b", "c"]


def test_a_new_cluster_gets_its_namespaces_and_their_service_accounts():
    world = World()
    world.put(Namespace(metadata=ObjectMeta(name="shop")))
    world.settle(cluster_defaults.InitialObjects.decide, Key("Namespace", "", ""))
    names = ["default", "kube-node-lease", "kube-public", "kube-system", "shop"]
    assert [each.metadata.name for each in world.list(Namespace)] == names
    assert [(each.metadata.namespace, each.metadata.name) for each in world.list(ServiceAccount)] == [
        (name, "default") for name in names
    ]
    assert world.get(Namespace, "kube-system", "").spec.finalizers == ("kubernetes",)
