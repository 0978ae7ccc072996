"""Decides which revision and snapshots a rollback with data restores, and describes the consequences."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.volume import BUSY, PersistentVolume
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import BadRequest, Conflict, NotFound, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import (
    Failures,
    call_nodes,
    describe_failures,
    list_snapshots,
    snapshot_claims,
)
from orchestr8.master.storage.restore_points.notes import Workload
from orchestr8.master.storage.rollback import steps
from orchestr8.master.storage.rollback.points import RestorePoint, RestorePoints
from orchestr8.master.volume_rules.data_rollback import RollbackRecord, unfinished_rollback
from orchestr8.master.volume_rules.unprotected import unprotected_among
from orchestr8.rpc.methods.volumes import SNAPSHOT_CHANGES, SnapshotInfo, SnapshotReference
from orchestr8.store.view import View

_LIST_SECONDS = 15.0
_CHANGES_SECONDS = 10.0


@dataclass(frozen=True)
class RollbackPlan:
    """A rollback that is ready to run. ``unfinished`` is set if it continues an earlier attempt."""

    workload: Workload
    revision: Revision
    snapshot: SnapshotInfo
    claims: Sequence[BoundClaim]
    skipped: Failures
    unfinished: RollbackRecord | None
    change: str
    later_points: Sequence[RestorePoint]  # with the same images, so that they would discard fewer writes

    @property
    def volumes(self) -> list[PersistentVolume]:
        return [each.volume for each in self.claims]

    @property
    def token(self) -> str:
        """Return a summary that the client sends back, so that only the plan that the user confirmed can run."""
        return " ".join([str(self.revision.number), self.snapshot.id, *sorted(v.metadata.uid for v in self.volumes)])


async def plan_rollback(
    deps: FeatureDeps, workload: Workload, number: int, point_id: str = "", *, resumes: str = ""
) -> RollbackPlan:
    """Plan the rollback to a restore point, to a revision, or else to the default point. Changes nothing.

    ``resumes`` is the token of an interrupted attempt, whose choice is kept.
    """
    view, namespace = deps.store.view(), workload.metadata.namespace
    if number and point_id:
        raise BadRequest("specify either a revision or a restore point, not both")
    claims, skipped = snapshot_claims(view, namespace)
    if not claims:
        raise BadRequest(
            f"namespace {namespace} has no btrfs volume of class disk, so it has no snapshots: "
            "omit --with-data to roll back only the pod template"
        )
    _check_workload(view, workload)
    unfinished = _find_unfinished(claims, workload, number, point_id)
    snapshots, failures = await list_snapshots(deps, claims, _LIST_SECONDS)
    if failures:
        raise Unavailable(f"cannot list the snapshots, so nothing was changed: {describe_failures(failures)}")
    points = restore_points(view, workload, snapshots)
    if unfinished is not None:
        point_id, number = unfinished.snapshot, unfinished.revision
    elif resumes:
        revision_text, point_id, *_ = resumes.split()
        number = int(revision_text)
    point = points.by_id(point_id) if point_id else points.of_revision(number) if number else points.default()
    snapshot, revision = point.snapshot, notes.revisions_of(view, workload).get(number) or _revision_of(workload, point)
    if unfinished is None:
        notes.check_claims_exist(view, workload, revision)
    included = []
    for bound in claims:
        claim = bound.claim.metadata.name
        has_snapshot = any(each.id == snapshot.id for each in snapshots[claim])
        if unfinished_rollback(bound.volume) if unfinished is not None else has_snapshot:
            included.append(bound)
        else:
            skipped[claim] = "it has no snapshot from that time"
    later = [each for each in points.points[points.points.index(point) + 1 :] if each.fingerprint == point.fingerprint]
    plan = RollbackPlan(workload, revision, snapshot, included, skipped, unfinished, point.change, later)
    lock_steps.check_replaceable(view, plan.volumes, is_plan=True)
    return plan


def restore_points(view: View, workload: Workload, snapshots: Mapping[str, Sequence[SnapshotInfo]]) -> RestorePoints:
    """Return the workload's restore points, given the snapshots of each claim."""
    found = (each for held in snapshots.values() for each in held)
    others = notes.workloads_in(view, workload.metadata.namespace)
    return RestorePoints(workload, notes.revisions_of(view, workload), found, others)


async def describe_plan(deps: FeatureDeps, plan: RollbackPlan) -> dict[str, Any]:
    """Return the plan for the client, with a summary of the files that have changed since the snapshot."""
    changes, failures = await call_nodes(
        deps,
        plan.claims,
        SNAPSHOT_CHANGES,
        lambda volume: SnapshotReference(volume=volume, id=plan.snapshot.id),
        _CHANGES_SECONDS,
    )
    view, name = deps.store.view(), notes.name_of(plan.workload)
    others = [
        each for each in notes.workloads_in(view, plan.workload.metadata.namespace) if notes.name_of(each) != name
    ]

    def describe_claim(bound: BoundClaim) -> Mapping[str, Any]:
        claim = bound.claim.metadata.name
        return {"name": claim, "changes": changes.get(claim), "problem": failures.get(claim, "")}

    followers = [each for each in others if isinstance(each, Deployment) and steps.follows(each, plan.workload)]
    restarted = {_owner_name(view, pod) for pod in lock_steps.pods_using(view, plan.volumes)}
    restarted.update(notes.changed_since(plan.snapshot, followers))
    return {
        "token": plan.token,
        "point": plan.snapshot.id,
        "change": plan.change,
        "laterPoints": [each.id for each in plan.later_points],
        "revision": plan.revision.number,
        "images": plan.revision.images,
        "takenAt": notes.taken_at(plan.snapshot).isoformat(timespec="seconds"),
        "takenFor": plan.snapshot.note["workload"],
        "claims": [describe_claim(each) for each in plan.claims],
        "skipped": plan.skipped,
        "kept": [each.describe() for each in unprotected_among(view, [plan.workload, *followers]) if not each.claim],
        "restarted": sorted(restarted if plan.revision.is_current else restarted | {name}),
        "newerImages": notes.changed_since(plan.snapshot, [each for each in others if each not in followers]),
        "unfinished": plan.unfinished is not None,
    }


def _check_workload(view: View, workload: Workload) -> None:
    """Raise an error if pods with the current images could outlive the rollback."""
    name = notes.name_of(workload)
    if isinstance(workload, Deployment) and workload.spec.paused:
        raise BadRequest(
            f"{name} is paused; resume it first: orchestr8 rollout resume {name} -n {workload.metadata.namespace}"
        )
    if isinstance(workload, StatefulSet):
        rolling = workload.spec.update_strategy.rolling_update if workload.spec.update_strategy else None
        if rolling is not None and rolling.partition:
            raise BadRequest(f"{name} has a partition, so some pods would keep their image: set the partition to 0")
    for pod in (pod for each in steps.with_workers(view, workload) for pod in steps.pods_of(view, each)):
        node = view.get(Node, "", pod.spec.node_name or "")
        if node is not None and not node.is_ready:
            raise Conflict(
                f"pod {pod.metadata.name} cannot be stopped because node {node.metadata.name} is not ready: "
                "wait for the node to return, or remove it"
            )


def _find_unfinished(
    claims: Sequence[BoundClaim], workload: Workload, number: int, point_id: str
) -> RollbackRecord | None:
    """Return the unfinished rollback that this request continues. Raises Conflict if it is a different one."""
    record = next(filter(None, (unfinished_rollback(each.volume) for each in claims)), None)
    if record is None:
        return None
    is_same_target = number in (0, record.revision) and point_id in ("", record.snapshot)
    if record.workload != notes.name_of(workload) or not is_same_target:
        raise Conflict(
            f"the rollback of {record.workload} to revision {record.revision} is unfinished: finish it with "
            f"`{record.command(workload.metadata.namespace)}`, or abandon it by removing the annotation {BUSY} "
            "from its volumes"
        )
    return record


def _revision_of(workload: Workload, point: RestorePoint) -> Revision:
    if point.revision is None:
        raise NotFound(
            f"the revision of {point.id} has been removed (spec.revisionHistoryLimit): first set the images of "
            f"{notes.name_of(workload)} to {', '.join(point.images) or 'those of that time'}, and then run the "
            f"command again with --to-point {point.id}"
        )
    return point.revision


def _owner_name(view: View, pod: Pod) -> str:
    owner = controller_of(pod)
    if owner is None:
        return f"pod/{pod.metadata.name}"
    replica_set = view.get(ReplicaSet, pod.metadata.namespace, owner.name) if owner.kind == "ReplicaSet" else None
    owner = (controller_of(replica_set) if replica_set is not None else None) or owner
    return f"{owner.kind.lower()}/{owner.name}"
