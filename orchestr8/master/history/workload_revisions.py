"""List the revisions of a Deployment, StatefulSet or DaemonSet, for `orchestr8 rollout undo` and the dashboard.

GET /orchestr8/v1/revisions/NS/PLURAL/NAME      the current revision, then rollback targets, newest healthy first
GET /orchestr8/v1/revisions/NS/PLURAL/NAME/N    the current template and that of N as YAML, and the rollback patch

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

from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.workloads import revision_list
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import Document, Revision
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Conflict, NotFound
from orchestr8.manifests import yaml_values
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.history.recorder import History
from orchestr8.master.history.rollouts import Rollout, rollouts
from orchestr8.master.storage.rollback.notes import check_claims_exist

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
    if call.request.method != "GET" or len(call.rest) not in (3, 4) or call.rest[1] not in _KINDS:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name, *requested = call.rest
    kind = _KINDS[plural].__name__
    call.require(Attributes("get", "apps", plural, namespace=namespace, name=name))
    call.require(Attributes("list", "apps", revision_list.revisions_resource(kind), namespace=namespace))
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    await history.catch_up()
    view = deps.store.view()
    workload = view.get(_KINDS[plural], namespace, name)
    if workload is None:
        raise NotFound(f'{plural}.apps "{name}" not found in namespace "{namespace}"')
    document = codec.to_builtins(workload)
    owned_kind = "ReplicaSet" if kind == "Deployment" else "ControllerRevision"
    owned = [codec.to_builtins(each) for each in view.owned_by(workload.metadata) if each.kind == owned_kind]
    revisions = revision_list.revisions_among(document, owned)
    if requested:
        size_bytes = len(msgspec.json.encode((document, [each.template for each in revisions.values()])))
        plan = await run_in_thread_if_large(size_bytes, partial(_rollback_plan, document, revisions, requested[0]))
        try:
            check_claims_exist(view, workload, revisions[int(requested[0])])
        except Conflict as error:
            plan["refusal"] = error.message
        return json_response(plan)
    past = rollouts(history.revisions, history.notes, workload, deps.clock.now())
    return json_response({"revisions": revision_rows(list(revisions.values()), past)})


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
    patch_type, patch = revision_list.rollback_patch(workload, revisions[number])
    return {
        "present": yaml_values.dump(workload["spec"]["template"]),
        "earlier": yaml_values.dump(revisions[number].template),
        "patchType": patch_type,
        "patch": patch,
    }
