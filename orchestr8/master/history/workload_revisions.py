"""List the revisions of a Deployment, StatefulSet or DaemonSet, for `orchestr8 rollout undo` and the dashboard.

GET /orchestr8/v1/revisions/NS/PLURAL/NAME      the current revision, then rollback targets, newest healthy first
GET /orchestr8/v1/revisions/NS/PLURAL/NAME/N    the current template and that of N as YAML, and the rollback patch
GET /orchestr8/v1/revisions/NS/applications/NAME    the same for each service of a Compose project's last release

The second response has a ``refusal`` if the patch must not be sent.

Nothing is written here. The caller sends the patch, which is authorized like any other write.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec

from orchestr8.api import application
from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.api.operation import GROUP
from orchestr8.api.workloads import revision_list
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import Document, Revision
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.boundary import application_of
from orchestr8.applications.project_rollback import ServiceRevisions, plan_project_rollback
from orchestr8.applications.rollback import restored_template
from orchestr8.compose.file_versions import rollback_warnings
from orchestr8.errors import Conflict, NotFound
from orchestr8.manifests import yaml_values
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.fairness.executor import TimeSlice
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.history.recorder import History
from orchestr8.master.history.removed_services import check_no_removed_services
from orchestr8.master.history.rollouts import Rollout, rollouts
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.master.storage.restore_points.notes import check_claims_exist
from orchestr8.store.view import View

_KINDS: dict[str, type[Deployment | StatefulSet | DaemonSet]] = {
    "deployments": Deployment,
    "statefulsets": StatefulSet,
    "daemonsets": DaemonSet,
}


class RevisionRow(msgspec.Struct, frozen=True, rename="camel"):
    """One revision of a workload.

    ``author`` and ``since`` describe its most recent rollout. ``healthy_seconds`` is how long all its replicas were
    available, or None if the history no longer covers it. With ``is_older``, it is only a lower bound.
    ``outcome`` is "failed" or "cancelled" if a release has undone it.
    """

    number: int
    is_current: bool
    images: list[str]
    change_cause: str | None
    author: str
    since: dt.datetime | str | None
    healthy_seconds: int | None
    is_older: bool
    outcome: str


async def answer(history: History, deps: FeatureDeps, call: Call) -> Response:
    """Handle a request from a user who may read the workload and its revisions. Raises Forbidden or NotFound."""
    is_project = len(call.rest) == 3 and call.rest[1] == application.PLURAL
    if call.request.method != "GET" or len(call.rest) not in (3, 4) or not (is_project or call.rest[1] in _KINDS):
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name, *requested = call.rest
    call.require(Attributes("get", GROUP if is_project else "apps", plural, namespace=namespace, name=name))
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    await history.catch_up()
    view = deps.store.view()
    if is_project:
        return json_response(await _project_plan(history, deps, call))
    workload = view.get(_KINDS[plural], namespace, name)
    if workload is None:
        raise NotFound(f'{plural}.apps "{name}" not found in namespace "{namespace}"')
    document, revisions = _read_revisions(view, call, workload)
    if requested:
        plan = await _plan_in_thread(document, revisions, requested[0])
        try:
            check_claims_exist(view, workload, revisions[int(requested[0])])
        except Conflict as error:
            plan["refusal"] = error.message
        return json_response(plan)
    past = rollouts(history.revisions, history.notes, workload, deps.clock.now())
    rows = revision_rows(list(revisions.values()), past)
    return json_response({"revisions": rows, "neverServed": _never_served(revisions, rows)})


def _read_revisions(view: View, call: Call, workload: Object) -> tuple[Document, dict[int, Revision]]:
    resource = revision_list.revisions_resource(workload.kind)
    call.require(Attributes("list", "apps", resource, namespace=workload.metadata.namespace))
    document = codec.to_builtins(workload)
    owned_kind = "ReplicaSet" if workload.kind == "Deployment" else "ControllerRevision"
    owned = [codec.to_builtins(each) for each in view.owned_by(workload.metadata) if each.kind == owned_kind]
    return document, revision_list.revisions_among(document, owned)


def _never_served(revisions: dict[int, Revision], rows: Sequence[RevisionRow]) -> list[int]:
    """Earlier releases marked no revision, so a missing mark counts only if the history or an older mark agrees."""
    first_marked = min((each.number for each in revisions.values() if each.has_served), default=math.inf)
    unmarked = (row for row in rows if not revisions[row.number].has_served and not row.healthy_seconds)
    return [
        row.number for row in unmarked if row.number > first_marked or (row.healthy_seconds, row.is_older) == (0, False)
    ]


async def _project_plan(history: History, deps: FeatureDeps, call: Call) -> dict[str, Any]:
    (namespace, _, name), view = call.rest, deps.store.view()
    workloads, services, time_slice = {}, {}, TimeSlice(deps.clock.processor_seconds)
    for workload in ApplicationMembers(view, namespace, name).workloads:
        if isinstance(workload, Deployment | DaemonSet):
            kind, own_name = workload.kind.lower(), workload.metadata.name
            call.require(Attributes("get", "apps", f"{kind}s", namespace=namespace, name=own_name))
            text = f"{kind}/{own_name}"
            document, revisions = _read_revisions(view, call, workload)
            past = rollouts(history.revisions, history.notes, workload, deps.clock.now())
            unserved = _never_served(revisions, revision_rows(list(revisions.values()), past))
            workloads[text], services[text] = workload, ServiceRevisions(document, revisions, unserved)
            await time_slice.pause_if_due()
    plan, steps = plan_project_rollback(name, services), []
    check_no_removed_services(view, history.revisions, namespace, name, plan.released_at)
    warnings = [f"{each} was created by this release, and keeps running as it is" for each in plan.added]
    for text, revision in plan.targets.items():
        document, revisions, _ = services[text]
        if document["spec"].get("paused"):
            raise Conflict(f"{text} is paused; resume it first: orchestr8 rollout resume {text} -n {namespace}")
        check_claims_exist(view, workloads[text], revision)
        warnings += rollback_warnings(revisions, revision.number)
        step = await _plan_in_thread(document, revisions, str(revision.number))
        steps.append(step | {"workload": text, "revision": revision.number, "images": revision.images})
    return {"release": plan.release, "warnings": warnings, "steps": steps}


async def _plan_in_thread(workload: Document, revisions: dict[int, Revision], requested: str) -> dict[str, Any]:
    size_bytes = len(msgspec.json.encode((workload, [each.template for each in revisions.values()])))
    return await run_in_thread_if_large(size_bytes, partial(_rollback_plan, workload, revisions, requested))


async def rollout_times(
    history: History, workload: Deployment | StatefulSet | DaemonSet, now: dt.datetime
) -> list[dt.datetime]:
    """Return when each recorded rollout of the workload began, including rollbacks."""
    await history.catch_up()
    return [each.since for each in rollouts(history.revisions, history.notes, workload, now) if each.since]


def revision_rows(revisions: Sequence[Revision], past: Sequence[Rollout]) -> list[RevisionRow]:
    """Return the current revision first, then those that were healthy, unknown, never healthy and undone."""
    templates = [(codec.to_builtins(each.template), each) for each in past]
    rows = [_row(each, [rollout for template, rollout in templates if template == each.template]) for each in revisions]

    def rank(row: RevisionRow) -> tuple[bool, bool, int, int]:
        health = 0 if row.healthy_seconds else 1 if row.healthy_seconds is None or row.is_older else 2
        return not row.is_current, bool(row.outcome), health, -row.number

    return sorted(rows, key=rank)


def _row(revision: Revision, history_entries: Sequence[Rollout]) -> RevisionRow:
    last = history_entries[-1] if history_entries else None
    return RevisionRow(
        revision.number,
        revision.is_current,
        revision.images,
        revision.change_cause,
        author=last.author if last else "",
        since=(last.since if last else None) or revision.metadata.get("creationTimestamp"),
        healthy_seconds=math.ceil(sum(each.healthy_seconds for each in history_entries)) if history_entries else None,
        is_older=any(each.since is None for each in history_entries),
        outcome=revision.outcome,
    )


def _rollback_plan(workload: Document, revisions: dict[int, Revision], requested: str) -> dict[str, Any]:
    name = f"{workload['kind'].lower()}/{workload['metadata']['name']}"
    number = next((each for each in revisions if str(each) == requested), 0)
    if not number:
        raise NotFound(f"{name} has no revision {requested}")
    patch_type, patch = revision_list.rollback_patch(workload, revision := revisions[number])
    is_application = application_of(workload["metadata"].get("labels") or {})
    return {
        "present": yaml_values.dump(workload["spec"]["template"]),
        "earlier": yaml_values.dump(restored_template(workload, revision) if is_application else revision.template),
        "patchType": patch_type,
        "patch": patch,
    }
