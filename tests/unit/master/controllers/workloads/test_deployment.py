from __future__ import annotations

from datetime import timedelta

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import controller_of, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DEPLOYMENT_REVISION
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.errors import Conflict
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.controllers.workloads import deployment, replicaset, revisions, rollout
from orchestr8.store.command import Key
from tests.support.controllers import cluster as build
from tests.support.controllers.cluster import World, key, template

WEB = Key("Deployment", "default", "web")


def look(world):
    world.step(deployment.decide, WEB)


def work(world, *, ready=True):
    """Run the controllers and mark pods ready until nothing changes."""
    for _ in range(200):
        before = world.state.revision
        look(world)
        for each in world.list(ReplicaSet):
            world.step(replicaset.decide, key(each), world.names)
        for pod in world.list(Pod):
            if ready and not pod.is_ready:
                world.set_ready(pod)
        if world.state.revision == before:
            return
    raise AssertionError("the rollout does not end")


def sets(world):
    """Map each ReplicaSet's image to its replica count, oldest revision first."""
    return {
        each.spec.template.spec.containers[0].image: each.spec.replicas
        for each in sorted(world.list(ReplicaSet), key=revisions.revision_number)
    }


def rolled_out(replicas=3, **spec):
    world = World()
    world.put(build.deployment(replicas, **spec))
    work(world)
    return world


def set_image(world, image):
    world.change(world.get(Deployment, "web"), spec={"template": template(image)})


def test_a_new_deployment_gets_one_replica_set_named_after_its_template():
    world = rolled_out(3)
    (only,) = world.list(ReplicaSet)
    web = world.get(Deployment, "web")
    suffix = only.metadata.labels["pod-template-hash"]
    assert only.metadata.name == f"web-{suffix}"
    assert only.spec.selector.match_labels == {"app": "web", "pod-template-hash": suffix}
    assert controller_of(only).uid == web.metadata.uid
    assert web.metadata.annotations[DEPLOYMENT_REVISION] == "1"
    assert only.metadata.annotations[DEPLOYMENT_REVISION] == "1"
    assert all(pod.metadata.labels["pod-template-hash"] == suffix for pod in world.list(Pod))


def test_status_has_the_fields_that_rollout_status_needs():
    world = rolled_out(3)
    web = world.get(Deployment, "web")
    status = web.status
    assert status.observed_generation == web.metadata.generation
    assert (status.replicas, status.updated_replicas, status.ready_replicas, status.available_replicas) == (3, 3, 3, 3)
    assert status.unavailable_replicas is None
    assert find_condition(web, "Available").status == "True"
    assert find_condition(web, "Progressing").reason == "NewReplicaSetAvailable"


def test_a_finished_rollout_is_left_alone():
    world = rolled_out(3)
    before = world.state.revision
    world.seconds += 100_000
    look(world)
    assert world.state.revision == before


@pytest.mark.conformance("Deployment RollingUpdate")
def test_a_new_image_replaces_all_pods_under_a_new_revision():
    world = rolled_out(3)
    set_image(world, "web:2")
    work(world)
    assert sets(world) == {"web:1": 0, "web:2": 3}
    assert world.get(Deployment, "web").metadata.annotations[DEPLOYMENT_REVISION] == "2"
    assert {pod.spec.containers[0].image for pod in world.list(Pod)} == {"web:2"}


def test_rollback_reuses_the_old_replica_set():
    world = rolled_out(2)
    set_image(world, "web:2")
    work(world)
    set_image(world, "web:1")
    work(world)
    assert sets(world) == {"web:1": 2, "web:2": 0}
    current = max(world.list(ReplicaSet), key=revisions.revision_number)
    assert current.metadata.annotations[DEPLOYMENT_REVISION] == "3"
    assert current.metadata.annotations[revisions.REVISION_HISTORY] == "1"


def test_change_cause_is_stored_with_its_revision():
    world = rolled_out(1)
    web = world.get(Deployment, "web")
    changed = with_metadata(web, annotations={**web.metadata.annotations, "kubernetes.io/change-cause": "new image"})
    world.put(changed)
    set_image(world, "web:2")
    work(world)
    causes = [
        each.metadata.annotations.get("kubernetes.io/change-cause")
        for each in sorted(world.list(ReplicaSet), key=revisions.revision_number)
    ]
    assert causes == [None, "new image"]


@pytest.mark.conformance("Deployment RevisionHistoryLimit")
def test_history_limit_prunes_old_replica_sets():
    world = rolled_out(1, revision_history_limit=2)
    for version in range(2, 7):
        set_image(world, f"web:{version}")
        work(world)
    assert list(sets(world)) == ["web:4", "web:5", "web:6"]


def test_a_paused_deployment_is_resized_but_not_rolled_out():
    world = rolled_out(2)
    web = world.get(Deployment, "web")
    world.change(web, spec={"paused": True, "template": template("web:2"), "replicas": 4})
    work(world)
    assert sets(world) == {"web:1": 4}
    assert find_condition(world.get(Deployment, "web"), "Progressing").reason == "DeploymentPaused"
    world.change(web, spec={"paused": None})
    work(world)
    assert sets(world) == {"web:1": 0, "web:2": 4}


@pytest.mark.conformance("Deployment Recreate")
def test_recreate_starts_no_new_pod_before_the_last_old_one_is_gone():
    world = rolled_out(2, recreate=True)
    for pod in world.list(Pod):
        world.change(pod, spec={"node_name": "n1"})
    set_image(world, "web:2")
    for _ in range(5):
        look(world)
        for each in world.list(ReplicaSet):
            world.step(replicaset.decide, key(each), world.names)
    ending = world.list(Pod)
    assert len(ending) == 2 and all(pod.metadata.deletion_timestamp for pod in ending)
    assert sets(world) == {"web:1": 0}
    for pod in ending:
        world.remove(pod)
    woken = [each for change in world.state.since(world.state.revision - 1) for each in affected(world, change)]
    assert woken == [WEB]
    work(world)
    assert sets(world) == {"web:1": 0, "web:2": 2}


def affected(world, change):
    return list(deployment.affected(change, world.view))


def test_a_rollout_without_progress_is_reported_at_its_deadline_and_recovers():
    world = rolled_out(2, progress_deadline_seconds=60)
    set_image(world, "web:2")
    work(world, ready=False)
    plan = world.step(deployment.decide, WEB)
    assert plan.wake_at is not None and plan.wake_at <= world.now.wall + timedelta(seconds=60)
    world.seconds += 61
    look(world)
    progressing = find_condition(world.get(Deployment, "web"), "Progressing")
    assert (progressing.status, progressing.reason) == ("False", "ProgressDeadlineExceeded")
    work(world)
    assert find_condition(world.get(Deployment, "web"), "Progressing").reason == "NewReplicaSetAvailable"


def test_a_broken_new_version_leaves_the_old_pods_in_service():
    world = rolled_out(4, surge=1, unavailable=0)
    set_image(world, "web:2")
    work(world, ready=False)
    assert sets(world) == {"web:1": 4, "web:2": 1}
    assert find_condition(world.get(Deployment, "web"), "Available").status == "True"


@pytest.mark.conformance("Deployment Proportional Scaling")
def test_resizing_in_the_middle_of_a_rollout_keeps_the_proportions():
    world = rolled_out(10, surge=2, unavailable=2)
    set_image(world, "web:2")
    work(world, ready=False)
    before = sets(world)
    world.change(world.get(Deployment, "web"), spec={"replicas": 20})
    look(world)
    after = sets(world)
    assert sum(after.values()) == 22
    assert all(after[image] > before[image] for image in before)


def test_name_collision_leads_to_another_replica_set_name():
    world = World()
    web = world.put(build.deployment(1))
    name = revisions.new_replica_set(web, 1, 1, 1).metadata.name
    stranger = msgspec.structs.replace(
        build.replica_set(name), spec=msgspec.structs.replace(build.replica_set().spec, template=template("other:1"))
    )
    world.put(stranger)
    look(world)
    assert world.get(Deployment, "web").status.collision_count == 1
    work(world)
    assert {controller_of(each) is not None for each in world.list(ReplicaSet)} == {True, False}


def test_template_with_a_copied_hash_label_gets_one_replica_set():
    world = World()
    world.put(build.deployment(1, template=template(app="web", **{"pod-template-hash": "copied"})))
    work(world)
    assert len(world.list(ReplicaSet)) == 1
    assert world.get(Deployment, "web").status.collision_count is None


def test_orphan_replica_set_is_adopted_and_a_mismatch_is_released():
    world = rolled_out(1)
    (only,) = world.list(ReplicaSet)
    world.put(with_metadata(only, owner_references=()))
    work(world)
    (adopted,) = world.list(ReplicaSet)
    assert controller_of(adopted).name == "web"
    world.put(with_metadata(adopted, labels={"app": "debug"}))
    work(world)
    assert controller_of(world.get(ReplicaSet, adopted.metadata.name)) is None
    assert len(world.list(ReplicaSet)) == 2


def test_revision_continues_from_an_adopted_replica_set_with_64_bits():
    world = World()
    revision = "deployment.kubernetes.io/revision"
    before = build.replica_set("before", 1)
    world.put(with_metadata(before, labels={"app": "web"}, annotations={revision: "3546343826724305832"}))
    world.put(build.deployment(1, template=template("web:2")))
    work(world)
    assert world.get(Deployment, "web").metadata.annotations[revision] == "3546343826724305833"


def test_adopted_ready_pod_stays_until_its_replacement_is_available():
    world = World()
    adopted = world.put(with_metadata(build.replica_set("before", 1), labels={"app": "web"}))
    world.step(replicaset.decide, key(adopted), world.names)
    (serving,) = world.list(Pod)
    world.set_ready(serving)
    world.seconds += 5
    web = build.deployment(1, surge=1, unavailable=0, min_ready_seconds=30, template=template("missing:1"))
    world.put(web)
    work(world, ready=False)
    world.seconds += 1
    set_image(world, "web:2")
    for _ in range(3):
        work(world, ready=False)
    assert sets(world) == {"web:1": 1, "missing:1": 0, "web:2": 1}
    assert world.get(Pod, serving.metadata.name).metadata.deletion_timestamp is None
    (new,) = (pod for pod in world.list(Pod) if pod.metadata.name != serving.metadata.name)
    world.set_ready(new)
    work(world)
    assert sets(world)["web:1"] == 1
    world.seconds += 30
    work(world)
    assert sets(world) == {"web:1": 0, "missing:1": 0, "web:2": 1}


def test_adopted_pods_count_towards_the_surge():
    world = World()
    world.put(with_metadata(build.replica_set("before", 3), labels={"app": "web"}))
    world.put(build.deployment(3, surge=1, unavailable=0, template=template("web:2")))
    work(world, ready=False)
    assert sets(world) == {"web:1": 3, "web:2": 1}


def test_terminating_deployment_does_not_roll_out():
    world = rolled_out(2)
    marked = with_metadata(
        world.get(Deployment, "web"), deletion_timestamp=world.now.wall, finalizers=("foregroundDeletion",)
    )
    world.put(marked)
    set_image(world, "web:2")
    look(world)
    assert sets(world) == {"web:1": 2}


def test_plan_for_a_stale_spec_conflicts():
    world = rolled_out(2)
    set_image(world, "web:2")
    plan = deployment.decide(world.view, WEB, world.now)
    (txn,) = transactions(world.view, WEB, plan, world.now.wall, world.names)
    set_image(world, "web:3")
    with pytest.raises(Conflict):
        world.apply(txn)


@pytest.mark.slow
@pytest.mark.conformance("Deployment Rollover")
@settings(max_examples=60, deadline=None)
@given(st.data())
def test_rolling_update_always_respects_max_unavailable_and_max_surge(data):
    """Controllers reconcile in any order and any number of times. Pods change between these rounds."""
    replicas = data.draw(st.integers(1, 6))
    surge, unavailable = data.draw(st.integers(0, 3)), data.draw(st.integers(0, 3))
    world = rolled_out(replicas, surge=surge, unavailable=unavailable)
    bound = rollout.rollout_bounds(replicas, surge, unavailable)
    least = bound.replicas - bound.max_unavailable
    set_image(world, "web:2")
    for _ in range(data.draw(st.integers(5, 30))):
        action = data.draw(st.sampled_from(["controllers", "controllers", "ready", "unready", "image", "lost"]))
        pods = world.list(Pod)
        if action == "controllers":
            before = available(world)
            for who in data.draw(st.lists(st.integers(0, 4), min_size=1, max_size=6)):
                look_of(world, who)
                assert sum(each.spec.replicas for each in world.list(ReplicaSet)) <= bound.replicas + bound.max_surge
            for who in range(1, len(world.list(ReplicaSet)) + 1):
                look_of(world, who)
            assert available(world) >= min(before, least)
        elif action == "image":
            set_image(world, data.draw(st.sampled_from(["web:1", "web:2", "web:3"])))
        elif pods:
            pod = pods[data.draw(st.integers(0, len(pods) - 1))]
            if action == "lost":
                world.remove(pod)
            else:
                world.set_ready(pod, ready=action == "ready")
    work(world)
    wanted = world.get(Deployment, "web").spec.template.spec.containers[0].image
    assert {image: size for image, size in sets(world).items() if size} == {wanted: replicas}


def available(world):
    return sum(pod.is_ready for pod in world.list(Pod) if replicaset.is_active(pod))


def look_of(world, who):
    """Reconcile the Deployment if ``who`` is 0, and otherwise the ReplicaSet with that number, if it exists."""
    if who == 0:
        look(world)
        return
    for each in world.list(ReplicaSet)[who - 1 : who]:
        world.step(replicaset.decide, key(each), world.names)


def test_non_numeric_annotations_are_ignored():
    world = World()
    world.put(build.deployment(replicas=2))
    look(world)
    (replica_set,) = world.list(ReplicaSet)
    strange = dict.fromkeys((DEPLOYMENT_REVISION, revisions.DESIRED_REPLICAS, revisions.MAX_REPLICAS), "²")
    world.put(with_metadata(replica_set, annotations=strange))
    look(world)
    assert sets(world) == {"web:1": 2}


def test_objects_of_another_namespace_that_name_the_owner_do_not_count():
    """A finalizer lets their author keep them from the garbage collector."""
    world = rolled_out()
    (own,), pods = world.list(ReplicaSet), world.list(Pod)
    for each in (own, *pods):
        name = f"forged-{each.metadata.name}"
        world.put(with_metadata(each, namespace="other", name=name, uid=name, finalizers=("example.com/keep",)))
    now = world.state.revision
    look(world)
    world.step(replicaset.decide, key(own), world.names)
    assert world.state.revision == now
