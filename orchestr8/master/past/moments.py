"""Resolve what the user has named into a moment. A revision, a restore point and a time are three names for one.

At a *time*, every object returns to its version in the history. At a *revision* or *restore point*, only the pod
templates do, as in `kubectl rollout undo`. That needs neither the history nor permission to read Secrets.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from orchestr8.api.operation import BACKUP_PREFIX, PREVIOUS, REVISION_PREFIX, REWIND_POINT_PREFIX, RewindParameters
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.applications.boundary import APPLICATION, DATABASE, Ref
from orchestr8.errors import BadRequest, Conflict, NotFound, Unavailable
from orchestr8.limits import REWIND_SECONDS
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.points import RestorePoint, RestorePoints
from orchestr8.master.past.removed_services import check_no_removed_services
from orchestr8.master.past.revisions import check_has_own_numbers, numbered_revision, previous_revisions, ref_of
from orchestr8.master.past.scope import RewindSubject
from orchestr8.master.past.versions import caught_up_history
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.recovery.choice import ClaimVersions, DataMoment
from orchestr8.master.storage.recovery.points import show_time
from orchestr8.master.storage.restore_points import notes
from orchestr8.rpc.methods.volumes import SnapshotInfo
from orchestr8.store.view import View

POINT_FORMAT = f"{REWIND_POINT_PREFIX}%Y%m%d-%H%M%S-%f"
RESTORES = "restores"  # in the note of a rewind's own point: the snapshot or time to which it went
TEMPLATES_ONLY = "templates"  # in the same note, if that rewind changed no other objects


class PastMoment(NamedTuple):
    """``data`` is None if no data goes back. ``revisions`` is None if the objects come from the history ``at`` a time.

    ``change`` is what followed the restore point, and ``later_point`` has the same images but discards fewer writes.
    """

    at: dt.datetime | None
    data: DataMoment | None
    revisions: Mapping[Ref, Revision] | None = None
    change: str = ""
    later_point: str = ""


def time_of(to: str) -> dt.datetime:
    """Return the time that a parameter gives, directly or in the name of a rewind's restore point."""
    with suppress(ValueError):
        if to.startswith(REWIND_POINT_PREFIX):
            return dt.datetime.strptime(to, POINT_FORMAT).replace(tzinfo=dt.UTC)
        if (at := dt.datetime.fromisoformat(to)).tzinfo is not None:
            return at
    raise BadRequest(f"to: {to[:80]!r} must be a time such as 2027-03-01T18:00:00Z, or a restore point")


async def resolve_moment(
    api: RequesterApi, subject: RewindSubject, parameters: RewindParameters, versions: Mapping[str, ClaimVersions]
) -> PastMoment:
    """``versions`` are those of the claims that the subject's restore points cover. Adds warnings to ``api``."""
    to, snapshots = parameters.to, [each for found in versions.values() for each in found.snapshots]
    if parameters.names_time:
        at = time_of(to)
        _check_time(api, subject, at, needs_history=parameters.objects)
        point = _point_within_second(subject, snapshots, at)
        data = DataMoment(notes.taken_at(point).astimezone(at.tzinfo), point.id) if point else DataMoment(at)
        return PastMoment(at, data if parameters.data else None)
    is_templates_only = any(each.id == to and TEMPLATES_ONLY in each.note for each in snapshots)
    if to.startswith(REWIND_POINT_PREFIX) and parameters.data and not is_templates_only:
        _check_time(api, subject, at := time_of(to))
        return PastMoment(at, DataMoment(at, to, is_undo=True))
    if not subject.workloads:
        hint = f"choose a time with --at from `orchestr8 rollback {subject.arguments}`"
        raise NotFound(f'{subject.target} not found in namespace "{subject.namespace}": if it was deleted, {hint}')
    if to.startswith(BACKUP_PREFIX):
        raise BadRequest("to: only a database and its data can return to a backup")
    if parameters.rolls_out and to == PREVIOUS:
        revisions, warnings = await previous_revisions(api, subject)
        api.warn(*warnings)
        return PastMoment(None, None, revisions)
    if parameters.rolls_out and to.startswith(REVISION_PREFIX):
        return PastMoment(None, None, numbered_revision(api, subject, _number_in(to)))
    moment = await _point_moment(api, subject, to, versions)
    return moment if parameters.data else moment._replace(data=None)


def restore_points(view: View, subject: RewindSubject, versions: Mapping[str, ClaimVersions]) -> list[RestorePoints]:
    """Return the restore points as each of the subject's workloads sees them."""
    snapshots = notes.without_neighbours((e for found in versions.values() for e in found.snapshots), subject.scope)
    others = notes.workloads_in(view, subject.namespace)
    return [
        RestorePoints(each, notes.revisions_of(view, each), snapshots, others, subject.scope)
        for each in subject.workloads
    ]


def default_point(subject: RewindSubject, points: Sequence[RestorePoints]) -> tuple[RestorePoints, RestorePoint]:
    """Return the point from before the subject's last change of an image. Raises NotFound or Conflict."""
    found = [(each, point) for each in points[: len(subject.named)] if (point := each.find_default())]
    return max(found, key=lambda each: notes.order_of(each[1].snapshot)) if found else (points[0], points[0].default())


async def _point_moment(
    api: RequesterApi, subject: RewindSubject, to: str, versions: Mapping[str, ClaimVersions]
) -> PastMoment:
    own_claims = boundaries_in(api.view, subject.namespace).of(subject.scope).claims
    if unread := next(
        (each.unread for each in versions.values() if each.is_unreachable and each.claim in own_claims), ""
    ):
        raise Unavailable(f"cannot list the snapshots, so nothing was changed: {unread}")
    if not any(each.snapshots for each in versions.values()):
        raise BadRequest(
            f"{subject.target} has no restore points, because it has no snapshots of a `disk` or `replicated` volume: "
            "omit --with-data to roll back only the pod template, or choose a time with --at"
        )
    points = restore_points(api.view, subject, versions)
    if to == PREVIOUS:
        chooser, point = default_point(subject, points)
    elif to.startswith(REVISION_PREFIX):
        check_has_own_numbers(subject)
        chooser, point = points[0], points[0].of_revision(_number_in(to))
    else:
        chooser = next((each for each in points if each.find(to)), points[0])
        point = chooser.by_id(to)
    revisions = {ref_of(each.workload): found for each in points if (found := each.revision_at(point.id))}
    if to.startswith(REVISION_PREFIX) and (named := chooser.revisions.get(_number_in(to))):
        revisions[ref_of(chooser.workload)] = named
    at = notes.taken_at(point.snapshot)
    if subject.scope.kind == APPLICATION:
        ledger = (await caught_up_history(api)).revisions
        check_no_removed_services(api.view, ledger, subject.namespace, subject.scope.name, at.isoformat())
        revisions |= await _rest_of_release(api, subject, chooser, point)
    for each in (each.workload for each in points if ref_of(each.workload) not in revisions):
        api.warn(f"{notes.name_of(each)} did not exist then, and will run as it is on the earlier data")
    later = [
        each.id for each in chooser.points[chooser.points.index(point) + 1 :] if each.fingerprint == point.fingerprint
    ]
    data = DataMoment(at, point.id, is_undo=RESTORES in point.snapshot.note)
    return PastMoment(at, data, revisions, point.change, later[-1] if later and not subject.workloads[1:] else "")


async def _rest_of_release(
    api: RequesterApi, subject: RewindSubject, chooser: RestorePoints, point: RestorePoint
) -> Mapping[Ref, Revision]:
    """A release may have changed a service's variables before another service's new image caused the point."""
    if subject.workloads[1:] and point.revision is not None and not point.revision.is_current:
        with suppress(NotFound, Conflict):
            previous, _ = await previous_revisions(api, subject._replace(target=subject.scope))
            if previous.get(ref_of(chooser.workload)) == point.revision and point is chooser.points[-1]:
                return previous
    return {}


def _point_within_second(
    subject: RewindSubject, snapshots: Sequence[SnapshotInfo], at: dt.datetime
) -> SnapshotInfo | None:
    """Times are shown and typed in whole seconds, so the second of a release stands for its restore point."""
    end = at + dt.timedelta(microseconds=1) if at.microsecond else at + dt.timedelta(seconds=1)
    points = notes.with_notes(notes.without_neighbours(snapshots, subject.scope))
    within = (each for each in points if at <= notes.taken_at(each) < end and RESTORES not in each.note)
    return min(within, key=notes.order_of, default=None)


def _check_time(api: RequesterApi, subject: RewindSubject, at: dt.datetime, *, needs_history: bool = True) -> None:
    age_seconds = (api.deps.clock.now() - at).total_seconds()
    if (subject.scope.kind == DATABASE or not needs_history) and age_seconds >= 0:  # backups outlive the history
        return
    if not 0 <= age_seconds <= REWIND_SECONDS:
        raise BadRequest(f"{show_time(at, at)} is not within the last seven days: choose another time")


def _number_in(to: str) -> int:
    if not (text := to.removeprefix(REVISION_PREFIX)).isdecimal():
        raise BadRequest(f"to: {to!r} must name a revision by its number, as in revision/3")
    return int(text)
