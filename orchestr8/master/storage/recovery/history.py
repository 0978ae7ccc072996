"""Read the backups and WAL archives of claims."""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import is_opted_out
from orchestr8.api.storage.layout import BTRFS, WAL_FEATURE, layout_of
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.applications.databases.engines import ENGINES, POSTGRES
from orchestr8.applications.databases.objects import (
    CONTAINER,
    DATABASE_LABEL,
    ENGINE_LABEL,
    OLDEST_POSTGRES,
    Database,
    postgres_version_of,
)
from orchestr8.applications.databases.upgrade import image_for
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.messages import BackupRecord, ListRequest, Repository
from orchestr8.backup.wal.archive import list_uploads
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.streams import call_restic, receive_response
from orchestr8.master.storage.backups.catalog import list_backups, read_on_master
from orchestr8.master.storage.recovery.instants import ClaimPast
from orchestr8.master.storage.recovery.points import ClaimArchive, DataHistory
from orchestr8.master.storage.transfer import sources
from orchestr8.master.volume_rules.backup_target import read_target, target_repository
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.master.volume_rules.volume_backups import claim_of, protected_until
from orchestr8.store.view import View
from orchestr8.util.clock import is_future

_FLUSH_SECONDS, _UPLOADS_MAX = 120.0, 50_000


def database_claims(database: Database) -> list[str]:
    return related_claims(database.claim)


def related_claims(claim: str) -> list[str]:
    """Return the claim, followed by those that its PostgreSQL database may have had in other major versions."""
    if not (version := postgres_version_of(claim)):
        return [claim]
    versions = map(str, range(OLDEST_POSTGRES, max(int(version), int(ENGINES[POSTGRES].version) + 1) + 1))
    return [claim, *(claim.removesuffix(version) + each for each in versions if each != version)]


def database_on(view: View, namespace: str, database: Database, claim: str, image: str = "") -> Database:
    """Return the database on another version's claim, by default with the image that last used it."""
    if claim == database.claim:
        return database
    for each in sorted(view.list(ReplicaSet, namespace), key=lambda each: -each.metadata.created_seconds):
        spec = each.spec.template.spec
        if any(v.persistent_volume_claim and v.persistent_volume_claim.claim_name == claim for v in spec.volumes):
            image = image or next((each.image or "" for each in spec.containers if each.name == CONTAINER), "")
    return database._replace(claim=claim, image=image_for(database, int(postgres_version_of(claim)), image))


def wal_node(view: View, volume: PersistentVolume | None) -> str:
    """Return the volume's node if it is ready and can archive WAL, or ""."""
    is_present = volume is not None and storage.RESTORE_PENDING not in volume.metadata.annotations
    node = node_holding(volume, view.list(Node)) if volume is not None and is_present else None
    return node.metadata.name if node and node.is_ready and WAL_FEATURE in node.status.declared_features else ""


def is_archived(view: View, volume: PersistentVolume) -> bool:
    """Only a snapshot can be a base backup, so a volume without snapshots has no archive."""
    claim = claim_of(view, volume)
    if claim is None or is_opted_out(claim.metadata.annotations) or read_target(view) is None:
        return False
    return claim.metadata.labels.get(ENGINE_LABEL) == POSTGRES and layout_of(volume).fs_type == BTRFS


def server_pods(view: View, volume: PersistentVolume) -> list[Pod]:
    return [pod for pod in lock_steps.pods_using(view, (volume,)) if DATABASE_LABEL in pod.metadata.labels]


async def read_history_at(
    deps: FeatureDeps, requester: Identity, namespace: str, claim: str, at: dt.datetime
) -> DataHistory:
    """Return enough of the history of the claim's database to choose its data for a time.

    Each major version has a repository of its own. The others cannot matter if the present pod was serving then.
    """
    volume = sources.present_volume(view := deps.store.view(), namespace, claim)
    if volume and any(pod.metadata.created_seconds + 1 < at.timestamp() for pod in server_pods(view, volume)):
        history = await read_history(deps, requester, namespace, [claim], at)
        with suppress(Conflict):  # the edge of the gap may be in another version
            if history.replay_until(at):
                return history
    return await read_history(deps, requester, namespace, related_claims(claim), at)


async def read_history(
    deps: FeatureDeps, requester: Identity | None, namespace: str, claims: Sequence[str], at: dt.datetime | None = None
) -> DataHistory:
    """Return what the requester may restore, at least up to ``at``. The claims need not exist."""
    view = deps.store.view()
    now = deps.clock.now()
    archives = {}

    async def read(claim: str) -> None:
        sources.check_claim_name(namespace, claim)
        volume = sources.present_volume(view, namespace, claim)
        backups = await list_backups(view, deps.sessions, namespace, claim, volume) if read_target(view) else []
        if requester is None or not is_admin(requester, view):
            backups = [each for each in backups if not sources.is_of_earlier_namespace(view, namespace, each, volume)]
        archives[claim] = await read_archive(deps, namespace, claim, backups, at)

    await _read_each(claims, read)
    return DataHistory([archives[each] for each in claims], now)


async def read_pasts(deps: FeatureDeps, namespace: str, claims: Sequence[str]) -> list[ClaimPast]:
    """Return what the target has of the claims' present volumes. A claim without a sound backup is left out."""
    view, now, pasts = deps.store.view(), deps.clock.now(), dict[str, ClaimPast]()

    async def read(claim: str) -> None:
        if (volume := sources.present_volume(view, namespace, claim)) is None or claim_of(view, volume) is None:
            return
        listed = await list_backups(view, deps.sessions, namespace, claim, volume)
        if backups := [each for each in listed if each.volume_uid in data_uids(volume) and not each.corrupt]:
            archive = await read_archive(deps, namespace, claim, backups)
            is_last = backups[-1] == listed[-1]
            pasts[claim] = ClaimPast(archive, protected_until(view, volume, now) if is_last else None)

    await _read_each(claims, read)
    return [pasts[each] for each in claims if each in pasts]


async def _read_each(claims: Sequence[str], read: Callable[[str], Awaitable[None]]) -> None:
    try:
        async with trio.open_nursery() as nursery:
            for each in claims:
                nursery.start_soon(read, each)
    except ExceptionGroup as group:
        raise group.exceptions[0] from None


async def read_archive(
    deps: FeatureDeps, namespace: str, claim: str, backups: Sequence[BackupRecord], at: dt.datetime | None = None
) -> ClaimArchive:
    """List the uploads. The volume's node first uploads its newest WAL, unless the archive already reaches ``at``."""
    if all(each.base is None for each in backups):
        return ClaimArchive(claim, backups)
    view, state = deps.store.view(), restic_rpc.WalState()
    volume = sources.present_volume(view, namespace, claim)
    repository = target_repository(view, volume_repository(namespace, claim))
    node = wal_node(view, volume)

    async def list_archive() -> ClaimArchive:
        uploads = await _uploads(deps, node, restic_rpc.wal_repository(repository))
        now = deps.clock.now()
        return ClaimArchive(claim, backups, [each for each in uploads if not is_future(each.at, now)], state.head)

    if node and volume is not None and is_archived(view, volume):
        known = await list_archive() if at else None
        if at and known and known.reaches_beyond(at):
            return known
        request = restic_rpc.WalUploadRequest(volume.metadata.name, repository)
        with trio.move_on_after(_FLUSH_SECONDS), suppress(Orchestr8Error):  # the earlier times are still usable
            while (state := await call_restic(deps.sessions, node, restic_rpc.WAL_UPLOAD, request)).behind_since:
                pass
        if known and known.uploads and known.uploads[-1].id == state.head:  # there was nothing to upload
            return ClaimArchive(claim, backups, known.uploads, state.head)
    return await list_archive()


async def _uploads(deps: FeatureDeps, node: str, repository: Repository) -> list[restic_rpc.WalUpload]:
    if not node:
        return await read_on_master(deps.store.view(), deps.sessions, repository, list_uploads)
    uploads: list[restic_rpc.WalUpload] = []
    async with restic_rpc.WAL_LIST.open_on(deps.sessions, node, ListRequest(repository=repository)) as stream:
        while page := await receive_response(stream, node):
            uploads += page
            if len(uploads) > _UPLOADS_MAX:
                raise BadRequest(f"the repository {repository.path} has more than {_UPLOADS_MAX} snapshots")
    return uploads
