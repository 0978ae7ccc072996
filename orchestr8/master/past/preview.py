"""Describe the plan of a rewind for the command line and the dashboard. They show its times in the user's zone."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

import msgspec

from orchestr8.api.operation import CLAIM, RewindParameters
from orchestr8.api.workloads.revision_list import Document
from orchestr8.applications.boundary import DATABASE, WORKLOAD_KINDS, Ref
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.rollback import restored_template
from orchestr8.manifests import yaml_values
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.hosts import check_returning_hosts
from orchestr8.master.past.objects import TemplateChange, document_version
from orchestr8.master.past.plan import RewindPlan
from orchestr8.master.past.planner import workload_permission
from orchestr8.master.past.versions import label_of
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.recovery.instants import DataSpan, describe_gap, group_of
from orchestr8.master.storage.recovery.versions import present_span, snapshot_volume
from orchestr8.master.storage.restore_points.claims import call_nodes
from orchestr8.rpc.methods.volumes import SNAPSHOT_CHANGES, ChangeSummary, SnapshotReference
from orchestr8.store.command import Key
from orchestr8.util.clock import LONG_AGO

_CHANGES_SECONDS = 10.0


class _Preview(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    pass


class TemplatePreview(_Preview, frozen=True):
    """``present`` and ``earlier`` are the pod templates as YAML."""

    workload: str
    revision: int
    version: str
    present: str
    earlier: str


class DataPreview(_Preview, frozen=True):
    """``database`` is the one that stores its data in the claim. ``files`` has the changes since a restore point.

    The claim had the same data from ``at`` until at least ``until``.
    """

    claim: str
    database: str
    at: dt.datetime
    until: dt.datetime
    origin: str
    files: ChangeSummary | None = None


class SharedPreview(_Preview, frozen=True):
    name: str
    users: list[str]
    is_included: bool


class RewindPreview(_Preview, frozen=True):
    """The objects return to ``at`` if the plan ``uses_history``, and otherwise only the ``templates`` do.

    ``change`` is what followed the restore point. ``gap`` says how far apart the data of the ``applications`` will be,
    including the claims that stay as they are. Those that go back would have the same time at ``agrees_at``. A plan
    with a ``refusal`` can run only if more of its ``shared`` parts are included.
    """

    token: str
    scope: str
    at: dt.datetime | None
    uses_history: bool
    change: str
    later_point: str
    changes: list[str]
    templates: list[TemplatePreview]
    data: list[DataPreview]
    gap: str
    applications: list[str]
    agrees_at: dt.datetime | None
    shared: list[SharedPreview]
    remarks: list[str]
    is_partial: bool
    restarted: list[str]
    pauses_branch: bool
    refusal: str
    warnings: list[str]


async def describe_plan(api: RequesterApi, plan: RewindPlan, parameters: RewindParameters) -> RewindPreview:
    check_returning_hosts(api, plan.changes)
    if parameters.rolls_out and api.may(workload_permission("patch", api.namespace, plan.subject.target)):
        # Admission may refuse the templates, or warn about the options that they lack.
        for change in plan.changes:
            await change.send(api, dry_run=True)
    templates = [each for each in plan.changes if isinstance(each, TemplateChange) and each.revision]
    files, moment = await _changed_files(api, plan), plan.moment
    spans = plan.data.spans(moment.at)
    users = {user for each in plan.claims for user in group_of(api.view, api.namespace, each).users}
    return RewindPreview(
        token=plan.token,
        scope=str(plan.subject.scope),
        at=moment.at,
        uses_history=moment.revisions is None,
        change=moment.change,
        later_point=moment.later_point,
        changes=[each.describe() for each in plan.changes],
        templates=[await _describe_template(plan, each) for each in templates],
        data=[
            DataPreview(
                claim=e.claim,
                database=_database_in(api, plan, e.claim),
                at=e.at,
                until=span.until,
                origin=e.origin,
                files=files.get(e.claim),
            )
            for e, span in zip(plan.data.items, spans, strict=True)
        ],
        gap=describe_gap([*spans, *_kept_spans(api, plan)]) if spans and parameters.data else "",
        applications=sorted(map(str, users)),
        agrees_at=_agreeing_time(plan),
        shared=[
            SharedPreview(name=name, users=[*map(str, part.users)], is_included=name in plan.sharing.included)
            for name, part in sorted(plan.shared.items())
        ],
        remarks=plan.remarks,
        is_partial=bool(plan.data.kept or plan.left_alone),
        restarted=[label_of(key) for key in plan.workloads if plan.wanted.get(key, True)],
        pauses_branch=plan.pauses_branch,
        refusal=plan.refusal,
        warnings=list(api.warnings),
    )


def _kept_spans(api: RequesterApi, plan: RewindPlan) -> Iterator[DataSpan]:
    """Yield the claims that keep their present data beside those that go back.

    A claim that the application will no longer use does not count, such as that of a database's other major version.
    """
    view, namespace, restored = api.view, api.namespace, {each.claim for each in plan.data.items}
    if plan.subject.scope.kind == DATABASE:
        related = {claim for each in plan.claims for claim in group_of(view, namespace, each).claims} - {*plan.claims}
    else:
        related = set(boundaries_in(view, namespace).of(plan.subject.scope).claims) - {*plan.later_claims}
    for claim in sorted(related - restored):
        yield from filter(None, [present_span(view, namespace, claim, api.deps.clock.now())])


def _agreeing_time(plan: RewindPlan) -> dt.datetime | None:
    """Offer no time at which a part of the site did not exist yet, as during the first release."""
    if (at := plan.moment.at) is None or plan.moment.data is None or plan.moment.data.is_undo:
        return None
    parts = (each for key, each in plan.wanted.items() if each and key.kind in (*WORKLOAD_KINDS, "Service", "Ingress"))
    created = (dt.datetime.fromisoformat(each["metadata"]["creationTimestamp"]) for each in parts)
    return plan.data.agreeing_time(at, max(created, default=LONG_AGO))


def _database_in(api: RequesterApi, plan: RewindPlan, claim: str) -> str:
    key = Key(CLAIM, api.namespace, claim)
    if stored := api.view.stored(*key):
        return stored.obj.metadata.labels.get(DATABASE_LABEL, "")
    deleted = plan.wanted.get(key)
    return str(deleted["metadata"].get("labels", {}).get(DATABASE_LABEL, "")) if deleted else ""


async def _describe_template(plan: RewindPlan, change: TemplateChange) -> TemplatePreview:
    live, revision = change.live, (plan.moment.revisions or {})[Ref(change.key.kind, change.key.name)]
    both: tuple[Document, ...] = (live["spec"]["template"], restored_template(live, revision))
    present, earlier = await run_in_thread_if_large(
        len(msgspec.json.encode(both)), lambda: [*map(yaml_values.dump, both)]
    )
    version = document_version(change.body)
    return TemplatePreview(
        workload=label_of(change.key), revision=change.revision, version=version, present=present, earlier=earlier
    )


async def _changed_files(api: RequesterApi, plan: RewindPlan) -> dict[str, ChangeSummary]:
    """Compare the volumes with the restore point that the user has named. A volume that does not answer is left out."""
    point = plan.moment.data.point if plan.moment.data and plan.moment.revisions else ""
    claims = (each.claim for each in plan.data.items if point and each.snapshot == point and each.entry is None)
    bound = [found for each in claims if (found := snapshot_volume(api.view, api.namespace, each))]
    changes, _ = await call_nodes(
        api.deps, bound, SNAPSHOT_CHANGES, lambda volume: SnapshotReference(volume=volume, id=point), _CHANGES_SECONDS
    )
    return changes
