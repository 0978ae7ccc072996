"""The checks and transaction steps that lock volumes and stop their pods. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Sequence

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import deletion
from orchestr8.api.meta import DeleteOptions, Object, controller_of, with_metadata
from orchestr8.api.operation import Operation, is_owned_by_operation
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import is_mount_pod, uses_claim
from orchestr8.api.storage.volume import BUSY, PersistentVolume
from orchestr8.errors import Conflict
from orchestr8.master.state.batches import TransactionStep, key_of, put, unchanged
from orchestr8.master.volume_rules.data_rollback import NEVER_EXPIRES, ROLLBACK
from orchestr8.store.command import Delete, Put
from orchestr8.store.view import View

HOLD_SECONDS = 30
_PODS_PER_STEP = 50


def holder_of(volume: PersistentVolume) -> str:
    """Return the mark of the operation that holds the volume's lock, or ""."""
    return volume.metadata.annotations.get(BUSY, "").partition(" ")[2]


def check_not_busy(volume: PersistentVolume, own_mark: str = "") -> None:
    """Raise Conflict if another operation holds the volume's lock."""
    if (holder := holder_of(volume)) not in ("", own_mark):
        claim = volume.spec.claim_ref
        subject = f'the volume of "{claim.name}"' if claim is not None else f"volume {volume.metadata.name}"
        raise Conflict(f"{subject} is busy: {holder}. Try again when that operation has finished")


def hold_step(view: View, volumes: Sequence[PersistentVolume], mark: str, now: dt.datetime) -> TransactionStep:
    """Return the step that locks all the volumes. Raises Conflict if another operation holds one of them.

    ``mark`` is one word that identifies the operation. A pinned lock stays pinned.
    """
    until = (now + dt.timedelta(seconds=HOLD_SECONDS)).isoformat(timespec="seconds")
    locked = []
    for volume in volumes:
        current = current_volume(view, volume)
        check_not_busy(current, mark)
        lock = {} if is_pinned(current) else {BUSY: f"{until} {mark}"}
        locked.append(with_metadata(current, annotations=current.metadata.annotations | lock))
    return put_step(locked)


def pin_step(view: View, volumes: Sequence[PersistentVolume], mark: str) -> TransactionStep:
    """Return the step that keeps the locks from expiring, so that no pod starts before the outcome is recorded."""
    check_held(view, volumes, mark)
    current, lock = (current_volume(view, each) for each in volumes), {BUSY: f"{NEVER_EXPIRES} {mark}"}
    return put_step([with_metadata(each, annotations=each.metadata.annotations | lock) for each in current])


def is_pinned(volume: PersistentVolume) -> bool:
    return volume.metadata.annotations.get(BUSY, "").startswith(NEVER_EXPIRES)


def mark_of(action: str, operation: Operation) -> str:
    """Return the mark of a stored operation, by which the next leader recognizes its locks."""
    return f"{action}-{operation.id}"


def owner_id(volume: PersistentVolume) -> str:
    return holder_of(volume).rpartition("-")[2]


def locked_by(view: View, operation: Operation) -> list[PersistentVolume]:
    return [each for each in view.list(PersistentVolume) if holder_of(each) and owner_id(each) == operation.id]


def release_all_step(view: View, operation: Operation) -> TransactionStep | None:
    volumes = locked_by(view, operation)
    return put_step([without_lock(each) for each in volumes]) if volumes else None


def renew_step(view: View, volumes: Sequence[PersistentVolume], mark: str, now: dt.datetime) -> TransactionStep:
    """Return the step that extends the locks. An expired lock is not taken again, as pods may have started since."""
    check_held(view, volumes, mark)
    return hold_step(view, volumes, mark, now)


def check_held(view: View, volumes: Sequence[PersistentVolume], mark: str) -> None:
    for volume in volumes:
        if holder_of(current_volume(view, volume)) != mark:
            raise Conflict(f"the lock on volume {volume.metadata.name} was lost before the operation finished")


def release_step(view: View, volumes: Sequence[PersistentVolume], mark: str) -> TransactionStep | None:
    """Return the step that releases the locks, or None if this operation no longer holds any."""
    current = (view.get(PersistentVolume, "", volume.metadata.name) for volume in volumes)
    released = [without_lock(each) for each in current if each is not None and holder_of(each) == mark]
    return put_step(released) if released else None


def current_volume(view: View, volume: PersistentVolume) -> PersistentVolume:
    """Return the latest version of the volume. Raises Conflict if it has been deleted."""
    current = view.get(PersistentVolume, "", volume.metadata.name)
    if (
        current is None
        or current.metadata.uid != volume.metadata.uid
        or current.metadata.deletion_timestamp is not None
    ):
        raise Conflict(f"volume {volume.metadata.name} was deleted during the operation")
    return current


def unlocked_volume(view: View, volume: PersistentVolume, mark: str) -> PersistentVolume:
    """Return the latest version of the volume without its lock. Raises Conflict if the lock is lost."""
    check_held(view, (volume,), mark)
    return without_lock(current_volume(view, volume))


def without_lock(volume: PersistentVolume) -> PersistentVolume:
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key not in (BUSY, ROLLBACK)}
    return with_metadata(volume, annotations=annotations)


def put_step(objects: Sequence[Object]) -> TransactionStep:
    return TransactionStep(tuple(map(unchanged, objects)), tuple(map(put, objects)))


def pods_using(view: View, volumes: Iterable[PersistentVolume]) -> list[Pod]:
    """Return the pods that use any of the volumes. Unscheduled, finished and mount pods do not count."""
    pods = {}
    for claim in (volume.spec.claim_ref for volume in volumes):
        for pod in view.list(Pod, claim.namespace) if claim is not None and claim.namespace else ():
            if claim is not None and pod.spec.node_name and not pod.has_finished and uses_claim(pod, claim.name or ""):
                pods[pod.metadata.uid, pod.metadata.name] = pod
    return [pod for pod in pods.values() if not is_mount_pod(pod)]


def check_unused(view: View, volumes: Sequence[PersistentVolume], alternative: str = "") -> None:
    """Raise Conflict, naming the pods that use the volumes, if there are any."""
    for volume in volumes:
        if (pods := pods_using(view, (volume,))) and volume.spec.claim_ref is not None:
            raise Conflict(
                f'persistentvolumeclaim "{volume.spec.claim_ref.name}" is in use by {_names(pods)}: stop the workload '
                f"first, for example with `kubectl scale --replicas=0`, and start it again afterwards{alternative}"
            )


def check_replaceable(view: View, volumes: Sequence[PersistentVolume], *, is_plan: bool = False) -> None:
    """Raise Conflict if deleting a running pod of the volumes would lose it, or count as a failure of its Job.

    A plan ignores the pods of operations, because it is applied only after those have ended.
    """
    lost = [
        pod
        for pod in pods_using(view, volumes)
        if pod.metadata.deletion_timestamp is None
        and not (is_plan and is_owned_by_operation(pod))
        and _is_on_ready_node(view, pod)
        and ((owner := controller_of(pod)) is None or owner.kind == "Job")
    ]
    if lost:
        raise Conflict(
            f"the volume is in use by {_names(lost)}, which no workload would start again: delete the pod or wait "
            "for it to finish, then try again"
        )


def grace_seconds(pod: Pod) -> int:
    seconds = pod.spec.termination_grace_period_seconds
    return deletion.DEFAULT_GRACE_SECONDS if seconds is None else seconds


def stop_step(view: View, volumes: Sequence[PersistentVolume], now: dt.datetime) -> TransactionStep | None:
    """Return the step that deletes the pods that use the volumes, or None if all of them are already stopping.

    A node that is not ready cannot confirm that its pods have stopped, so they are deleted at once. If they still run,
    they write only to the copy of the data that is being replaced.
    """
    stopped: list[Pod] = []
    writes: list[Put | Delete] = []
    for pod in pods_using(view, volumes):
        options = DeleteOptions(grace_period_seconds=None if _is_on_ready_node(view, pod) else 0)
        outcome = deletion.delete(pod, options, now)
        if isinstance(outcome, deletion.RemoveNow) or outcome.obj != pod:
            stopped.append(pod)
            writes.append(Delete(key_of(pod)) if isinstance(outcome, deletion.RemoveNow) else put(outcome.obj))
    if not writes:
        return None
    return TransactionStep(tuple(map(unchanged, stopped[:_PODS_PER_STEP])), tuple(writes[:_PODS_PER_STEP]))


def _is_on_ready_node(view: View, pod: Pod) -> bool:
    node = view.get(Node, "", pod.spec.node_name or "")
    return node is not None and node.is_ready


def _names(pods: Iterable[Pod]) -> str:
    return ", ".join(pod.metadata.name for pod in pods)
