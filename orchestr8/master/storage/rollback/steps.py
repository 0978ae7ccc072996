"""The transaction steps of a rollback with data. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.machinery import deletion
from orchestr8.api.meta import DeleteOptions, Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import Deployment, DeploymentStrategy, ReplicaSet
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS, updated_follower
from orchestr8.errors import Conflict
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.storage.access.lock_steps import current_volume, pinned, put_step
from orchestr8.master.storage.restore_points.notes import Workload, images_of
from orchestr8.master.volume_rules.data_rollback import RollbackRecord, unfinished_rollback
from orchestr8.store.command import Delete
from orchestr8.store.view import View


def take_over_step(
    view: View, volumes: Sequence[PersistentVolume], mark: str, record: RollbackRecord
) -> TransactionStep:
    """Return the step that takes the locks from an earlier attempt, which stops at its next step if it still runs."""
    current = [current_volume(view, each) for each in volumes]
    if any(unfinished_rollback(each) != record for each in current):
        raise Conflict(f"another command has finished the rollback of {record.workload}")
    return put_step([pinned(each, mark, record) for each in current])


def pods_of(view: View, workload: Workload) -> list[Pod]:
    """Return the workload's pods that have not finished."""
    owners = [workload.metadata, *(each.metadata for each in _replica_sets(view, workload))]
    return [pod for each in owners for pod in view.owned_by(each) if isinstance(pod, Pod) and not pod.has_finished]


def follows(other: Object, workload: Workload) -> bool:
    """Return whether a rollback of ``workload`` also rolls back ``other``, which is a Deployment or CronJob."""
    if not isinstance(workload, Deployment) or FOLLOWS in workload.metadata.labels:
        return False
    is_paused = isinstance(other, Deployment) and other.spec.paused
    return other.metadata.labels.get(FOLLOWS) == workload.metadata.name and not is_paused


def _followers(view: View, workload: Workload) -> list[Object]:
    stored = (each for kind in FOLLOWER_KINDS for each in view.stored_list(kind, workload.metadata.namespace))
    return [each.obj for each in stored if follows(each.obj, workload)]


def with_workers(view: View, workload: Workload) -> list[Workload]:
    """Return the workloads whose pods a rollback replaces."""
    return [workload, *(each for each in _followers(view, workload) if isinstance(each, Deployment))]


def follow_step(view: View, workload: Workload) -> TransactionStep | None:
    """Return the step that updates one follower. Its controller would wait until the restored data is in use."""
    for follower in _followers(view, workload):
        current = codec.to_builtins(follower)
        if (updated := updated_follower(current, codec.to_builtins(workload))) != current:
            generation = (follower.metadata.generation or 0) + 1
            return put_step([with_metadata(codec.from_builtins(follower.kind, updated), generation=generation)])
    return None


def replacing_all_pods(workload: Workload) -> Workload:
    """Return the workload for a simulation in which no pod of an earlier template is created again."""
    if not isinstance(workload, Deployment):
        return workload
    return change(workload, spec=change(workload.spec, strategy=DeploymentStrategy(type="Recreate")))


def outdated_replica_sets(view: View, workload: Workload) -> list[ReplicaSet]:
    images = images_of(workload.spec.template.spec)
    return [each for each in _replica_sets(view, workload) if images_of(each.spec.template.spec) != images]


def scale_down_step(view: View, workload: Workload) -> TransactionStep | None:
    """Return the step that scales one outdated ReplicaSet to zero. A rolling update would keep its pods running."""
    active = next((each for each in outdated_replica_sets(view, workload) if each.spec.replicas), None)
    if active is None:
        return None
    scaled = msgspec.structs.replace(active, spec=msgspec.structs.replace(active.spec, replicas=0))
    return put_step([with_metadata(scaled, generation=(active.metadata.generation or 0) + 1)])


def delete_pod_step(view: View, pod: Pod, now: dt.datetime) -> TransactionStep | None:
    current = view.get(Pod, pod.metadata.namespace, pod.metadata.name)
    if current is None or current.metadata.uid != pod.metadata.uid or current.metadata.deletion_timestamp is not None:
        return None
    outcome = deletion.delete(current, DeleteOptions(), now)
    write = put(outcome.obj) if isinstance(outcome, deletion.MarkedForDeletion) else Delete(key_of(current))
    return TransactionStep((unchanged(current),), (write,))


def _replica_sets(view: View, workload: Workload) -> list[ReplicaSet]:
    return [each for each in view.owned_by(workload.metadata) if isinstance(each, ReplicaSet)]
