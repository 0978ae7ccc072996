"""Put the steps of an undo in order, for each kind of source and for the release's position. Pure.

Claims and databases stay, and so does all data, because undoing a migration discards writes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.service import Service
from orchestr8.api.well_known import NON_REVISION_ANNOTATIONS
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.followers import FOLLOWER_KINDS
from orchestr8.applications.hosts import removes_host
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.plan import ObjectKey, ReleasePlan, Removal
from orchestr8.applications.update import CLAIM
from orchestr8.master.applications.state import ReleaseStage, ReleaseState, UndoStep
from orchestr8.master.applications.steps.migration import StopDeployment
from orchestr8.master.applications.steps.undo_objects import (
    CreateAgain,
    RemoveAddedPorts,
    RemoveCreated,
    RestoreDeployment,
    RestoreHosts,
    RestoreObject,
    StartPrevious,
)
from orchestr8.master.applications.steps.undo_outcomes import (
    AnnounceUndo,
    Conclude,
    PrintHosts,
    ReportUntouched,
    StopIfReplaced,
    WaitForPrevious,
    WaitForPreviousServices,
)
from orchestr8.master.applications.typed import as_object

_ANY_NUMBER = range(2**31)
# The next release removes the fields that the last applied manifest has and its own lacks, so that is restored too.
_KEPT_IF_APPLIED = frozenset(NON_REVISION_ANNOTATIONS) - {LAST_APPLIED}


def container_undo_steps(app: DeployOptions, state: ReleaseState) -> Iterator[UndoStep]:
    before, has_served = state.previous_main, state.previous.has_served
    is_written, was_stopped = state.stage >= ReleaseStage.COMMAND_SUCCEEDED, state.includes(StopDeployment)
    if not (is_written and has_served):
        yield from _start_previous(state)
    if _is_taken_over(state):
        return
    if not has_served and (before is None or state.stage >= ReleaseStage.WRITTEN):
        return  # the new version may still start
    if before is not None:
        yield StopIfReplaced(before, state.template)
    yield AnnounceUndo()
    if is_written:
        yield from _remove_created(state, [key for key in state.created if app.edit and key[0] in FOLLOWER_KINDS])
        for each in _restored_objects(state):
            yield RemoveAddedPorts(each) if isinstance(each, Service) else _restore_edited(app, state, each)
    if has_served:
        awaited = [before] if before else []
        wait = WaitForPrevious(workloads=awaited, main=state.main, restored=is_written, was_stopped=was_stopped)
        yield from _report(state, wait)


def project_undo_steps(
    app: DeployOptions, plan: ReleasePlan, state: ReleaseState, removable: Collection[ObjectKey]
) -> Iterator[UndoStep]:
    """The undo deletes those of the ``removable`` objects that the release has created."""
    # The services that the release command needs are written before it runs.
    is_written, has_served = state.stage >= ReleaseStage.SNAPSHOTTED, state.previous.has_served
    if not (is_written and has_served):
        yield from _start_previous(state)
    if _is_taken_over(state) or not has_served:
        return
    previous, replaced = _restored_objects(state), set(plan.replaced)
    yield AnnounceUndo()
    if is_written:
        yield from _remove_created(state, [key for key in state.created if key in removable])
        for each in previous:
            if Removal(*_key_of(each), each.metadata.uid) in replaced:
                yield CreateAgain(each)
            is_applied = _key_of(each) in plan.applied
            yield _restore_applied(plan, state, each) if is_applied else _restore_edited(app, state, each)
    existing = (each.key for each in plan.workloads if each.key not in state.created)
    wait = WaitForPreviousServices(
        workloads=[each for each in previous if isinstance(each, Deployment | DaemonSet)],
        main=state.main,
        others=[name for kind, name in existing if kind == "Deployment"],
        restored=is_written,
        was_stopped=state.includes(StopDeployment),
    )
    yield from _report(state, wait)


def compose_up_undo_steps(state: ReleaseState) -> Iterator[UndoStep]:
    yield from _start_previous(state)
    if state.previous.has_served:
        yield Conclude("As in Docker, nothing was undone")


def _start_previous(state: ReleaseState) -> Iterator[UndoStep]:
    if state.includes(StopDeployment) and (before := state.previous_main):
        yield StartPrevious(before)


def _is_taken_over(state: ReleaseState) -> bool:
    """A release forgets its changes once another client has replaced one of its pod templates."""
    return not state.previous.documents and not state.created


def _remove_created(state: ReleaseState, keys: list[ObjectKey]) -> Iterator[UndoStep]:
    if keys := [key for key in keys if key[0] != CLAIM]:
        yield RemoveCreated(keys, {Removal.of(each).uid for each in state.previous.documents})


def _restored_objects(state: ReleaseState) -> list[Object]:
    return [as_object(each) for each in state.previous.documents if each["kind"] != CLAIM]


def _restore_edited(app: DeployOptions, state: ReleaseState, previous: Object) -> UndoStep:
    """Return the step for an object that the release has read, changed and replaced."""
    if isinstance(previous, Ingress):
        return RestoreHosts(previous, state.hosts)
    if not isinstance(previous, Deployment):
        return RestoreObject(previous, NON_REVISION_ANNOTATIONS)
    scaled = {each.name for each in app.edit.workers} if app.edit else set()
    if state.includes(StopDeployment) or app.replicas is not None:
        scaled.add(state.main)
    own_replicas = _ANY_NUMBER if previous.metadata.name in scaled else ()
    return RestoreDeployment(previous, NON_REVISION_ANNOTATIONS, own_replicas, _key_of(previous) in state.restarted)


def _restore_applied(plan: ReleasePlan, state: ReleaseState, previous: Object) -> UndoStep:
    """Return the step for an object into which the release has merged a manifest."""
    if not isinstance(previous, Deployment):
        return RestoreObject(previous, _KEPT_IF_APPLIED)
    planned: Deployment = codec.from_builtins("Deployment", plan.workload(_key_of(previous)).objects[-1])
    # A stopped service stays started, because a user's `scale` to the same number has left no trace.
    own_replicas = (0, planned.spec.replicas or 0) if previous.spec.replicas else ()
    return RestoreDeployment(previous, _KEPT_IF_APPLIED, own_replicas, _key_of(previous) in state.restarted)


def _report(state: ReleaseState, wait: WaitForPrevious) -> Iterator[UndoStep]:
    if removes_host(state.hosts, state.previous_ingress):
        yield PrintHosts(state.ingress)
    yield wait if wait.restored or wait.was_stopped else ReportUntouched(state.main)


def _key_of(obj: Object) -> ObjectKey:
    return obj.kind, obj.metadata.name
