"""Takes a restore point of an application before the images of one of its workloads change.

The API server calls this after admission and before it stores the change. No controller can see the new image until
the snapshots exist, whichever client sent it. A client that first migrates the data asks for the snapshots earlier,
with the annotation BEFORE_MIGRATION.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

import trio

from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object
from orchestr8.api.well_known import BEFORE_MIGRATION
from orchestr8.applications.boundary import Scope
from orchestr8.master.apiserver.deadline import extend_deadline
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.claims import (
    RECONNECT_SECONDS,
    RETRY_SECONDS,
    Failures,
    claims_of_point,
    create_snapshots,
    describe_failures,
    list_snapshots,
    record_event,
    snapshot_claims,
)
from orchestr8.master.volume_rules.data_rollback import unfinished_rollback
from orchestr8.rpc.methods.volumes import SCOPE, SnapshotInfo
from orchestr8.store.plan import PlannedEvent

_LIST_SECONDS = 5.0
_CREATE_SECONDS = 15.0
_UPCOMING = "upcoming"  # key in a note: the images of a BEFORE_MIGRATION request
_UPCOMING_CHARS = 3_000


async def snapshot_before_update(deps: FeatureDeps, old: Object, new: Object) -> list[str] | None:
    """Take the snapshots and return warnings for the client, or return None if the update needs no snapshots.

    A failure does not reject the update, because the new image may be the fix for an outage.
    """
    if not isinstance(old, notes.Workload) or not isinstance(new, notes.Workload):
        return None
    before, after = notes.images_of(old.spec.template.spec), notes.images_of(new.spec.template.spec)
    if before != after:
        planned = boundaries_in(deps.store.view(), old.metadata.namespace).after_writing([codec.to_builtins(new)])
        needed = planned.of(notes.scope_of(planned, new)).claims
        failures = await take_restore_point(deps, old, added=set(after) - set(before), more_claims=needed)
    else:
        request = new.metadata.annotations.get(BEFORE_MIGRATION)
        if not request or request == old.metadata.annotations.get(BEFORE_MIGRATION):
            return None
        upcoming = request.split()[1:]
        failures = await take_restore_point(deps, old, next(iter(upcoming), ""), upcoming=upcoming)
    return None if failures is None else await report_failures(deps, old, failures)


async def take_restore_point(
    deps: FeatureDeps,
    old: notes.Workload,
    migrating_image: str = "",
    *,
    upcoming: Sequence[str] = (),
    added: Collection[str] = (),
    more_claims: Collection[str] = (),
) -> Failures | None:
    """Snapshot the volumes of the workload's scope. Return the failures, or None if no volume has snapshots.

    ``migrating_image`` is the new image whose release command runs next. The point also serves later changes to the
    ``upcoming`` images. ``added`` are the images that the workload gets now, and ``more_claims`` are the claims that
    its scope will use after the change.
    """
    view, namespace = deps.store.view(), old.metadata.namespace
    scope = notes.scope_of(boundaries_in(view, namespace), old)
    claims, _ = snapshot_claims(view, namespace, {*claims_of_point(view, namespace, scope), *more_claims})
    if not claims:
        return None
    available, failures = _without_rollbacks(claims)
    with extend_deadline(RECONNECT_SECONDS + _LIST_SECONDS + 2 * _CREATE_SECONDS):
        existing, unreachable = await _list_once_connected(deps, available)
        failures |= unreachable
        held = [notes.without_neighbours(each, scope) for each in existing.values()]
        if migrating_image or not (notes.can_share(held, old, deps.clock.now()) or _was_taken_for(held, old, added)):
            reachable = [each for each in claims if each.claim.metadata.name in existing]
            note = notes.build_note(deps.store.view(), old, deps.clock.now(), existing.values())
            note |= {notes.MIGRATING_IMAGE: migrating_image[: notes.IMAGE_CHARS]} if migrating_image else {}
            note |= {_UPCOMING: " ".join(upcoming)[:_UPCOMING_CHARS]} if upcoming else {}
            failures |= (await create_snapshots(deps, reachable, note, _CREATE_SECONDS))[1]
    return failures


async def take_first_point(deps: FeatureDeps, scope: Scope, claims: Sequence[BoundClaim]) -> tuple[str, Failures]:
    """Snapshot the claims of a scope that has no workload yet. Return the ID of the snapshots, and the failures."""
    available, failures = _without_rollbacks(claims)
    note = {SCOPE: str(scope), "time": deps.clock.now().isoformat()}
    point, more_failures = await create_snapshots(deps, available, note, _CREATE_SECONDS)
    return point, failures | more_failures


def _without_rollbacks(claims: Sequence[BoundClaim]) -> tuple[list[BoundClaim], Failures]:
    """During a rollback the data does not match the images, and a snapshot of it would mislead a later rollback."""
    available = [each for each in claims if unfinished_rollback(each.volume) is None]
    return available, {each.claim.metadata.name: "it is being rolled back" for each in claims if each not in available}


async def report_failures(deps: FeatureDeps, old: notes.Workload, failures: Failures) -> list[str]:
    """Record an event about a change that proceeds without some snapshots, and return it as a warning."""
    if not failures:
        return []
    warning = (
        f"no snapshot was taken before the image of {notes.name_of(old)} changed, so `orchestr8 rollback --with-data` "
        f"cannot restore this data: {describe_failures(failures)}"
    )
    await record_event(deps, PlannedEvent(old, "Warning", "SnapshotFailed", warning))
    return [warning]


async def _list_once_connected(
    deps: FeatureDeps, claims: Sequence[BoundClaim]
) -> tuple[dict[str, list[SnapshotInfo]], Failures]:
    """List the snapshots, and give a ready node time to reconnect, because its master may just have died."""
    deadline = trio.current_time() + RECONNECT_SECONDS
    while True:
        existing, unreachable = await list_snapshots(deps, claims, _LIST_SECONDS)
        may_return = any(each.node.is_ready and each.claim.metadata.name in unreachable for each in claims)
        if not may_return or trio.current_time() + RETRY_SECONDS >= deadline:
            return existing, unreachable
        await trio.sleep(RETRY_SECONDS)


def _was_taken_for(held: Sequence[Sequence[SnapshotInfo]], workload: notes.Workload, added: Collection[str]) -> bool:
    """Return whether the last point was requested for this change. Another one would contain the migration."""
    last = max(notes.with_notes(each for snapshots in held for each in snapshots), key=notes.order_of, default=None)
    return (
        last is not None
        and notes.fingerprint(workload) in notes.fingerprints_in(last)
        and bool(added)
        and set(added) <= set(last.note.get(_UPCOMING, "").split())
    )
