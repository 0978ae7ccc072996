"""The operation that rolls back a workload with its data.

1. Lock the volumes, stop their pods and snapshot the present data. If the leader dies, the next one starts again.
2. Commit: pin the locks, and record the rollback on the volumes and the revision in the operation.
3. Roll the volumes back, set the template, and stop the pods with other images, including those of its followers.
4. Unlock the volumes and record the result.

No pod can use the data between steps 2 and 4, so the new image never reaches the old data, even over the network.
Step 3 is idempotent. If it fails, the volumes get the data that matches the template which the workload has by then.
"""

from __future__ import annotations

import dataclasses
import datetime as dt
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import ROLLBACK, WARNING, OperationSpec, RollbackParameters
from orchestr8.api.patch import JSON_PATCH, STRATEGIC_MERGE_PATCH
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.revision_list import Revision, rollback_patch
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Conflict, NotFound, Unavailable
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import FeatureDeps, PlannedRestart
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.operations.objects import predates_restore
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep, put
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import (
    call_nodes,
    create_snapshots,
    describe_failures,
    list_snapshots,
    record_event,
)
from orchestr8.master.storage.restore_points.notes import Workload
from orchestr8.master.storage.rollback import steps
from orchestr8.master.storage.rollback.compose_jobs import outdate_jobs_step
from orchestr8.master.storage.rollback.plan import RollbackPlan, plan_rollback
from orchestr8.master.volume_rules.data_rollback import RollbackRecord, unfinished_rollback
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.rpc.methods.volumes import SNAPSHOT_ROLL_BACK, SnapshotReference
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View

_NODE_SECONDS = 120.0
_STOP_MARGIN_SECONDS = 120.0
_POLL_SECONDS = 0.2
_REVISION_LABEL = "controller-revision-hash"
_FIELD_MANAGER = "orchestr8-rollback"
_UNCHANGED = "Its data and template are unchanged"


class _Committed(msgspec.Struct, frozen=True):
    record: RollbackRecord
    revision: Revision
    restored_to: dt.datetime | None = None


def rollback_permissions(namespace: str, plural: str, name: str) -> tuple[Attributes, ...]:
    return (
        Attributes("patch", "apps", plural, namespace=namespace, name=name),
        Attributes("delete", "", "persistentvolumeclaims", namespace=namespace),
    )


def check_token(plan: RollbackPlan, token: str) -> None:
    if plan.token != token:
        raise Conflict("the revisions or snapshots have changed, so nothing was rolled back: run the command again")


async def perform_rollback(run: OperationRun) -> None:
    if not run.is_committed:
        await _begin(run)
    state, rollback = run.state(_Committed), _locked_rollback(run)
    record = state.record
    await rollback.announce("Normal", "DataRollbackStarted", f"Rolling back to revision {record.revision} with data")
    try:
        await rollback.roll_volumes_to(record.snapshot)
        workload = _find_workload(run.deps.store.view(), run.operation.namespace, record.workload)
        if workload is None or notes.fingerprint(workload, state.revision) != record.fingerprint:
            raise Conflict(f"{record.workload} was deleted")
        await _set_template(run, workload, state.revision, dry_run=False)
    except (Conflict, RequestRejected) as error:
        raise Conflict(f"the rollback of {record.workload} failed: {error.message}") from error
    await rollback.stop_outdated_pods()
    await _succeed(run, rollback)


async def undo_rollback(run: OperationRun) -> str:
    if not lock_steps.locked_by(run.deps.store.view(), run.operation):
        return "Its locks were removed, so the volumes stay as they are"
    rollback = _locked_rollback(run)
    if await rollback.settle():
        await _succeed(run, rollback)
    else:
        await rollback.announce("Warning", "DataRollbackFailed", f"The rollback was undone. {_UNCHANGED}")
    return _UNCHANGED


async def _begin(run: OperationRun) -> None:
    deps, namespace, name = run.deps, run.operation.namespace, run.operation.spec.target
    parameters, (kind, _, short_name) = run.parameters(RollbackParameters), name.partition("/")
    for permission in rollback_permissions(namespace, f"{kind}s", short_name):
        authorization.check(run.requester, permission, deps.store.view())
    workload = _find_workload(deps.store.view(), namespace, name)
    if workload is None:
        raise NotFound(f'{name} not found in namespace "{namespace}": name a workload such as deployment/app')
    # A later attempt must not choose again, because this one adds a snapshot.
    earlier = run.operation.status.state or ""
    plan = await plan_rollback(deps, workload, parameters.revision, parameters.point, resumes=earlier)
    check_token(plan, parameters.token or earlier or plan.token)
    await run.write(state=plan.token)
    restored = await _set_template(run, workload, plan.revision, dry_run=True)
    action, locks = f"rollback-of-{name}", VolumeLocks(deps.store, deps.clock, deps.names)
    if (unfinished := plan.unfinished) is not None:
        mark = lock_steps.mark_of(action, run.operation)
        take_over = partial(steps.take_over_step, volumes=plan.volumes, mark=mark, record=unfinished)
        await run.commit(_Committed(unfinished, plan.revision, notes.taken_at(plan.snapshot)), take_over)
        return
    view, step = deps.store.view(), TransactionStep((), (put(steps.replacing_all_pods(restored)),))
    pods = [*lock_steps.pods_using(view, plan.volumes), *steps.pods_of(view, workload)]
    await deps.check_restart(deps, PlannedRestart(pods, run.requester, lambda _: step))

    async def commit(mark: str) -> None:
        run.progress.step("stopping the pods that use the volumes")
        await locks.stop_pods(plan.volumes, mark)
        run.progress.step("taking a snapshot of the present data")
        record = await _snapshot_present_data(deps, plan)
        pin = partial(lock_steps.pin_step, volumes=plan.volumes, mark=mark, record=record)
        await run.commit(_Committed(record, plan.revision, notes.taken_at(plan.snapshot)), pin)

    await locks.held(plan.volumes, action, commit, run.operation)


async def _snapshot_present_data(deps: FeatureDeps, plan: RollbackPlan) -> RollbackRecord:
    held, _ = await list_snapshots(deps, plan.claims, _NODE_SECONDS)
    view, name = deps.store.view(), notes.name_of(plan.workload)
    workload = _find_workload(view, plan.workload.metadata.namespace, name)
    if workload is None or notes.fingerprint(workload) != notes.fingerprint(plan.workload):
        raise Conflict(f"the image of {name} has just changed, so nothing was rolled back: try again")
    note = notes.build_note(view, workload, deps.clock.now(), held.values()) | {"restores": plan.snapshot.id}
    undo_snapshot, failures = await create_snapshots(deps, plan.claims, note, _NODE_SECONDS)
    if failures:  # not retried, because each attempt stops the pods and may push out an older snapshot
        raise Conflict(f"cannot snapshot the present data, so nothing was rolled back: {describe_failures(failures)}")
    return RollbackRecord(
        workload=name,
        revision=plan.revision.number,
        fingerprint=notes.fingerprint(workload, plan.revision),
        snapshot=plan.snapshot.id,
        undo_revision=notes.current_revision(view, workload),
        undo_snapshot=undo_snapshot,
        started_at=deps.clock.now(),
        store_revision=view.revision,
    )


async def _set_template(run: OperationRun, workload: Workload, revision: Revision, *, dry_run: bool) -> Workload:
    """Patch the workload as the requester, so that admission, the audit log and the history apply as usual."""
    # An automatic snapshot would pair the restored data with the outgoing images, and an undo would then choose it.
    client = ObjectClient.acting_as(dataclasses.replace(run.deps, before_update=None), run.requester)
    patch_type, patch = rollback_patch(codec.to_builtins(workload), revision)
    target = client.target(workload.api_version, workload.kind, workload.metadata.namespace, workload.metadata.name)
    content_type = JSON_PATCH if patch_type == "json" else STRATEGIC_MERGE_PATCH
    patched = await client.request(
        "PATCH", target, patch, content_type, fieldManager=_FIELD_MANAGER, dryRun="All" if dry_run else ""
    )
    if not dry_run:
        run.print(WARNING, *client.warnings)
    result: Workload = codec.from_builtins(workload.kind, patched)
    return result


async def _succeed(run: OperationRun, rollback: _LockedRollback) -> None:
    record = rollback.record
    result = {"revision": record.revision, "undoRevision": record.undo_revision, "undoPoint": record.undo_snapshot}
    if (restored_to := run.state(_Committed).restored_to) is not None:
        await propose_steps(run.deps, lambda view: outdate_jobs_step(view, rollback.namespace, restored_to))
    await run.write(rollback.unlock_step, result=result)
    await rollback.announce_success()


def _locked_rollback(run: OperationRun) -> _LockedRollback:
    operation, record = run.operation, run.state(_Committed).record
    volumes = lock_steps.locked_by(run.deps.store.view(), operation)
    if not volumes:
        raise Conflict(f"the rollback of {record.workload} was abandoned")
    mark = lock_steps.holder_of(volumes[0])
    return _LockedRollback(run.deps, operation.namespace, volumes, mark, record, run.progress.step)


def _find_workload(view: View, namespace: str, name: str) -> Workload | None:
    kind, _, short_name = name.partition("/")
    cls = notes.WORKLOAD_TYPES.get(f"{kind}s")
    return view.get(cls, namespace, short_name) if cls is not None else None


def orphaned_lock_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    """Yield jobs for the pinned locks that belong to no operation: it was deleted, or an earlier release set them."""
    view = deps.store.view()
    pinned = list(filter(lock_steps.is_pinned, view.list(PersistentVolume)))
    owners = {each.id for each in unfinished_requests(view)} if pinned else set()
    rollbacks: dict[tuple[str, RollbackRecord], list[PersistentVolume]] = {}
    for volume in (each for each in pinned if lock_steps.owner_id(each) not in owners):
        record, claim, mark = unfinished_rollback(volume), volume.spec.claim_ref, lock_steps.holder_of(volume)
        if record is None or claim is None:
            release = partial(lock_steps.release_step, volumes=(volume,), mark=mark)
            yield LeaderJob((volume.metadata.uid, mark), partial(_release, deps, release))
        else:
            rollbacks.setdefault((claim.namespace or "", record), []).append(volume)
    for (namespace, record), volumes in rollbacks.items():
        # A restore of the cluster's state may have brought the lock back, although the data is newer.
        if not predates_restore(view, record.store_revision):
            shown_as = OperationSpec(ROLLBACK, record.workload)
            perform = partial(_adopt, deps, namespace, volumes, record)
            yield LeaderJob((namespace, record), perform, namespace, shown_as=shown_as)


async def _release(deps: FeatureDeps, step: Callable[[View], TransactionStep | None], run: StartedJob) -> None:
    await propose_steps(deps, step)


async def _adopt(
    deps: FeatureDeps, namespace: str, volumes: Sequence[PersistentVolume], record: RollbackRecord, run: StartedJob
) -> None:
    """Settle a rollback whose requester is unknown, so the template cannot be changed in anyone's name."""
    mark = f"rollback-of-{record.workload}-{deps.names.suffix()}"
    await propose_steps(deps, partial(steps.take_over_step, volumes=volumes, mark=mark, record=record))
    rollback = _LockedRollback(deps, namespace, volumes, mark, record, run.progress.step)
    is_finished = await rollback.settle()
    run.must_finish = True
    await propose_steps(deps, rollback.unlock_step)
    if not is_finished:
        message = f"An interrupted rollback was undone. {_UNCHANGED}. To repeat it, run: {record.command(namespace)}"
        await rollback.announce("Warning", "DataRollbackFailed", message)
        raise Conflict(message)
    await rollback.announce_success()


@dataclasses.dataclass(frozen=True)
class _LockedRollback:
    """The steps of a rollback whose volumes have pinned locks. ``report`` receives a description of each step."""

    deps: FeatureDeps
    namespace: str
    volumes: Sequence[PersistentVolume]
    mark: str
    record: RollbackRecord
    report: Callable[[str], None]

    async def settle(self) -> bool:
        """Give the volumes the data that matches the workload's images, and return whether that is the old data."""
        await self.deps.store.read_barrier()
        workload = _find_workload(self.deps.store.view(), self.namespace, self.record.workload)
        if workload is None or notes.fingerprint(workload) != self.record.fingerprint:
            await self.roll_volumes_to(self.record.undo_snapshot)
            return False
        await self.roll_volumes_to(self.record.snapshot)
        await self.stop_outdated_pods()
        return True

    async def roll_volumes_to(self, snapshot: str) -> None:
        """Roll every volume to a snapshot, even if its claim is gone. Raises Conflict with the failures."""
        self.report("rolling back the volumes")
        await self.deps.store.read_barrier()
        view, claims = self.deps.store.view(), []
        for volume in self._held_volumes(view):
            name = volume.spec.claim_ref.name or "" if volume.spec.claim_ref is not None else ""
            if (node := node_holding(volume, view.list(Node))) is not None:  # a removed node has taken the data along
                claims.append(BoundClaim(PersistentVolumeClaim(metadata=ObjectMeta(name=name)), volume, node))
        _, failures = await call_nodes(
            self.deps,
            claims,
            SNAPSHOT_ROLL_BACK,
            lambda name: SnapshotReference(volume=name, id=snapshot),
            _NODE_SECONDS,
        )
        if failures:
            raise Conflict(describe_failures(failures))

    def unlock_step(self, view: View) -> TransactionStep:
        return lock_steps.put_step([lock_steps.without_lock(each) for each in self._held_volumes(view)])

    def _held_volumes(self, view: View) -> list[PersistentVolume]:
        current = [each for volume in self.volumes if (each := view.get(PersistentVolume, "", volume.metadata.name))]
        if any(lock_steps.holder_of(each) != self.mark for each in current):
            raise Conflict("the lock on a volume was lost")
        return current

    async def announce_success(self) -> None:
        message = f"Rolled back to revision {self.record.revision} and snapshot {self.record.snapshot}"
        await self.announce("Normal", "DataRolledBack", message)

    async def announce(self, event_type: str, reason: str, message: str) -> None:
        if (workload := _find_workload(self.deps.store.view(), self.namespace, self.record.workload)) is not None:
            await record_event(self.deps, PlannedEvent(workload, event_type, reason, message))

    async def stop_outdated_pods(self) -> None:
        """Wait until the workload and its followers have no pod with other images, and will not create one."""
        self.report(f"stopping the pods of {self.record.workload}")
        store, clock = self.deps.store, self.deps.clock
        await store.read_barrier()
        pods = self._pods()
        seconds = max(map(lock_steps.grace_seconds, pods), default=0) + _STOP_MARGIN_SECONDS
        with trio.move_on_after(seconds):
            while not await self._retire_old_templates():  # noqa: ASYNC110 (each poll may also write)
                await trio.sleep(_POLL_SECONDS)
            earlier = {pod.metadata.uid for pod in self._pods()}
            while outdated := [
                pod for each in self._restored_workloads() for pod in self._outdated_pods(each, earlier)
            ]:
                for pod in outdated:
                    await propose_steps(self.deps, partial(steps.delete_pod_step, pod=pod, now=clock.now()))
                await trio.sleep(_POLL_SECONDS)
            return
        raise Unavailable(f"the pods of {self.record.workload} did not stop within {seconds:.0f} s")

    async def _retire_old_templates(self) -> bool:
        """Return whether the controllers create pods only from the restored template, and take a step towards that."""
        follow = partial(steps.follow_step, workload=self._restored_workload())
        if follow(self.deps.store.view()) is not None:
            await propose_steps(self.deps, follow)
            return False
        return all([await self._retire_replica_sets(each) for each in self._restored_workloads()])

    async def _retire_replica_sets(self, workload: Workload) -> bool:
        if (workload.status.observed_generation or 0) < (workload.metadata.generation or 0):
            return False
        await propose_steps(self.deps, lambda view: steps.scale_down_step(view, workload))
        return all(
            not each.spec.replicas and (each.status.observed_generation or 0) >= (each.metadata.generation or 0)
            for each in steps.outdated_replica_sets(self.deps.store.view(), workload)
        )

    def _outdated_pods(self, workload: Workload, earlier: set[str]) -> list[Pod]:
        """Return the pods to stop. A later pod is current even if a webhook has changed its images."""
        images = notes.images_of(workload.spec.template.spec)

        def is_earlier(pod: Pod) -> bool:
            if isinstance(workload, StatefulSet):  # it may recreate a pod from its previous revision
                return pod.metadata.labels.get(_REVISION_LABEL) != workload.status.update_revision
            return pod.metadata.uid in earlier

        pods = steps.pods_of(self.deps.store.view(), workload)
        return [pod for pod in pods if is_earlier(pod) and notes.images_of(pod.spec) != images]

    def _pods(self) -> list[Pod]:
        return [pod for each in self._restored_workloads() for pod in steps.pods_of(self.deps.store.view(), each)]

    def _restored_workloads(self) -> list[Workload]:
        return steps.with_workers(self.deps.store.view(), self._restored_workload())

    def _restored_workload(self) -> Workload:
        workload = _find_workload(self.deps.store.view(), self.namespace, self.record.workload)
        if workload is None or notes.fingerprint(workload) != self.record.fingerprint:
            raise Conflict(f"another client, such as a Git source, changed or deleted {self.record.workload} again")
        return workload
