"""Undo a failed or cancelled release, so that the previous release serves.

The planner chooses the steps (planners/undo_schedules.py). This module runs them, and reports what they cannot undo.
"""

from __future__ import annotations

from collections.abc import Iterable
from shlex import quote

from orchestr8.api.network.ingress import Ingress
from orchestr8.api.operation import CLAIM
from orchestr8.applications.boundary import APPLICATION, DATABASE, Ref, Scope
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.applications.command import stop_command
from orchestr8.master.applications.facts import warn_about_unapplied_values
from orchestr8.master.applications.planners.selection import planner_for
from orchestr8.master.applications.record import ReleaseRecord, load_record
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseStage, UndoStep
from orchestr8.master.applications.steps.migration import StartCommand
from orchestr8.master.applications.steps.undo_outcomes import RUNNING_AGAIN, STILL_RUNNING
from orchestr8.master.operations.requested import OperationRun, is_transient
from orchestr8.master.state.application_members import ApplicationMembers, find_application
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.status.operation_checks import describe_earlier_failures, describe_outages
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import claims_of_point, list_snapshots, snapshot_claims

_UNDO_SECONDS = 180.0  # at least, whatever the timeout of the release
_LIST_SECONDS = 5.0


async def undo_release(run: OperationRun) -> str:
    """Return a sentence about the version that runs now."""
    session = ReleaseSession(run, is_undoing=True)
    record = load_record(session)
    planner = planner_for(session, session.request, record)
    state = record.to_state(planner.steps(record))
    try:
        outcome = await _run_steps(session, planner.undo_steps(state))
    except Orchestr8Error as error:
        if is_transient(error):
            raise
        outcome = f"The previous release could not be restored: {error.message}"
    await warn_about_unapplied_values(session)
    ingress = session.view.get(Ingress, session.namespace, state.ingress)
    hosts = [rule.host or "" for rule in ingress.spec.rules] if ingress is not None else []
    may_have_run_job = state.stage >= ReleaseStage.SNAPSHOTTED and any(kind == "Job" for kind, _ in state.restarted)
    has_migrated = state.has_completed(StartCommand) or may_have_run_job
    may_have_written = has_migrated or state.stage >= ReleaseStage.COMMAND_SUCCEEDED
    outages = await describe_outages(run, await repair_command(session, record) if may_have_written else "", hosts)
    if outages and outcome in (RUNNING_AGAIN, STILL_RUNNING):
        outcome = "The previous release is in place, but no longer works"
    elif outcome in (RUNNING_AGAIN, STILL_RUNNING) and (failures := await describe_earlier_failures(run, hosts)):
        outcome += f". {failures}"
    writer = "the release command" if state.includes(StartCommand) else "the project's jobs"
    data = f"Changes of {writer} to data remain" if has_migrated and state.restore_point else ""
    if data and not outages:
        workload = str(_point_workload(record)).replace("deployment/", "deploy/")
        command = f"orchestr8 rollout history {quote(workload)} -n {session.namespace}"
        data += f". For the restore point from before it: {command}"
    return ". ".join(filter(None, (outcome, data, describe_kept_options(session), outages)))


def _point_workload(record: ReleaseRecord) -> Ref:
    """Return the workload under whose name the restore point was taken."""
    servers = (key for key in record.restarted if key[0] != "Job")
    return Ref(*(record.restore_point.workload if record.restore_point else next(servers, ("Deployment", record.main))))


async def repair_command(session: ReleaseSession, record: ReleaseRecord) -> str:
    """Return the command that restores the data. An application may also migrate when it starts.

    It names the point, because the default one changes with the next release. The damage may be in shared data, so it
    includes that data, and names the other users.
    """
    view, namespace, workload = session.view, session.namespace, _point_workload(record)
    boundaries = boundaries_in(view, namespace)
    scope = boundaries.owner_of(workload) or Scope(APPLICATION, session.name)
    claims, _ = snapshot_claims(view, namespace, claims_of_point(view, namespace, scope))
    if not claims:  # the latest backup may already have the damage
        return f"orchestr8 volume list-backups CLAIM -n {namespace}  # restore one from before the release"
    shared = boundaries.of(scope).shared if scope.kind != DATABASE else {}
    parts = sorted({part for each in claims if (part := shared.get(Ref(CLAIM, each.claim.metadata.name)))})
    included = "".join(f" --include {quote(each.name)}" for each in parts)
    cost = "discards the writes since the release began"
    if users := sorted({str(user) for each in parts for user in each.users}):
        cost += f", also those of {', '.join(users)}"
    listed, _ = await list_snapshots(session.deps, claims, _LIST_SECONDS)
    snapshots = notes.with_notes(each for found in listed.values() for each in found)
    own = (
        each
        for each in snapshots
        if each.note["workload"] == str(workload) and notes.taken_at(each) >= record.planned_at
    )
    option = f"--to-point {quote(first.id)}" if (first := min(own, key=notes.taken_at, default=None)) else "--with-data"
    return f"orchestr8 rollback {quote(str(workload))} -n {namespace} {option}{included}  # {cost}"


def describe_kept_options(session: ReleaseSession) -> str:
    """Return a sentence if a first release has failed without a workload. One of its options may be the cause."""
    view, namespace, name = session.view, session.namespace, session.name
    app = find_application(view, namespace, name)
    if app is None or not app.status.kept_options or ApplicationMembers(view, namespace, name).workloads:
        return ""
    return f"The next deploy keeps these options. To discard them: orchestr8 delete app {quote(name)} -n {namespace}"


async def _run_steps(session: ReleaseSession, steps: Iterable[UndoStep]) -> str:
    await stop_command(session)
    session.start_timeout(_UNDO_SECONDS)
    for step in steps:
        get_logger().debug("running a step of an undo", operation=session.run.operation.name, step=step.describe())
        if (outcome := await step.run(session)) is not None:
            return outcome
    return ""
