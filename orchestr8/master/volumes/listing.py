"""The rows of ``orchestr8 volume list``, and the checks and transaction steps for restoring and moving data. Pure.

A restore or move locks the volume. The lock expires unless it is renewed.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.pods.pod import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import LocalVolumeSource, PersistentVolume, VolumeNodeAffinity, class_of
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.scheduler import volume_matching as rules
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.store.view import View

HOLD_SECONDS = 30


class VolumeRow(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One volume in the list.

    ``used_bytes`` is None if its node did not report it. ``pods`` holds the pods that currently use it.
    """

    volume: str
    namespace: str = ""
    claim: str = ""
    phase: str = ""
    node: str = ""
    storage_class: str = ""
    policy: str = ""
    capacity_bytes: int = 0
    used_bytes: int | None = None
    pods: tuple[str, ...] = ()
    note: str = ""


class NodeDiskRow(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One node's disk capacity for volumes, and how much of it is allocated.

    ``problem`` explains why the node did not respond. ``strays`` holds the sizes of directories whose volumes do not
    belong on this node.
    """

    node: str
    disk_bytes: int
    promised_bytes: int
    problem: str = ""
    strays: dict[str, int] = {}


class BoundClaim(msgspec.Struct, frozen=True):
    """A claim, its local volume, and the node that holds the volume."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume
    node: Node


def volume_rows(view: View, used: Mapping[str, Mapping[str, int] | str]) -> list[VolumeRow]:
    """Return all volumes. ``used`` maps each node to its bytes per volume, or to an error message."""
    nodes, pods = view.list(Node), view.list(Pod)
    rows = []
    for volume in view.list(PersistentVolume):
        node = rules.node_holding(volume, nodes) if storage.is_locally_provisioned(volume) else None
        reported = used.get(node.metadata.name, {}) if node is not None else {}
        reference = volume.spec.claim_ref
        claim, namespace = (reference.name or "", reference.namespace or "") if reference is not None else ("", "")
        rows.append(
            VolumeRow(
                volume=volume.metadata.name,
                namespace=namespace,
                claim=claim,
                phase="Terminating" if volume.metadata.deletion_timestamp else volume.status.phase or "",
                node=storage.node_of(volume),
                storage_class=class_of(volume) or "",
                policy=volume.spec.persistent_volume_reclaim_policy or "",
                capacity_bytes=rules.capacity_bytes(volume),
                used_bytes=reported.get(volume.metadata.name, 0)
                if node is not None and not isinstance(reported, str)
                else None,
                pods=tuple(pod.metadata.name for pod in pods if claim and _uses(pod, namespace, claim)),
                note=volume.metadata.annotations.get(storage.BUSY, "").partition(" ")[2],
            )
        )
    return rows


def node_disk_rows(view: View, used: Mapping[str, Mapping[str, int] | str]) -> list[NodeDiskRow]:
    ours = [volume for volume in view.list(PersistentVolume) if storage.is_locally_provisioned(volume)]
    rows = []
    for node in view.list(Node):
        reported = used.get(node.metadata.name, {})
        on_node = [volume for volume in ours if storage.node_of(volume) == rules.hostname_of(node)]
        names = {volume.metadata.name for volume in on_node}
        rows.append(
            NodeDiskRow(
                node=node.metadata.name,
                disk_bytes=rules.disk_bytes(node),
                promised_bytes=sum(map(rules.capacity_bytes, on_node)),
                problem=reported if isinstance(reported, str) else "",
                strays={}
                if isinstance(reported, str)
                else {name: reported[name] for name in sorted(reported.keys() - names)},
            )
        )
    return rows


def find(view: View, namespace: str, name: str) -> BoundClaim:
    """Return the claim with its volume. Raises NotFound, or BadRequest unless orchestr8 manages the volume."""
    claim = view.get(PersistentVolumeClaim, namespace, name)
    if claim is None:
        raise NotFound(f'persistentvolumeclaim "{name}" not found in namespace "{namespace}"')
    volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
    if volume is None or claim.status.phase != "Bound":
        raise BadRequest(
            f'persistentvolumeclaim "{name}" has no volume yet: one is provisioned when a pod first uses it'
        )
    node = rules.node_holding(volume, view.list(Node))
    if not storage.is_locally_provisioned(volume):
        raise BadRequest(
            f'persistentvolumeclaim "{name}" is not on a disk that orchestr8 manages (volume '
            f"{volume.metadata.name}): use the tools of its storage system"
        )
    if node is None:
        raise BadRequest(
            f'node {storage.node_of(volume)}, which held the data of "{name}", is no longer in the cluster'
        )
    return BoundClaim(claim, volume, node)


def check_unused(view: View, bound: BoundClaim) -> None:
    """Raise Conflict, naming the pods that use the claim, if there are any."""
    meta = bound.claim.metadata
    names = [pod.metadata.name for pod in view.list(Pod, meta.namespace) if _uses(pod, meta.namespace, meta.name)]
    if names:
        raise Conflict(
            f'persistentvolumeclaim "{meta.name}" is in use by {", ".join(names)}: stop the workload first, for '
            "example with `kubectl scale --replicas=0`, and start it again afterwards"
        )


def check_target(view: View, bound: BoundClaim, name: str) -> Node:
    """Validate and return the target node of a move. Raises NotFound and BadRequest."""
    node = view.get(Node, "", name)
    if node is None:
        raise NotFound(f'node "{name}" not found')
    if name == bound.node.metadata.name:
        raise BadRequest(f'the data of "{bound.claim.metadata.name}" is already on node {name}')
    if not node.is_ready:
        raise BadRequest(f"node {name} is not ready")
    if not rules.disk_bytes(node):
        raise BadRequest(f"node {name} does not support volumes because its version is too old: upgrade it")
    hostname = rules.hostname_of(node)
    ours = (
        each
        for each in view.list(PersistentVolume)
        if storage.is_locally_provisioned(each) and storage.node_of(each) == hostname
    )
    free = rules.disk_bytes(node) - sum(map(rules.capacity_bytes, ours))
    if free < rules.capacity_bytes(bound.volume):
        raise BadRequest(f"node {name} does not have enough free space for the volume: see `orchestr8 volume list`")
    return node


def _uses(pod: Pod, namespace: str, claim: str) -> bool:
    """Return whether the pod uses the claim. Unscheduled and finished pods do not count."""
    if pod.metadata.namespace != namespace or pod.has_finished:
        return False
    return bool(pod.spec.node_name) and uses_claim(pod, claim)


def hold_step(view: View, volume: PersistentVolume, mark: str, now: dt.datetime) -> TransactionStep:
    """Return the step that takes or renews the volume's lock. Raises Conflict if another operation holds it.

    ``mark`` is one word that identifies the operation.
    """
    current = _get_current(view, volume)
    holder = current.metadata.annotations.get(storage.BUSY, "").partition(" ")[2]
    if holder not in ("", mark):
        raise Conflict(f"volume {current.metadata.name} is busy: {holder}")
    until = (now + dt.timedelta(seconds=HOLD_SECONDS)).isoformat(timespec="seconds")
    return _put(with_metadata(current, annotations={**current.metadata.annotations, storage.BUSY: f"{until} {mark}"}))


def release_step(view: View, volume: PersistentVolume, mark: str) -> TransactionStep | None:
    """Return the step that releases the lock, or None if this operation no longer holds it."""
    current = view.get(PersistentVolume, "", volume.metadata.name)
    if current is None or current.metadata.annotations.get(storage.BUSY, "").partition(" ")[2] != mark:
        return None
    return _put(_without_lock(current))


def move_step(
    view: View, volume: PersistentVolume, claim: PersistentVolumeClaim, mark: str, source: Node, to: Node
) -> TransactionStep:
    """Return the step that moves the volume to ``to`` and records the old copy on ``source``.

    Raises Conflict if the lock was lost.
    """
    current = _get_current(view, volume)
    if current.metadata.annotations.get(storage.BUSY, "").partition(" ")[2] != mark:
        raise Conflict(f"the lock on volume {current.metadata.name} was lost before the move finished")
    on_target = NodeSelectorRequirement(key=HOSTNAME_LABEL, operator="In", values=(rules.hostname_of(to),))
    term = NodeSelectorTerm(match_expressions=(on_target,))
    spec = msgspec.structs.replace(
        current.spec,
        local=LocalVolumeSource(path=f"{to.metadata.annotations[storage.VOLUMES_PATH]}/{current.metadata.name}/data"),
        node_affinity=VolumeNodeAffinity(required=NodeSelector(node_selector_terms=(term,))),
    )
    added_annotations = {storage.LEFT_ON: source.metadata.name, storage.DIRECTORY_CREATED: "yes"}
    changed = _without_lock(msgspec.structs.replace(current, spec=spec))
    step = _put(with_metadata(changed, annotations={**changed.metadata.annotations, **added_annotations}))
    current_claim = view.get(PersistentVolumeClaim, claim.metadata.namespace, claim.metadata.name)
    if current_claim is None:
        return step
    annotations = {**current_claim.metadata.annotations, storage.SELECTED_NODE: to.metadata.name}
    claim_step = _put(with_metadata(current_claim, annotations=annotations))
    return TransactionStep((*step.compares, *claim_step.compares), (*step.writes, *claim_step.writes))


def is_on(view: View, volume: PersistentVolume, node: Node) -> bool:
    current = view.get(PersistentVolume, "", volume.metadata.name)
    return current is not None and storage.node_of(current) == rules.hostname_of(node)


def _get_current(view: View, volume: PersistentVolume) -> PersistentVolume:
    current = view.get(PersistentVolume, "", volume.metadata.name)
    if (
        current is None
        or current.metadata.uid != volume.metadata.uid
        or current.metadata.deletion_timestamp is not None
    ):
        raise Conflict(f"volume {volume.metadata.name} was deleted during the operation")
    return current


def _without_lock(volume: PersistentVolume) -> PersistentVolume:
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != storage.BUSY}
    return with_metadata(volume, annotations=annotations)


def _put(obj: Object) -> TransactionStep:
    return TransactionStep((unchanged(obj),), (put(obj),))
