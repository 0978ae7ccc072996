"""Compare the claims of an application during a full restore, and choose one instant for them if that was requested.

This happens before the first of them is restored. The instant is stored in their marks, because a restored claim soon
has newer backups, and a new leader must not choose another one.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from contextlib import suppress

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.volume import (
    NO_BACKUP,
    RESTORE_PENDING,
    SAME_INSTANT,
    PersistentVolume,
    is_locally_provisioned,
)
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.drill_record import is_drill
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.recovery.history import read_pasts
from orchestr8.master.storage.recovery.instants import (
    ClaimPast,
    choose_same_instant,
    describe_agreement,
    group_of,
    point_at,
    span_at,
)
from orchestr8.master.storage.transfer.sources import LATEST, present_volume
from orchestr8.store.view import View


def chosen_instant(volume: PersistentVolume) -> dt.datetime | None:
    with suppress(ValueError):
        if (at := dt.datetime.fromisoformat(_mark_of(volume))).tzinfo is not None:
            return at
    return None


async def compare_with_application(deps: FeatureDeps, namespace: str, claim: str) -> str:
    """Return a sentence on how far apart the data of the claim's application will be, if none is restored yet."""
    view = deps.store.view()
    found = {each: present_volume(view, namespace, each) for each in group_of(view, namespace, claim).claims}
    local = {name: each for name, each in found.items() if each is not None and is_locally_provisioned(each)}
    pending = {name: each for name, each in local.items() if _mark_of(each) not in ("", NO_BACKUP)}
    if claim not in pending or len(pending) < 2:
        return ""
    is_requested = _mark_of(pending[claim]) == SAME_INSTANT
    if not is_requested and not all(map(_mark_of, local.values())):
        return ""
    try:
        pasts = _with_idle_times(await read_pasts(deps, namespace, [*pending]), pending)
    except Orchestr8Error:
        if is_requested:
            raise
        return ""  # another claim's repository must not keep this one down
    at, spans = chosen_instant(pending[claim]), [each.span for each in pasts]
    if is_requested and pasts:
        with suppress(Conflict):  # the newest data is better than none, and the sentence then gives the gap
            at, _ = choose_same_instant(pasts, deps.clock.now())
        mark = at.isoformat() if at else LATEST
        await propose_steps(deps, lambda view: _mark_step(view, [*pending.values()], mark))
    elif at is None and pasts and is_drill(view):  # production keeps adding backups between the restores
        newest = max(each.newest.at for each in pasts).isoformat()
        await propose_steps(deps, lambda view: _mark_step(view, [*pending.values()], newest))
    if at is not None:
        spans = [span_at(each, point_at(each, at, deps.clock.now()), at) for each in pasts]
    return describe_agreement(spans)


def _with_idle_times(pasts: Sequence[ClaimPast], volumes: Mapping[str, PersistentVolume]) -> list[ClaimPast]:
    """The restored state does not know when the hosts were lost, but the application's newest data shows that they ran.

    A change from one interval before that would be in a backup, unless the backups were failing.
    """
    alive_at = max((each.newest.at for each in pasts), default=None)

    def extended(past: ClaimPast) -> ClaimPast:
        status = read_backup_status(volumes[past.archive.claim])
        if alive_at is None or status.watch is None or status.failure is not None:
            return past
        return past._replace(protected_until=max(past.span.until, alive_at - status.watch.interval))

    return [*map(extended, pasts)]


def _mark_step(view: View, volumes: Sequence[PersistentVolume], mark: str) -> TransactionStep:
    current = (lock_steps.current_volume(view, each) for each in volumes)
    requested = (each for each in current if _mark_of(each) in (SAME_INSTANT, LATEST))
    return lock_steps.put_step(
        [with_metadata(each, annotations=each.metadata.annotations | {RESTORE_PENDING: mark}) for each in requested]
    )


def _mark_of(volume: PersistentVolume) -> str:
    return volume.metadata.annotations.get(RESTORE_PENDING, "")
