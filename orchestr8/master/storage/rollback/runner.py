"""Runs a rollback with data.

1. Lock the volumes, stop their pods and snapshot the present data. If the master dies, the locks expire.
2. Switch to locks that do not expire, and record the rollback on the volumes.
3. Roll the volumes back, set the template, and stop the workload's pods that have other images.
4. Unlock the volumes.

No pod can use the data between steps 2 and 4, so the new image never reaches the old data, even over the network.
Step 3 is idempotent, so running the command again finishes an interrupted rollback.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import partial

import trio

from orchestr8.api.encoding import codec
from orchestr8.api.patch import JSON_PATCH, STRATEGIC_MERGE_PATCH
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.revision_list import rollback_patch
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Conflict, Orchestr8Error, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.locks import VolumeLocks
from orchestr8.master.storage.rollback import notes, steps
from orchestr8.master.storage.rollback.claims import call_nodes, create_snapshots, describe_failures, record_event
from orchestr8.master.storage.rollback.notes import Workload
from orchestr8.master.storage.rollback.plan import RollbackPlan
from orchestr8.master.volume_rules.data_rollback import RollbackRecord
from orchestr8.rpc.methods.volumes import SNAPSHOT_ROLL_BACK, SnapshotReference
from orchestr8.store.plan import PlannedEvent

_NODE_SECONDS = 120.0
_STOP_MARGIN_SECONDS = 120.0
_POLL_SECONDS = 0.2
_REVISION_LABEL = "controller-revision-hash"


class DataRollback:
    """One attempt to execute a plan. ``report`` is called with a description of each step."""

    def __init__(self, deps: ApiDeps, plan: RollbackPlan, identity: Identity, report: Callable[[str], None]) -> None:
        self._deps = deps
        self._plan = plan
        self._report = report
        self._name = notes.name_of(plan.workload)
        self._namespace = plan.workload.metadata.namespace
        self._locks = VolumeLocks(deps.store, deps.clock, deps.names)
        self._mark = f"rollback-of-{self._name}-{deps.names.suffix()}"
        # An automatic snapshot would pair the restored data with the outgoing images, and an undo would then choose it.
        self._client = ObjectClient.acting_as(dataclasses.replace(deps, before_update=None), identity)

    async def run(self) -> RollbackRecord:
        """Roll back, and return the record. Each error says whether anything has changed."""
        plan = self._plan
        await self._set_template(dry_run=True)
        if (unfinished := plan.unfinished) is not None:
            await self._locks.propose(lambda view: steps.take_over_step(view, plan.volumes, self._mark, unfinished))
            record = unfinished
        else:
            record = await self._locks.held(plan.volumes, "rollback", self._begin)
        # A client that disconnects must not leave the volumes locked. Every wait in this block has a timeout.
        with trio.CancelScope(shield=True):
            command = record.command(self._namespace)
            started = f"Rolling back to revision {record.revision} with data. If this does not finish, run: {command}"
            await self._record_event("Normal", "DataRollbackStarted", started)
            try:
                failure = await self._restore(record)
                await self._locks.propose(lambda view: steps.unlock_step(view, plan.volumes, self._mark))
            except Orchestr8Error as error:
                failure = (
                    f"the rollback of {self._name} is unfinished, and its volumes stay locked: {error.message}. "
                    f"To finish it, run `{command}`"
                )
            if failure:
                await self._record_event("Warning", "DataRollbackFailed", failure)
                raise Conflict(failure)
            done = f"Rolled back to revision {record.revision} and snapshot {record.snapshot}"
            await self._record_event("Normal", "DataRolledBack", done)
        return record

    async def _begin(self, held_by: str) -> RollbackRecord:
        deps, plan = self._deps, self._plan
        self._report("stopping the pods that use the volumes")
        await self._locks.stop_pods(plan.volumes, held_by)
        self._report("taking a snapshot of the present data")
        view, workload = deps.store.view(), self._current_workload()
        if notes.fingerprint(workload) != notes.fingerprint(plan.workload):
            raise Conflict(f"the image of {self._name} has just changed, so nothing was rolled back: try again")
        note = notes.build_note(view, workload, deps.clock.now()) | {"restores": plan.snapshot.id}
        undo_snapshot, failures = await create_snapshots(deps, plan.claims, note, _NODE_SECONDS)
        if failures:
            raise Unavailable(
                f"cannot snapshot the present data, so nothing was rolled back: {describe_failures(failures)}"
            )
        record = RollbackRecord(
            workload=self._name,
            revision=plan.revision.number,
            fingerprint=notes.fingerprint(workload, plan.revision),
            snapshot=plan.snapshot.id,
            undo_revision=notes.current_revision(view, workload),
            undo_snapshot=undo_snapshot,
            started_at=deps.clock.now(),
        )
        await self._locks.propose(lambda view: steps.begin_step(view, plan.volumes, held_by, self._mark, record))
        return record

    async def _restore(self, record: RollbackRecord) -> str:
        """Restore the data and the template, and return "". If that fails, restore the present data and return why.

        Raises an error if neither state was reached.
        """
        self._report("rolling back the volumes")
        failure = await self._roll_volumes_to(record.snapshot)
        if not failure:
            try:
                await self._set_template(dry_run=False)
            except RequestRejected as error:
                if error.status >= 500:  # the write may still take effect
                    raise
                failure = error.message
        await self._deps.store.read_barrier()
        if not failure:
            self._report(f"stopping the pods of {self._name}")
            await self._stop_outdated_pods(record)
            return ""
        has_old_template = notes.fingerprint(self._current_workload()) == record.fingerprint
        if has_old_template or await self._roll_volumes_to(record.undo_snapshot):
            raise Unavailable(failure)
        return f"the rollback of {self._name} failed, and its data and template are unchanged: {failure}"

    async def _roll_volumes_to(self, snapshot: str) -> str:
        """Roll every volume to a snapshot, and return a description of the failures."""
        await self._deps.store.read_barrier()
        lock_steps.check_held(self._deps.store.view(), self._plan.volumes, self._mark)
        _, failures = await call_nodes(
            self._deps,
            self._plan.claims,
            SNAPSHOT_ROLL_BACK,
            lambda volume: SnapshotReference(volume=volume, id=snapshot),
            _NODE_SECONDS,
        )
        return describe_failures(failures)

    async def _set_template(self, *, dry_run: bool) -> None:
        """Patch the workload as the caller, so that admission, the audit log and the history apply as usual."""
        workload = self._current_workload()
        patch_type, patch = rollback_patch(codec.to_builtins(workload), self._plan.revision)
        target = self._client.target(workload.api_version, workload.kind, self._namespace, workload.metadata.name)
        content_type = JSON_PATCH if patch_type == "json" else STRATEGIC_MERGE_PATCH
        await self._client.request("PATCH", target, patch, content_type, dryRun="All" if dry_run else "")

    async def _stop_outdated_pods(self, record: RollbackRecord) -> None:
        """Wait until the workload has no pod with other images, and its controllers will not create one."""
        store, clock = self._deps.store, self._deps.clock
        pods = steps.pods_of(store.view(), self._current_workload())
        seconds = max(map(lock_steps.grace_seconds, pods), default=0) + _STOP_MARGIN_SECONDS
        with trio.move_on_after(seconds):
            while not await self._retire_old_templates(record):  # noqa: ASYNC110 (each poll may also write)
                await trio.sleep(_POLL_SECONDS)
            earlier = {pod.metadata.uid for pod in steps.pods_of(store.view(), self._current_workload())}
            while outdated := self._outdated_pods(record, earlier):
                for pod in outdated:
                    await self._locks.propose(partial(steps.delete_pod_step, pod=pod, now=clock.now()))
                await trio.sleep(_POLL_SECONDS)
            return
        raise Unavailable(f"the pods of {self._name} did not stop within {seconds:.0f} s")

    async def _retire_old_templates(self, record: RollbackRecord) -> bool:
        """Return whether the controllers create pods only from the restored template, and take a step towards that."""
        workload = self._restored_workload(record)
        if (workload.status.observed_generation or 0) < (workload.metadata.generation or 0):
            return False
        await self._locks.propose(lambda view: steps.scale_down_step(view, workload))
        return all(
            not each.spec.replicas and (each.status.observed_generation or 0) >= (each.metadata.generation or 0)
            for each in steps.outdated_replica_sets(self._deps.store.view(), workload)
        )

    def _outdated_pods(self, record: RollbackRecord, earlier: set[str]) -> list[Pod]:
        """Return the pods to stop. A later pod is current even if a webhook has changed its images."""
        workload = self._restored_workload(record)
        images = notes.images_of(workload.spec.template.spec)

        def is_earlier(pod: Pod) -> bool:
            if isinstance(workload, StatefulSet):  # it may recreate a pod from its previous revision
                return pod.metadata.labels.get(_REVISION_LABEL) != workload.status.update_revision
            return pod.metadata.uid in earlier

        pods = steps.pods_of(self._deps.store.view(), workload)
        return [pod for pod in pods if is_earlier(pod) and notes.images_of(pod.spec) != images]

    def _restored_workload(self, record: RollbackRecord) -> Workload:
        workload = self._current_workload()
        if notes.fingerprint(workload) != record.fingerprint:
            raise Conflict(f"another client, such as a Git source, changed the image of {self._name} again")
        return workload

    def _current_workload(self) -> Workload:
        planned = self._plan.workload
        workload = self._deps.store.view().get(type(planned), self._namespace, planned.metadata.name)
        if workload is None or workload.metadata.uid != planned.metadata.uid:
            raise Conflict(f"{self._name} was deleted")
        return workload

    async def _record_event(self, event_type: str, reason: str, message: str) -> None:
        await record_event(self._deps, PlannedEvent(self._plan.workload, event_type, reason, message))
