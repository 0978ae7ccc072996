"""Gets a CSI volume mounted on a node for a backup or restore.

If no pod has the volume, a *mount pod* requests it. That pod is scheduled and gets its volume like any other,
but never starts a container. Its deadline is extended while it is needed, so its node releases the volume if this
master dies.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta, owner_reference
from orchestr8.api.pods.pod import Container, Pod, PodSpec, PodStatus, Toleration, Volume
from orchestr8.api.pods.volume_claims import MOUNT_ONLY_CONTAINER, is_mount_pod, uses_claim
from orchestr8.api.pods.volumes import PersistentVolumeClaimVolumeSource
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi_volume import CSI_FEATURE
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.batches import TransactionStep, key_of, unchanged
from orchestr8.master.storage.access.lock_steps import put_step
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.backups.catalog import check_has_restic
from orchestr8.master.volume_rules.csi_volumes import may_start_containers
from orchestr8.store.command import Delete
from orchestr8.store.view import View
from orchestr8.util.names import is_generated_for

T = TypeVar("T")
_HOLD_SECONDS, _RENEW_SECONDS = 180, 30
_SCHEDULE_SECONDS, _POLL_SECONDS = 120.0, 0.2
_GIVE_WAY_SECONDS = 2.0
_CLEANUP_SECONDS = 10.0


def current_user(view: View, claim: PersistentVolumeClaim) -> Pod | None:
    """Return a pod on a ready node that has mounted the claim's volume, or else one that is about to."""
    ready = {node.metadata.name for node in view.list(Node) if node.is_ready}
    placed = (pod for pod in _live_users(view, claim) if pod.spec.node_name in ready)
    return min(placed, key=lambda pod: pod.status.phase != "Running", default=None)


def _live_users(view: View, claim: PersistentVolumeClaim) -> list[Pod]:
    pods = view.list(Pod, claim.metadata.namespace)
    return [
        pod
        for pod in pods
        if uses_claim(pod, claim.metadata.name) and may_start_containers(pod) and not is_mount_pod(pod)
    ]


async def _fail_on_new_user(deps: FeatureDeps, claim: PersistentVolumeClaim) -> None:
    waiting = {pod.metadata.uid for pod in _live_users(deps.store.view(), claim) if not pod.spec.node_name}
    while True:
        await trio.sleep(_GIVE_WAY_SECONDS)
        for pod in _live_users(deps.store.view(), claim):
            if pod.spec.node_name or pod.metadata.uid not in waiting:
                raise Conflict(f"pod {pod.metadata.name} needs the volume")


async def with_mount_pod(
    deps: FeatureDeps, claim: PersistentVolumeClaim, work: Callable[[Pod], Awaitable[T]], *, gives_way: bool = False
) -> T:
    """Call ``work`` with a scheduled mount pod. Raises its error, or why the pod cannot be scheduled.

    With ``gives_way``, the work fails as soon as another pod needs the volume.
    """
    pod, propose = _new_pod(deps, claim), VolumeLocks(deps.store, deps.clock, deps.names).propose

    def extend(view: View) -> TransactionStep | None:
        if (current := view.get(Pod, pod.metadata.namespace, pod.metadata.name)) is None:
            return None
        seconds = int(deps.clock.now().timestamp() - pod.metadata.created_seconds) + _HOLD_SECONDS
        return put_step([change(current, spec=change(current.spec, active_deadline_seconds=seconds))])

    def delete(view: View) -> TransactionStep | None:
        """Also delete the expired pods of masters that died."""
        owned = (each for each in view.owned_by(claim.metadata) if isinstance(each, Pod) and is_mount_pod(each))
        own = (each for each in owned if is_generated_for(each.metadata.uid, claim.metadata.uid))
        done = [each for each in own if each.has_finished or each.metadata.uid == pod.metadata.uid]
        return (
            TransactionStep(tuple(map(unchanged, done)), tuple(Delete(key_of(each)) for each in done)) if done else None
        )

    async def keep_extending() -> None:
        while True:
            await trio.sleep(_RENEW_SECONDS)
            with suppress(Orchestr8Error):  # if the deadline passes, the node aborts the work
                await propose(extend)

    try:
        await propose(lambda view: put_step([pod]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_extending)
            if gives_way:
                nursery.start_soon(_fail_on_new_user, deps, claim)
            result = await work(await _wait_scheduled(deps, pod))
            nursery.cancel_scope.cancel()
    except ExceptionGroup as group:
        raise group.exceptions[0] from None
    finally:
        with trio.move_on_after(_CLEANUP_SECONDS, shield=True), suppress(Orchestr8Error):
            await propose(delete)
    return result


def _new_pod(deps: FeatureDeps, claim: PersistentVolumeClaim) -> Pod:
    metadata = ObjectMeta(
        name=f"{MOUNT_ONLY_CONTAINER}-{deps.names.suffix()}",
        namespace=claim.metadata.namespace,
        uid=deps.names.for_owner(claim.metadata.uid).uid(),
        creation_timestamp=deps.clock.now().replace(microsecond=0),
        owner_references=(owner_reference(claim),),
    )
    # The volume may be tied to a node that is reserved for its workload. Taints about a node's health still apply.
    keys = {taint.key for node in deps.store.view().list(Node) for taint in node.spec.taints}
    spec = PodSpec(
        containers=(Container(name=MOUNT_ONLY_CONTAINER, image="localhost/never-started", image_pull_policy="Never"),),
        volumes=(
            Volume(
                name="data", persistent_volume_claim=PersistentVolumeClaimVolumeSource(claim_name=claim.metadata.name)
            ),
        ),
        tolerations=tuple(
            Toleration(key=key, operator="Exists") for key in sorted(keys) if not key.startswith("node.kubernetes.io/")
        ),
        restart_policy="Never",
        active_deadline_seconds=_HOLD_SECONDS,
    )
    return apply_defaults(Pod(metadata=metadata, spec=spec, status=PodStatus(phase="Pending")))


async def _wait_scheduled(deps: FeatureDeps, pod: Pod) -> Pod:
    with trio.move_on_after(_SCHEDULE_SECONDS):
        while (node := deps.store.view().get(Node, "", pod.spec.node_name or "")) is None:
            await trio.sleep(_POLL_SECONDS)
            pod = deps.store.view().get(Pod, pod.metadata.namespace, pod.metadata.name) or pod
        if CSI_FEATURE not in node.status.declared_features:
            raise BadRequest(f"node {node.metadata.name} cannot mount CSI volumes: set worker.kubelet_dir on it")
        check_has_restic(node)
        return pod
    scheduled = find_condition(pod, "PodScheduled")
    raise Conflict(
        f"no node can mount the volume: {scheduled.message if scheduled else 'the scheduler is not running'}"
    )
