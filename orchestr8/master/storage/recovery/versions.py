"""Ask the nodes and the backup target for the earlier versions of claims (choice.py)."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection

import trio

from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.trash_messages import TrashListRequest, TrashSurvey
from orchestr8.api.storage.volume import DIRECTORY_CREATED, RESTORE_PENDING, PersistentVolume
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.storage import listing
from orchestr8.master.storage.access.serving_nodes import node_serving
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.health.availability import is_on_lost_node
from orchestr8.master.storage.recovery.choice import ClaimVersions, DataMoment, StoredVersion
from orchestr8.master.storage.recovery.history import read_history
from orchestr8.master.storage.recovery.instants import DataSpan, span_of
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.deleted_data import is_in_owning_namespace
from orchestr8.master.volume_rules.volume_backups import protected_until
from orchestr8.rpc.methods.volumes import SNAPSHOT_LIST, SnapshotInfo, SnapshotQuery
from orchestr8.store.view import View

_LIST_SECONDS = 15.0
_CONCURRENT_CLAIMS = 16


async def read_versions(deps: FeatureDeps, namespace: str, claims: Collection[str]) -> dict[str, ClaimVersions]:
    """Return the snapshots and trash entries of each claim, which need not exist. This never asks the target."""
    if not claims:
        return {}
    trash = await survey_trash(deps.store.view(), deps.sessions, TrashListRequest(namespace=namespace))
    versions, limiter = dict[str, ClaimVersions](), trio.CapacityLimiter(_CONCURRENT_CLAIMS)

    async def read(claim: str) -> None:
        async with limiter:
            versions[claim] = await _read_claim(deps, namespace, claim, trash)

    async with trio.open_nursery() as nursery:
        for each in claims:
            nursery.start_soon(read, each)
    return {each: versions[each] for each in claims}


async def with_target(
    deps: FeatureDeps, requester: Identity, namespace: str, versions: ClaimVersions, moment: DataMoment
) -> ClaimVersions:
    """Add the backups and the archive, if the choice for this moment depends on them."""
    if versions.target is not None or read_target(deps.store.view()) is None or not versions.needs_target(moment):
        return versions
    return versions._replace(target=await read_history(deps, requester, namespace, [versions.claim], moment.at))


def check_settled(view: View, namespace: str, claim: str) -> None:
    """Raise Unavailable while a former volume of the claim is on its way to the trash, where it would be missed."""
    present = present_volume(view, namespace, claim)
    for volume in view.list(PersistentVolume):
        owner = volume.spec.claim_ref
        is_own = owner is not None and (owner.namespace, owner.name) == (namespace, claim)
        if is_own and volume.spec.persistent_volume_reclaim_policy == "Delete" and volume != present:
            raise Unavailable(f"a volume of claim {claim} is still being deleted or bound: try again")


def snapshot_volume(view: View, namespace: str, claim: str) -> listing.BoundClaim | None:
    """Return the claim with its volume and node, if it has data on a ready node and supports snapshots."""
    volume = present_volume(view, namespace, claim)
    if volume is None or not _has_snapshots(volume) or not ((node := node_serving(view, volume)) and node.is_ready):
        return None
    return listing.find(view, namespace, claim)


def present_span(view: View, namespace: str, claim: str, now: dt.datetime) -> DataSpan | None:
    """Return the time of the data that the claim has or, if its node is lost, that a restore would give it."""
    if (volume := present_volume(view, namespace, claim)) is None:
        return None
    if not is_on_lost_node(view, volume):
        return DataSpan(claim, now, now)
    return restorable_span(view, claim, volume, now)


def restorable_span(view: View, claim: str, volume: PersistentVolume, now: dt.datetime) -> DataSpan | None:
    """Return the time of the newest data in the target, as far as the cluster's state shows it."""
    status, until = read_backup_status(volume), protected_until(view, volume, now)
    if until is None or status.last is None:
        return None
    return span_of(claim, until if status.archive is not None else status.last.at, until)


def _has_snapshots(volume: PersistentVolume) -> bool:
    annotations = volume.metadata.annotations
    return (
        layout_of(volume).fs_type == BTRFS and DIRECTORY_CREATED in annotations and RESTORE_PENDING not in annotations
    )


async def _read_claim(deps: FeatureDeps, namespace: str, claim: str, trash: TrashSurvey) -> ClaimVersions:
    view, stored = deps.store.view(), list[StoredVersion]()
    problems, is_unreachable = [trash.describe_problems()], False
    if (volume := present_volume(view, namespace, claim)) is not None and _has_snapshots(volume):
        try:
            if (bound := snapshot_volume(view, namespace, claim)) is None:
                raise Unavailable("its node is not ready")
            node = bound.node.metadata.name
            stored += (StoredVersion(node, each) for each in await _list(deps, node, volume.metadata.name, ""))
        except Orchestr8Error as error:
            problems, is_unreachable = [f"the volume of claim {claim}: {error.message}"], True
    for item in trash.items:
        if (origin := item.entry.origin).claim != claim or not is_in_owning_namespace(view, origin):
            continue
        node = item.node if origin.layout.export is None else ""
        stored.append(StoredVersion(node, entry=item.entry))
        try:
            listed = await _list(deps, node, item.entry.id, item.entry.id) if origin.layout.fs_type == BTRFS else ()
            stored += (StoredVersion(node, each, item.entry) for each in listed)
        except Orchestr8Error as error:
            problems.append(f"{node}: {error.message}")
    until = protected_until(view, volume, deps.clock.now()) if volume is not None else None
    return ClaimVersions(claim, stored, None, "; ".join(filter(None, problems)), is_unreachable, until)


async def _list(deps: FeatureDeps, node: str, volume: str, entry: str) -> list[SnapshotInfo]:
    with trio.move_on_after(_LIST_SECONDS):
        return (
            await call_node(deps.sessions, node, SNAPSHOT_LIST, SnapshotQuery(volume=volume, entry=entry))
        ).snapshots
    raise Unavailable(f"node {node} did not respond within {_LIST_SECONDS:.0f} s")
