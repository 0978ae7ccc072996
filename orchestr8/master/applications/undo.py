"""Undo a failed or cancelled release, so that the previous version serves.

Only updated objects are restored. New objects stay, and so does all data, because undoing a migration discards writes.
"""

from __future__ import annotations

import copy
from contextlib import suppress

from orchestr8.api.network.ingress import Ingress
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.well_known import NON_REVISION_ANNOTATIONS
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import RELEASE_OUTCOME, revisions_among
from orchestr8.applications.hosts import HostChange, reverted_ingress
from orchestr8.applications.objects import APPLICATION_LABEL, Document
from orchestr8.applications.update import CLAIM, added_port_name
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.command import stop_command
from orchestr8.master.applications.facts import warn_about_unapplied_values
from orchestr8.master.applications.rollout import wait_for_rollout, wait_for_service_rules
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseStage, ReleaseState, load_state
from orchestr8.master.operations.requested import OperationRun, is_transient
from orchestr8.master.status.operation_checks import describe_outages
from orchestr8.master.storage.rollback import notes
from orchestr8.master.storage.rollback.claims import list_snapshots, snapshot_claims

_UNDO_SECONDS = 180.0  # at least, whatever the timeout of the release
_LIST_SECONDS = 5.0
_RUNNING_AGAIN, _STILL_RUNNING = "The previous version is running again", "The previous version is still running"


async def undo_release(run: OperationRun) -> str:
    """Return a sentence about the version that runs now."""
    session = ReleaseSession(run, is_undoing=True)
    state = load_state(session)
    try:
        outcome = await _restore(session, state)
    except Orchestr8Error as error:
        if is_transient(error):
            raise
        outcome = f"The previous version could not be restored: {error.message}"
    await warn_about_unapplied_values(session)
    ingress = session.view.get(Ingress, session.namespace, session.name)
    hosts = [rule.host or "" for rule in ingress.spec.rules] if ingress is not None else []
    has_migrated = state.runs_command and state.stage >= ReleaseStage.COMMAND_STARTED
    may_have_written = has_migrated or state.stage >= ReleaseStage.COMMAND_SUCCEEDED
    outages = await describe_outages(run, await _repair_command(session, state) if may_have_written else "", hosts)
    if outages and outcome in (_RUNNING_AGAIN, _STILL_RUNNING):
        outcome = "The previous version is in place, but no longer works"
    data = "Changes of the release command to data remain" if has_migrated and state.has_restore_point else ""
    if data and not outages:
        command = f"orchestr8 rollout history deploy/{session.name} -n {session.namespace}"
        data += f". For the restore point from before it: {command}"
    return ". ".join(filter(None, (outcome, data, describe_lost_options(session), outages)))


async def _repair_command(session: ReleaseSession, state: ReleaseState) -> str:
    """Return the command that restores the data. An application may also migrate when it starts.

    It names the point, because the default one changes with the next release.
    """
    name, claims = f"deployment/{session.name}", snapshot_claims(session.view, session.namespace)[0]
    if not claims:
        return f"orchestr8 volume restore CLAIM -n {session.namespace} --from latest  # or deploy a fixed version"
    listed, _ = await list_snapshots(session.deps, claims, _LIST_SECONDS)
    since = state.planned_at or session.deps.clock.now()
    snapshots = notes.with_notes(each for found in listed.values() for each in found)
    own = (each for each in snapshots if each.note["workload"] == name and notes.taken_at(each) >= since)
    point = f"--to-point {first.id}" if (first := min(own, key=notes.taken_at, default=None)) else "--with-data"
    return f"orchestr8 rollback {name} -n {session.namespace} {point}  # discards the writes since the release began"


def describe_lost_options(session: ReleaseSession) -> str:
    """Return a sentence if a failed first release has left no Deployment, which is what remembers the options."""
    if session.checkout is not None:  # the source keeps them for the next commit
        return ""
    app = session.request.application
    variables = app.env or app.env_file or app.env_secrets or app.secret_env
    has_options = variables or app.host or app.port or app.volume or app.health_path or session.request.release_command
    if not has_options or session.view.get(Deployment, session.namespace, session.name) is not None:
        return ""
    return f"Deployment {session.name} was not created and none of its options were kept, so repeat them all next time"


async def _restore(session: ReleaseSession, state: ReleaseState) -> str:
    await stop_command(session)
    is_written = state.stage >= ReleaseStage.COMMAND_SUCCEEDED
    before = state.find_previous("Deployment", session.name)
    if before is None or (state.stage >= ReleaseStage.WRITTEN and not state.was_available):
        return ""  # no version was serving, and the new one may still start
    live = await session.find("Deployment", session.name)
    if live is None or (
        state.template and live["spec"]["template"] not in (state.template, before["spec"]["template"])
    ):
        return "Nothing was undone, because another client has changed the Deployment"
    session.run.progress.step("restoring the previous version")
    if is_written:
        for previous in (each for each in state.previous if each["kind"] != CLAIM):
            await _restore_object(session, previous, state)
        await _mark_revision(session, live, state)
    elif state.stops_pods:
        await session.change("Deployment", session.name, lambda each: _restarted(each, before))
    if not state.was_available:
        return ""
    if is_written or state.stops_pods:
        session.start_timeout(_UNDO_SECONDS)
        await wait_for_rollout(session, session.name, before["spec"]["template"] if is_written else None)
        await wait_for_service_rules(session)
    elif not live.get("status", {}).get("availableReplicas"):
        return f"The previous version is unchanged, but has no ready pod: see `orchestr8 why deploy/{session.name}`"
    was_stopped = state.stops_pods or (is_written and before["spec"]["strategy"]["type"] == "Recreate")
    return _RUNNING_AGAIN if was_stopped else _STILL_RUNNING


def _restarted(live: Document, before: Document) -> Document:
    return live | {"spec": live["spec"] | {"replicas": live["spec"]["replicas"] or before["spec"]["replicas"]}}


async def _mark_revision(session: ReleaseSession, deployment: Document, state: ReleaseState) -> None:
    """Record for `rollout history` that the release's revision was undone, if the requester may do so."""
    outcome = "cancelled" if session.run.operation.spec.cancel else "failed"
    with suppress(RequestRejected):
        sets = await session.list_objects("ReplicaSet", labelSelector=f"{APPLICATION_LABEL}={session.name}")
        for each in revisions_among(deployment, sets).values():
            if state.changes_pods and each.template == state.template:
                mark = {"metadata": {"annotations": {RELEASE_OUTCOME: f"{each.number}:{outcome}"}}}
                target = session.target("ReplicaSet", each.metadata["name"])
                await session.client.request("PATCH", target, mark, MERGE_PATCH)


async def _restore_object(session: ReleaseSession, previous: Document, state: ReleaseState) -> None:
    kind, name = previous["kind"], previous["metadata"]["name"]
    has_set_replicas = name == session.name and (state.stops_pods or session.request.application.replicas is not None)

    def restore(live: Document) -> Document:
        if live["metadata"]["uid"] != previous["metadata"]["uid"]:
            return live
        if kind == "Service":
            return _without_added_ports(live, previous)
        if kind == "Ingress":
            if (reverted := reverted_ingress(live, previous, HostChange.of(session.request.application))) is None:
                session.warn(f"the host names were not restored, because another client has changed ingress/{name}")
            return reverted or live
        restored = restored_object(live, previous)
        if kind == "Deployment" and not has_set_replicas:
            restored["spec"]["replicas"] = live["spec"]["replicas"]
        return restored

    await session.change(kind, name, restore)


def _without_added_ports(live: Document, previous: Document) -> Document:
    """A release only adds a port to a Service, so any other difference is the work of another client."""
    earlier = {each["port"] for each in previous["spec"].get("ports", ())}
    ports = live["spec"].get("ports", ())
    kept = [each for each in ports if each["port"] in earlier or each.get("name") != added_port_name(each["port"])]
    return live | {"spec": live["spec"] | {"ports": kept}} if kept else live


def restored_object(live: Document, previous: Document) -> Document:
    """Return the live object with its earlier content and annotations, except for those of the controllers."""
    kept = {
        key: text for key, text in live["metadata"].get("annotations", {}).items() if key in NON_REVISION_ANNOTATIONS
    }
    earlier = previous["metadata"].get("annotations", {})
    annotations = kept | {key: text for key, text in earlier.items() if key not in NON_REVISION_ANNOTATIONS}
    metadata = {key: value for key, value in live["metadata"].items() if key != "annotations"}
    content = {key: copy.deepcopy(value) for key, value in previous.items() if key != "status"}
    status = {"status": live["status"]} if "status" in live else {}
    return content | status | {"metadata": metadata | ({"annotations": annotations} if annotations else {})}
