"""List what has happened to an application, a workload or a database, each with the moment that takes it back."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.operation import CLAIM, REWIND, REWIND_POINT_PREFIX
from orchestr8.api.storage.trash_entry import REPLACED
from orchestr8.api.workloads.revision_list import revisions_resource
from orchestr8.applications.boundary import APPLICATION, DATABASE, MEMBER_KINDS, Scope
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.version_names import revision_version, version_name
from orchestr8.errors import Conflict, NotFound
from orchestr8.limits import REWIND_SECONDS
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.fairness.executor import TimeSlice
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.access import Reader
from orchestr8.master.history.entry import CREATED, DELETED, HistoryEntry
from orchestr8.master.history.workload_revisions import WorkloadRevisions
from orchestr8.master.past.moments import POINT_FORMAT, RESTORES, default_point, restore_points
from orchestr8.master.past.objects import describe_change, document_version, images_in
from orchestr8.master.past.scope import RewindSubject, find_subject
from orchestr8.master.past.stopping import resumed
from orchestr8.master.past.versions import NamespaceVersion, caught_up_history, label_of
from orchestr8.master.storage.recovery.choice import ClaimVersions
from orchestr8.master.storage.recovery.versions import read_versions
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import claims_of_point
from orchestr8.store.command import Key

RELEASE, CHANGE, DELETION = "release", "change", "deletion"
RESTORE_POINT, ROLLBACK, RESTORE, IMPORT = "restore point", "rollback", "restore", "import"
_CHANGES_MAX = 200
_OPERATION_MAX = dt.timedelta(hours=1)  # between a restore point and the writes that it precedes


class PointRow(msgspec.Struct, frozen=True, rename="camel"):
    """``version`` and ``revision`` ran at that time, and ``change`` followed."""

    id: str
    taken_at: dt.datetime
    version: str
    revision: int | None
    change: str
    is_default: bool


class TimelineEntry(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """``to`` is the moment from just before the entry, or "" if a rewind cannot reach it.

    A release has its ``revision`` while that exists, and an ``outcome``: current, failed, cancelled or rolled back.
    The restore of a ``database`` has set only that aside, so its ``to`` needs the database as the target.
    """

    time: dt.datetime
    type: str
    text: str
    to: str
    author: str = ""
    workload: str = ""
    revision: int | None = None
    outcome: str = ""
    point: PointRow | None = None
    database: str = ""


async def read_timeline(api: RequesterApi, target: Scope) -> list[TimelineEntry]:
    """Return what the user may see, newest first. The target need not exist any more."""
    history = await caught_up_history(api)
    subject, turn = find_subject(api.view, api.namespace, target), TimeSlice(api.deps.clock.processor_seconds)
    reader, latest = Reader(api.may, api.view, history.revisions, None), NamespaceVersion(api)
    for entry in history.revisions.in_namespace(api.namespace):
        await turn.pause_if_due()
        if entry.key.kind in MEMBER_KINDS and entry.before and reader.sees(entry):
            latest.json.setdefault(entry.key, entry.before)  # deleted objects count with their last version
    boundary = latest.boundaries().of(subject.scope)
    keys = {Key(each.kind, api.namespace, each.name) for each in boundary.members}
    if subject.scope.kind == APPLICATION:
        keys.add(Key(APPLICATION_KIND, api.namespace, subject.scope.name))
    rows: list[TimelineEntry] = []
    for entry in history.revisions.in_namespace(api.namespace):
        await turn.pause_if_due()
        if len(rows) < _CHANGES_MAX and entry.key in keys and reader.sees(entry):
            rows += _change_rows(entry)
    own_labels = set(map(str, boundary.workloads))
    first = min((each for each in rows if each.workload in own_labels), key=lambda each: each.time, default=None)
    if first is not None and not first.to:  # nothing ran before the first workload was created
        rows = [replace(each, to="") if each.time <= first.time else each for each in rows]
    for workload in subject.workloads:
        if api.may(Attributes("list", "apps", revisions_resource(workload.kind), namespace=api.namespace)):
            rows = _with_revisions(rows, WorkloadRevisions(history, api.view, workload, api.deps.clock.now()))
    if api.may(Attributes("list", "", "persistentvolumeclaims", namespace=api.namespace)):
        claims = sorted({*boundary.claims, *claims_of_point(api.view, api.namespace, subject.scope)})
        versions = await read_versions(api.deps, api.namespace, claims)
        api.warn(*(f"cannot list the snapshots of {each.unread}" for each in versions.values() if each.is_unreachable))
        own = [versions[each] for each in boundary.claims]
        rows = _with_points(
            [*rows, *_restore_rows(api, subject, boundary.databases, own), *_import_rows(own)],
            _point_rows(api, subject, versions),
        )
        rows += _snapshot_rows(own)
    return sorted(_without_parts_of_deletion(rows), key=lambda each: each.time, reverse=True)


def _change_rows(entry: HistoryEntry) -> Iterator[TimelineEntry]:
    label, to = label_of(entry.key), entry.time.isoformat()
    if entry.key.kind == APPLICATION_KIND:  # its spec only reflects the other objects
        if entry.reason == DELETED:
            yield TimelineEntry(entry.time, DELETION, f"app/{entry.key.name} was deleted", to, entry.author)
        return
    before, after = (resumed(msgspec.json.decode(each)) if each else None for each in (entry.before, entry.after))
    if before is None or after is None:
        label = f"claim {entry.key.name}" if entry.key.kind == CLAIM else label
    has_revisions = entry.key.kind in ("Deployment", "StatefulSet", "DaemonSet")
    is_own = after is not None and has_revisions and FOLLOWS not in after["metadata"].get("labels", {})
    if after and is_own and (before is None or before["spec"]["template"] != after["spec"]["template"]):
        text = f"{label}: {document_version(after)}"
        if before is not None and images_in(before) == images_in(after):
            text += f", {describe_change(before, after)}"
        yield TimelineEntry(entry.time, RELEASE, text, to if before else "", entry.author, label)
        return
    if before and after:
        if summary := describe_change(before, after):
            yield TimelineEntry(entry.time, CHANGE, f"{label}: {summary}", to, entry.author)
    else:
        kind, verb = (CHANGE, "created") if entry.reason == CREATED else (DELETION, "deleted")
        yield TimelineEntry(entry.time, kind, f"{label} was {verb}", to, entry.author)


def _with_revisions(rows: list[TimelineEntry], known: WorkloadRevisions) -> list[TimelineEntry]:
    """Give each revision's last rollout its number and outcome. A revision from before the history gets a row."""
    name, result = notes.name_of(known.workload), list(rows)
    releases = {each.time: index for index, each in enumerate(rows) if each.workload == name}
    for row in known.rows:
        since = dt.datetime.fromisoformat(row.since) if isinstance(row.since, str) else row.since
        facts = {"revision": row.number, "outcome": "current" if row.is_current else row.outcome}
        if since in releases:
            result[releases[since]] = replace(rows[releases[since]], **facts)
        elif since is not None:
            text = f"{name}: {revision_version(known.revisions[row.number])}"
            result.append(replace(TimelineEntry(since, RELEASE, text, "", row.author, name), **facts))
    return result


def _point_rows(
    api: RequesterApi, subject: RewindSubject, versions: Mapping[str, ClaimVersions]
) -> list[tuple[str, PointRow]]:
    """Return each restore point, oldest first, with the workload whose change caused it."""
    points, default = restore_points(api.view, subject, versions), ""
    with suppress(Conflict, NotFound):
        if points and not any(each.is_unreachable for each in versions.values()):
            default = default_point(subject, points)[1].id
    rows: dict[str, tuple[str, PointRow]] = {}
    for own in points:
        for point in own.points:
            is_cause = point.snapshot.note["workload"] == notes.name_of(own.workload)
            version = revision_version(point.revision) if point.revision else version_name("", point.images)
            number = point.revision.number if point.revision else None
            row = PointRow(point.id, notes.taken_at(point.snapshot), version, number, point.change, point.id == default)
            if is_cause or point.id not in rows:
                rows[point.id] = notes.name_of(own.workload), row
    return sorted(rows.values(), key=lambda each: each[1].taken_at)


def _with_points(rows: list[TimelineEntry], points: Sequence[tuple[str, PointRow]]) -> list[TimelineEntry]:
    """A release goes back to its own restore point, which precedes its migration. Other points get a row each.

    No row leads to a release that has failed or was rolled back. Only the undo of a rewind may.
    """
    undone = {(each.workload, each.revision) for each in rows if each.outcome not in ("", "current")}
    result = list(rows)
    for position, (workload, point) in enumerate(points):
        end = points[position + 1][1].taken_at if points[position + 1 :] else point.taken_at + _OPERATION_MAX
        start = point.taken_at - dt.timedelta(milliseconds=1)  # the history has whole milliseconds
        own = [
            index
            for index, each in enumerate(result)
            if each.to == point.id
            or (
                each.workload == workload
                and start <= each.time < end
                and not each.point
                and point.change.startswith("the change to ")
            )
        ]
        to = "" if (workload, point.revision) in undone else point.id
        if own:
            first = min(own, key=lambda index: result[index].time)
            result[first] = replace(result[first], to=point.id if result[first].to == point.id else to, point=point)
        else:
            result.append(TimelineEntry(point.taken_at, RESTORE_POINT, f"before {point.change}", to, point=point))
    return result


def _restore_rows(
    api: RequesterApi, subject: RewindSubject, databases: Collection[str], versions: Iterable[ClaimVersions]
) -> list[TimelineEntry]:
    """Return the rewinds and restores that have replaced data. Their points outlive the records of the operations."""
    authors, scopes = {}, {}
    names = {
        str(subject.target),
        str(subject.scope),
        *(f"{kind}/{each}" for each in databases for kind in (DATABASE, "deployment")),
    }
    operations = operations_in(api.view, api.namespace)
    undone = [
        each.status
        for each in operations
        if each.spec.type == REWIND and each.is_finished and each.status.result is None
    ]
    for each in operations:
        if (
            each.spec.type == REWIND
            and each.spec.target in names
            and (point := (each.status.result or {}).get("undoPoint"))
        ):
            is_database = each.spec.target.partition("/")[2] in databases and each.spec.target != str(subject.target)
            authors[point] = each.status.requester.user
            scopes[point] = Scope(DATABASE, each.spec.target.partition("/")[2]) if is_database else subject.scope
    stored = [each for found in versions for each in found.stored]
    for snapshot in (each.snapshot for each in stored if each.snapshot and RESTORES in each.snapshot.note):
        if snapshot.id.startswith(REWIND_POINT_PREFIX):
            scopes[snapshot.id] = notes.recorded_scope(snapshot) or subject.scope
    rows = []
    for point, scope in scopes.items():
        time = dt.datetime.strptime(point, POINT_FORMAT).replace(tzinfo=dt.UTC)
        second = time.replace(microsecond=0)
        if (
            any(e.started_at and e.updated_at and e.started_at <= second <= e.updated_at for e in undone)
            and point not in authors
        ):
            continue  # that rewind failed or was cancelled, and has put the data back
        is_own = scope == subject.scope or scope.kind == DATABASE
        text = f"database {scope.name} was restored" if scope.kind == DATABASE else f"{scope} went back with its data"
        rows.append(
            TimelineEntry(
                time,
                RESTORE if scope.kind == DATABASE else ROLLBACK,
                text,
                point if is_own else "",
                authors.get(point, ""),
                database=scope.name if scope.kind == DATABASE else "",
            )
        )
    rewinds = list(rows)
    for version in (
        each for each in stored if each.snapshot is None and each.entry and each.entry.origin.reason == REPLACED
    ):
        if version.entry and not any(dt.timedelta() <= version.at - each.time <= _OPERATION_MAX for each in rewinds):
            to = (version.at - dt.timedelta(seconds=1)).isoformat()
            rows.append(TimelineEntry(version.at, RESTORE, f"claim {version.entry.origin.claim} was restored", to))
    oldest = api.deps.clock.now() - dt.timedelta(seconds=REWIND_SECONDS)
    return [each for each in rows if each.time > oldest]


def _import_rows(versions: Iterable[ClaimVersions]) -> Iterator[TimelineEntry]:
    for each in (each for found in versions for each in found.snapshots if notes.BEFORE_IMPORT in each.note):
        if scope := notes.recorded_scope(each):
            text = f"an import into database {scope.name} began"
            yield TimelineEntry(notes.taken_at(each), IMPORT, text, each.id, database=scope.name)


def _snapshot_rows(versions: Iterable[ClaimVersions]) -> Iterator[TimelineEntry]:
    for found in versions:
        if periodic := [each.at for each in found.stored if each.snapshot and each.snapshot.is_periodic]:
            count = f"the newest of {len(periodic)} periodic snapshots" if periodic[1:] else "a periodic snapshot"
            text = f"claim {found.claim}: {count}"
            yield TimelineEntry(max(periodic), RESTORE_POINT, text, max(periodic).isoformat())


def _without_parts_of_deletion(rows: list[TimelineEntry]) -> Iterator[TimelineEntry]:
    """The deletion of an application stands for that of its objects. Those of claims stay, as they come separately."""
    deletions = [each for each in rows if each.type == DELETION and each.text.startswith(f"{APPLICATION}/")]
    for row in rows:
        is_part = row.type == DELETION and not row.text.startswith((f"{APPLICATION}/", "claim "))
        if not (
            is_part
            and any(
                each.author == row.author and dt.timedelta() <= row.time - each.time <= dt.timedelta(minutes=1)
                for each in deletions
            )
        ):
            yield row
