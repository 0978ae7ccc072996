"""List the revisions of a Deployment, StatefulSet or DaemonSet, and suggest the one to roll back to.

GET /orchestr8/v1/revisions/NS/PLURAL/NAME      the current revision, then rollback targets, newest healthy first
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.workloads import revision_list
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.boundary import application_of
from orchestr8.applications.version_names import revision_version
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.history.recorder import History
from orchestr8.master.history.rollouts import Rollout, rollouts
from orchestr8.master.storage.restore_points.notes import WORKLOAD_TYPES, Workload, name_of, revisions_of
from orchestr8.store.view import View

ROLLED_BACK = "rolled back"


class RevisionRow(msgspec.Struct, frozen=True, rename="camel"):
    """One revision of a workload.

    ``author`` and ``since`` describe its most recent rollout. ``healthy_seconds`` is how long all its replicas were
    available, or None if the history no longer covers it. With ``is_older``, it is only a lower bound.
    ``outcome`` is "failed" or "cancelled" if a release has undone it, and "rolled back" if a user has.
    """

    number: int
    is_current: bool
    images: list[str]
    version: str
    change_cause: str | None
    created_at: str | None
    author: str
    since: dt.datetime | str | None
    healthy_seconds: int | None
    is_older: bool
    outcome: str


async def answer(history: History, deps: FeatureDeps, call: Call) -> Response:
    """Handle a request from a user who may read the workload and its revisions. Raises Forbidden or NotFound."""
    if call.request.method != "GET" or len(call.rest) != 3 or call.rest[1] not in WORKLOAD_TYPES:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name = call.rest
    call.require(Attributes("get", "apps", plural, namespace=namespace, name=name))
    if not accepts_stale(call.request):
        await deps.store.read_barrier()
    await history.catch_up()
    if (workload := deps.store.view().get(WORKLOAD_TYPES[plural], namespace, name)) is None:
        raise NotFound(f'{plural}.apps "{name}" not found in namespace "{namespace}"')
    call.require(Attributes("list", "apps", revision_list.revisions_resource(workload.kind), namespace=namespace))
    known = WorkloadRevisions(history, deps.store.view(), workload, deps.clock.now())
    return json_response({"revisions": known.rows, "neverServed": known.never_served, "suggested": known.suggested})


class WorkloadRevisions:
    """A workload's revisions, with what the history knows about each."""

    def __init__(self, history: History, view: View, workload: Workload, now: dt.datetime) -> None:
        self.workload, self.revisions = workload, revisions_of(view, workload)
        past = rollouts(history.revisions, history.notes, workload, now)
        self.rows = revision_rows(list(self.revisions.values()), past)

    @property
    def never_served(self) -> list[int]:
        """Earlier releases marked no revision, so a missing mark counts only if the history or an older mark agrees."""
        first_marked = min((each.number for each in self.revisions.values() if each.has_served), default=math.inf)
        unmarked = (row for row in self.rows if not self.revisions[row.number].has_served and not row.healthy_seconds)
        return [
            row.number
            for row in unmarked
            if row.number > first_marked or (row.healthy_seconds, row.is_older) == (0, False)
        ]

    @property
    def suggested(self) -> int | None:
        """Return the best earlier revision. It was never undone, and for an application it has served."""
        unserved = self.never_served if application_of(self.workload.metadata.labels) else ()
        return next((e.number for e in self.rows if not (e.is_current or e.outcome or e.number in unserved)), None)

    def describe_no_suggestion(self) -> str:
        name, others = name_of(self.workload), [each for each in self.rows if not each.is_current]
        if not others:
            deleted = ": they were deleted, for example to free disk space. Deploy the earlier release again"
            return f"{name} has no earlier revision{deleted if max(self.revisions, default=0) > 1 else ''}"
        anyway = "to use one anyway, add --to-revision N"
        if all(each.outcome for each in others):
            return f"{name} has no earlier revision that was released and not rolled back: {anyway}"
        return f"no earlier revision of {name} has served: {anyway}"


async def rollout_times(
    history: History, workload: Deployment | StatefulSet | DaemonSet, now: dt.datetime
) -> list[dt.datetime]:
    """Return when each recorded rollout of the workload began, including rollbacks."""
    await history.catch_up()
    return [each.since for each in rollouts(history.revisions, history.notes, workload, now) if each.since]


def revision_rows(revisions: Sequence[Revision], past: Sequence[Rollout]) -> list[RevisionRow]:
    """Return the current revision first, then those that were healthy, unknown, never healthy and undone."""
    templates = [(codec.to_builtins(each.template), each) for each in past]
    rows = [
        _row(each, [rollout for template, rollout in templates if template == each.template], revisions)
        for each in revisions
    ]

    def rank(row: RevisionRow) -> tuple[bool, bool, int, int]:
        health = 0 if row.healthy_seconds else 1 if row.healthy_seconds is None or row.is_older else 2
        return not row.is_current, bool(row.outcome), health, -row.number

    return sorted(rows, key=rank)


def _row(revision: Revision, history_entries: Sequence[Rollout], revisions: Sequence[Revision]) -> RevisionRow:
    is_rolled_back = not revision.is_current and revision_list.was_rolled_back(revision, revisions)
    last = history_entries[-1] if history_entries else None
    return RevisionRow(
        revision.number,
        revision.is_current,
        revision.images,
        revision_version(revision),
        revision.change_cause,
        created_at=revision.metadata.get("creationTimestamp"),
        author=last.author if last else "",
        since=(last.since if last else None) or revision.metadata.get("creationTimestamp"),
        healthy_seconds=math.ceil(sum(each.healthy_seconds for each in history_entries)) if history_entries else None,
        is_older=any(each.since is None for each in history_entries),
        outcome=revision.outcome or (ROLLED_BACK if is_rolled_back else ""),
    )
