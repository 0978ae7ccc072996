"""The checks and transaction steps that start and end the replication of a volume. Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import MoveParameters
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.replication import (
    INTACT,
    REPLICATED_CLASS,
    REPLICATION_FEATURE,
    Replication,
    ReplicationStatus,
    VolumeCopy,
    is_replicated_class,
    read_replication,
    read_reports,
    read_status,
    with_new_replication,
    with_replication,
    with_replication_ending,
    with_status,
)
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, claim_arguments
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.replication.candidates import choose_secondary
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.placement import Destination
from orchestr8.store.view import View

CONVERSION = MoveParameters(storage_class=REPLICATED_CLASS, stop_pods=True)


class ProtectPlan(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What `volume protect` does. ``state`` is the volume's state beforehand, or "" if it is not replicated yet.

    ``pods`` are restarted. If the plan ``converts`` the volume, its directory is first copied into a file system.
    ``warnings`` say why the pods would stay down after the loss of a host, although the volume is Protected.
    """

    node: str
    secondary: str
    pods: tuple[str, ...] = ()
    converts: bool = False
    state: str = ""
    warnings: tuple[str, ...] = ()
    left_out: FileNotes = FileNotes()  # by the conversion


class UnprotectPlan(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What `volume unprotect` does. ``storage_class`` is the claim's new class, or "" if it keeps its class."""

    node: str
    secondary: str = ""
    pods: tuple[str, ...] = ()
    storage_class: str = ""
    was_replicated: bool = True


def find_replicable(view: View, namespace: str, name: str) -> PersistentVolume:
    """Return the claim's volume. Raises NotFound, or BadRequest unless the volume is on a node's own disk."""
    _, volume = listing.find_volume(view, namespace, name)
    if not storage.is_locally_provisioned(volume):
        kind = "a CSI volume" if volume.spec.csi is not None else "on an NFS export"
        raise BadRequest(
            f'"{name}" is {kind}, and orchestr8 replicates only volumes on the disks of its nodes: use the '
            "replication of its storage system"
        )
    return volume


def plan_protect(view: View, bound: BoundClaim) -> ProtectPlan:
    """Return the plan. Raises BadRequest or Conflict if the volume cannot get a second copy."""
    volume, node = bound.volume, bound.node.metadata.name
    record, status = read_replication(volume), read_status(volume)
    if record is not None and status is not None:
        if record.stage == "Removing":
            raise Conflict(
                f'the replication of "{bound.claim.metadata.name}" is being removed: try again when '
                "`orchestr8 volume list` no longer shows the state Removing"
            )
        return ProtectPlan(node=node, secondary=record.secondary, state=status.state)
    _check_can_replicate(bound.node)
    converts = not layout_of(volume).fs_type
    future = placement.placed(view, volume, _conversion(view, bound)) if converts else volume
    candidate = choose_secondary(view, future, node)
    if not candidate.node:
        raise BadRequest(
            f'no node can hold a second copy of "{bound.claim.metadata.name}": {candidate.problem}{_setup_hint(view)}'
        )
    return ProtectPlan(node=node, secondary=candidate.node, pods=restarted_pods(view, volume), converts=converts)


def as_protected(view: View, volume: PersistentVolume, plan: ProtectPlan) -> PersistentVolume:
    """Return the volume as it will be once the plan's second copy is complete."""
    nodes = (plan.node, plan.secondary)
    record = Replication(
        epoch=1,
        checked_revision=view.revision,
        stage="Active",
        copies=tuple(VolumeCopy(node=node, since=1) for node in nodes),
        primary=plan.node,
        current=nodes,
    )
    return with_status(with_replication(volume, record), ReplicationStatus(state="Protected"))


def _conversion(view: View, bound: BoundClaim) -> Destination:
    """Return the destination of the move that turns a directory into a replicated volume on the same node."""
    if not is_replicated_class(view.get(StorageClass, "", REPLICATED_CLASS)):
        raise BadRequest(
            f'"{bound.claim.metadata.name}" must first be converted, but storageclass "{REPLICATED_CLASS}" is missing '
            "or keeps only one copy: try again after "
            f"`orchestr8 volume move {claim_arguments(bound.volume)} --class {storage.DISK_CLASS} --stop-pods`"
        )
    return placement.move_destination(view, bound, bound.node.metadata.name, REPLICATED_CLASS)


def protect_step(view: View, bound: BoundClaim, mark: str) -> TransactionStep:
    """Return the step that starts the replication of a disk volume and releases its lock. Raises Conflict."""
    volume = lock_steps.unlocked_volume(view, bound.volume, mark)
    if read_replication(volume) is not None or volume.spec.local != bound.volume.spec.local:
        raise Conflict("another command changed the volume, so its replication was not started: try again")
    node = listing.find(view, bound.claim.metadata.namespace, bound.claim.metadata.name).node
    _check_can_replicate(node)
    return lock_steps.put_step([with_new_replication(volume, node.metadata.name, view.revision)])


def plan_unprotect(view: View, volume: PersistentVolume) -> UnprotectPlan:
    """Return the plan. Raises Conflict unless the copy that would remain is known to be good."""
    record = read_replication(volume)
    if record is None or record.stage == "Removing":
        return UnprotectPlan(node=storage.node_of(volume), was_replicated=record is not None)
    _check_primary_is_intact(view, volume, record)
    return UnprotectPlan(
        node=record.primary,
        secondary=record.secondary,
        pods=restarted_pods(view, volume),
        storage_class=_unreplicated_class(view, volume),
    )


def unprotect_step(view: View, volume: PersistentVolume, mark: str) -> TransactionStep:
    """Return the step that ends the replication and releases the lock.

    Raises Conflict. The volume may have failed over since the plan was made, so the primary is checked again.
    """
    current = lock_steps.unlocked_volume(view, volume, mark)
    record = read_replication(current)
    if record is None or record.stage == "Removing":
        return lock_steps.put_step([current])
    _check_primary_is_intact(view, current, record)
    ending = with_replication_ending(current, record)
    return lock_steps.put_step(
        placement.with_its_claim(view, ending, record.primary, _unreplicated_class(view, current))
    )


def restarted_pods(view: View, volume: PersistentVolume) -> tuple[str, ...]:
    """Return the names of the volume's pods. Raises Conflict if one of them would not be created again."""
    lock_steps.check_replaceable(view, (volume,))
    return tuple(pod.metadata.name for pod in lock_steps.pods_using(view, (volume,)))


def _check_can_replicate(node: Node) -> None:
    if not node.is_ready:
        raise BadRequest(f"node {node.metadata.name}, which has the data, is not ready: see `orchestr8 status`")
    if REPLICATION_FEATURE not in node.status.declared_features:
        raise BadRequest(placement.describe_missing_drbd(node))


def _setup_hint(view: View) -> str:
    """Return how to enable a second node, or "" if two nodes have DRBD or there is no other node."""
    nodes = view.list(Node)
    lacking = [node for node in nodes if REPLICATION_FEATURE not in node.status.declared_features]
    if not lacking or len(nodes) - len(lacking) > 1:
        return ""
    return f"; {placement.describe_missing_drbd(max(lacking, key=lambda node: node.is_ready))}"


def _check_primary_is_intact(view: View, volume: PersistentVolume, record: Replication) -> None:
    if problem := _primary_problem(view, volume, record):
        raise Conflict(f"cannot remove the second copy, because {problem}: see `orchestr8 volume list`, then try again")


def _primary_problem(view: View, volume: PersistentVolume, record: Replication) -> str:
    node, report = view.get(Node, "", record.primary), read_reports(volume).get(record.primary)
    if not record.is_verified(view.revision):
        return "the masters are still verifying which copy is the newest after a restore of the cluster"
    if not record.primary:
        return "replication has not started yet"
    if node is None or not node.is_ready:
        return f"node {record.primary}, whose copy would remain, is not ready"
    if report is None or report.epoch != record.epoch:
        return f"node {record.primary} has not reported the present state of its copy"
    if record.stage == "Adopting" and report.has_data:
        return ""  # there is no second copy yet, and this is the way back if the node cannot start DRBD
    if report.disk not in INTACT or report.has_failed or not report.is_mounted or report.asks_to_write_alone:
        return f"the copy on node {record.primary}, which would remain, is not intact and mounted"
    return ""


def _unreplicated_class(view: View, volume: PersistentVolume) -> str:
    storage_class = view.get(StorageClass, "", storage.class_of(volume) or "")
    return storage.DISK_CLASS if is_replicated_class(storage_class) else ""
