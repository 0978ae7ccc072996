"""Undo a failed or cancelled release, so that the previous release serves.

Updated objects are restored, and a project loses its new services. Claims and databases stay, and so does all data,
because undoing a migration discards writes.
"""

from __future__ import annotations

from orchestr8.api.network.ingress import Ingress
from orchestr8.api.operation import NOTE
from orchestr8.applications.followers import FOLLOWER_KINDS
from orchestr8.applications.hosts import ingress_hosts, removes_host
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import PlannedWorkload, Removal, object_key
from orchestr8.applications.update import CLAIM
from orchestr8.errors import Orchestr8Error
from orchestr8.master.applications.command import stop_command
from orchestr8.master.applications.facts import warn_about_unapplied_values
from orchestr8.master.applications.last_served import has_served
from orchestr8.master.applications.rollout import wait_for_service_rules
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseStage, ReleaseState, load_state
from orchestr8.master.applications.undo_objects import restore_object
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.applications.writing import remove_objects
from orchestr8.master.operations.requested import OperationRun, is_transient
from orchestr8.master.state.application_members import ApplicationMembers, find_application
from orchestr8.master.status.operation_checks import describe_earlier_failures, describe_outages
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import list_snapshots, snapshot_claims

_UNDO_SECONDS = 180.0  # at least, whatever the timeout of the release
_LIST_SECONDS = 5.0
_RUNNING_AGAIN = "The previous release is running again"
_STILL_RUNNING = "The previous release is still running"


async def undo_release(run: OperationRun) -> str:
    """Return a sentence about the version that runs now."""
    session = ReleaseSession(run, is_undoing=True)
    state = load_state(session)
    try:
        outcome = await _restore(session, state)
    except Orchestr8Error as error:
        if is_transient(error):
            raise
        outcome = f"The previous release could not be restored: {error.message}"
    await warn_about_unapplied_values(session)
    ingress = session.view.get(Ingress, session.namespace, state.ingress)
    hosts = [rule.host or "" for rule in ingress.spec.rules] if ingress is not None else []
    has_migrated = state.runs_command and state.stage >= ReleaseStage.COMMAND_STARTED
    has_migrated |= state.stage >= ReleaseStage.SNAPSHOTTED and any(kind == "Job" for kind, _ in state.restarted)
    may_have_written = has_migrated or state.stage >= ReleaseStage.COMMAND_SUCCEEDED
    outages = await describe_outages(run, await repair_command(session, state) if may_have_written else "", hosts)
    if outages and outcome in (_RUNNING_AGAIN, _STILL_RUNNING):
        outcome = "The previous release is in place, but no longer works"
    elif outcome in (_RUNNING_AGAIN, _STILL_RUNNING) and (failures := await describe_earlier_failures(run, hosts)):
        outcome += f". {failures}"
    writer = "the release command" if state.runs_command else "the project's jobs"
    data = f"Changes of {writer} to data remain" if has_migrated and state.has_restore_point else ""
    if data and not outages:
        workload = _point_workload(state).replace("deployment/", "deploy/")
        command = f"orchestr8 rollout history {workload} -n {session.namespace}"
        data += f". For the restore point from before it: {command}"
    return ". ".join(filter(None, (outcome, data, describe_kept_options(session), outages)))


def _point_workload(state: ReleaseState) -> str:
    """Return the workload under whose name the restore point was taken."""
    servers = (key for key in state.restarted if key[0] != "Job")
    kind, name = state.restore_point.workload if state.restore_point else next(servers, ("Deployment", state.main))
    return f"{kind.lower()}/{name}"


async def repair_command(session: ReleaseSession, state: ReleaseState) -> str:
    """Return the command that restores the data. An application may also migrate when it starts.

    It names the point, because the default one changes with the next release.
    """
    name, claims = _point_workload(state), snapshot_claims(session.view, session.namespace)[0]
    if not claims:
        return f"orchestr8 volume restore CLAIM -n {session.namespace} --from latest  # or deploy a fix"
    listed, _ = await list_snapshots(session.deps, claims, _LIST_SECONDS)
    snapshots = notes.with_notes(each for found in listed.values() for each in found)
    own = (each for each in snapshots if each.note["workload"] == name and notes.taken_at(each) >= state.planned_at)
    point = f"--to-point {first.id}" if (first := min(own, key=notes.taken_at, default=None)) else "--with-data"
    return f"orchestr8 rollback {name} -n {session.namespace} {point}  # discards the writes since the release began"


def describe_kept_options(session: ReleaseSession) -> str:
    """Return a sentence if a first release has failed without a workload. One of its options may be the cause."""
    view, namespace, name = session.view, session.namespace, session.name
    app = find_application(view, namespace, name)
    if app is None or not app.status.kept_options or ApplicationMembers(view, namespace, name).workloads:
        return ""
    return f"The next deploy keeps these options. To discard them: orchestr8 delete app {name} -n {namespace}"


async def _restore(session: ReleaseSession, state: ReleaseState) -> str:
    await stop_command(session)
    session.start_timeout(_UNDO_SECONDS)
    # The services that a project's release command needs are written before it runs.
    is_written = state.stage >= (ReleaseStage.SNAPSHOTTED if state.project else ReleaseStage.COMMAND_SUCCEEDED)
    before = state.find_previous("Deployment", state.main)
    if state.stops_pods and before is not None and (not is_written or session.request.up or not state.was_available):
        await session.change("Deployment", state.main, lambda each: restarted(each, before))
    if session.request.up is not None:
        return "As in Docker, nothing was undone" if state.was_available else ""
    if not state.previous and not state.created:  # another client has taken over
        return ""
    if not state.was_available and (not before or state.project or state.stage >= ReleaseStage.WRITTEN):
        return ""  # no version was serving, and the new one may still start
    live = await session.find("Deployment", state.main)
    if (
        before
        and not state.project
        and (
            live is None
            or (state.template and live["spec"]["template"] not in (state.template, before["spec"]["template"]))
        )
    ):
        return "Nothing was undone, because another client has changed the Deployment"
    session.run.progress.step("restoring the previous release")
    if is_written:
        await _remove_new_objects(session, state)
        for previous in (each for each in state.previous if each["kind"] != CLAIM):
            await restore_object(session, previous, state)
    if not state.was_available:
        return ""
    earlier = state.find_previous("Ingress", state.ingress)
    if removes_host(state.hosts, earlier):  # the release has announced the removal
        hosts = ingress_hosts(await session.find("Ingress", state.ingress))
        session.run.print(NOTE, f"After the undo, the host names are {', '.join(hosts)}.")
    if not (is_written or state.stops_pods):
        if live is None or live.get("status", {}).get("availableReplicas"):
            return _STILL_RUNNING
        return (
            "The previous release is unchanged, but has no ready pod: see "
            f"`orchestr8 why deploy/{state.main} -n {session.namespace}`"
        )
    return await _wait_for_previous(session, state, is_written=is_written)


async def _wait_for_previous(session: ReleaseSession, state: ReleaseState, *, is_written: bool) -> str:
    """A Job is not awaited, and neither is a service that had never worked."""
    awaited = [
        each
        for each in state.previous
        if each["kind"] in ("Deployment", "DaemonSet")
        if (await _should_serve(session, each) if state.project else each["metadata"]["name"] == state.main)
    ]
    services = [PlannedWorkload(title=each["metadata"]["name"], objects=[each]) for each in awaited if state.project]
    waiter = WorkloadWaiter(session, services, [each.key for each in services])
    for each in awaited:
        await waiter.wait(object_key(each), template=each["spec"]["template"] if is_written else None)
    await wait_for_service_rules(session)
    if state.main and (main := await session.find("Deployment", state.main)) and not main["spec"]["replicas"]:
        return f"The previous release is in place, but {state.main} is scaled to zero"
    others = {each.key for each in state.project.workloads} - {*map(object_key, awaited)} if state.project else set()
    for kind, name in sorted(others - {*state.created}):
        other = await session.find(kind, name) if kind == "Deployment" else None
        if other and other["spec"]["replicas"] and not other.get("status", {}).get("availableReplicas"):
            return f"The previous release is in place, but {name} has no ready pod"
    recreates = any(each["spec"].get("strategy", {}).get("type") == "Recreate" for each in awaited)
    return _RUNNING_AGAIN if state.stops_pods or (is_written and recreates) else _STILL_RUNNING


async def _should_serve(session: ReleaseSession, previous: Document) -> bool:
    """The release may have started a service that was stopped."""
    live = await session.find(*object_key(previous)) or previous
    return has_served(session.view, previous | {"spec": live["spec"]})


async def _remove_new_objects(session: ReleaseSession, state: ReleaseState) -> None:
    """A removed Job runs again with the next deploy. An update keeps it, because the next update copies it."""
    planned = set(map(object_key, state.project.objects)) if state.project and not session.request.images else set()
    if session.request.application.edit:
        planned |= {key for key in state.created if key[0] in FOLLOWER_KINDS and not state.project}
    earlier = {each["metadata"]["uid"] for each in state.previous}
    found = [await session.find(*key) for key in state.created if key in planned and key[0] != CLAIM]
    await remove_objects(
        session, [Removal.of(each) for each in found if each and each["metadata"]["uid"] not in earlier]
    )


def restarted(live: Document, before: Document) -> Document:
    return live | {"spec": live["spec"] | {"replicas": live["spec"]["replicas"] or before["spec"]["replicas"]}}
