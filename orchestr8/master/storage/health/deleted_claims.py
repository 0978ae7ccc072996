"""Report deleted claims that pods still need, and find the data of earlier claims with the same name. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Literal

import msgspec

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, is_mount_pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import is_managed
from orchestr8.api.storage.trash_entry import DELETED
from orchestr8.api.storage.trash_messages import TrashItem, data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View

CLAIM_TERMINATING, CLAIM_DELETED = "ClaimTerminating", "ClaimDeleted"
ClaimName = tuple[str, str]  # namespace and name


class EarlierData(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One place that has the data of an earlier claim.

    ``source`` is the argument of `volume restore --from`, and ``volume`` the volume that `revert` can bring back.
    """

    kind: Literal["volume", "trash", "backup"]
    description: str
    source: str = ""
    volume: str = ""


def terminating_claims(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the deleted claims that pods keep using. A claim that is deleted together with its pods is not a fault."""
    for claim in view.list(PersistentVolumeClaim):
        meta = claim.metadata
        is_needed = meta.deletion_timestamp is not None and (meta.namespace, meta.name) in _needed_claims(view)
        if is_needed and (problem := termination_problem(view, claim)) is not None:
            yield problem


def termination_problem(view: View, claim: PersistentVolumeClaim) -> Problem | None:
    meta = claim.metadata
    if meta.deletion_timestamp is None or not _is_active(view, meta.namespace):
        return None
    return Problem(
        reason=CLAIM_TERMINATING,
        cause="it was deleted while in use: it disappears when its pods stop, and no new pod can start with its data",
        hurts=affected_object(claim.kind, meta.namespace, meta.name),
        remedy=f"orchestr8 revert pvc/{quote(meta.name)} -n {meta.namespace}  # keeps the claim, and restarts "
        "nothing; to finish the deletion, delete the workload",
        since=meta.deletion_timestamp,
        lasting=True,
    )


def missing_claims(view: View) -> list[ClaimName]:
    """Return the claims that pods wait for, but that do not exist."""
    return [key for key in _needed_claims(view) if view.stored("PersistentVolumeClaim", *key) is None]


def deletion_problem(namespace: str, name: str, found: Sequence[EarlierData]) -> Problem | None:
    """Return the problem of a claim that does not exist, or None if none of its data was ``found``."""
    if not found:
        return None
    best = found[0]
    restore = f"orchestr8 volume restore {quote(name)} -n {namespace} --from {quote(best.source)}"
    remedy = f"orchestr8 revert pvc/{quote(name)} -n {namespace}  # brings the claim back with its data"
    if not best.volume:
        remedy = f"{restore}  # first create the claim again"
    elif best.source:
        remedy += f"; or create the claim again, and run: {restore}"
    cause = f"the claim was deleted, and its data is in {best.description}"
    hurts = affected_object("PersistentVolumeClaim", namespace, name)
    return Problem(reason=CLAIM_DELETED, cause=cause, hurts=hurts, remedy=remedy, lasting=True).as_outage()


def earlier_data(
    view: View,
    claim_name: ClaimName,
    trash: Sequence[TrashItem],
    backups: Sequence[BackupRecord] = (),
    *,
    of_any_namespace: bool = False,
) -> list[EarlierData]:
    """Return the data of earlier claims with this name, the most complete first. The arguments are oldest first.

    The data of an earlier namespace with the same name is included only with ``of_any_namespace``.
    """
    claim, namespace = view.get(PersistentVolumeClaim, *claim_name), view.get(Namespace, "", claim_name[0])
    present = claim.spec.volume_name or "" if claim is not None else ""
    volume = view.get(PersistentVolume, "", present)
    own_uids = data_uids(volume) if volume is not None else set()

    def is_visible(namespace_uid: str, seconds: float) -> bool:
        if of_any_namespace or namespace is None:
            return of_any_namespace
        meta = namespace.metadata
        return namespace_uid == meta.uid if namespace_uid else seconds >= meta.created_seconds

    items = [
        item
        for item in reversed(trash)
        if ((origin := item.entry.origin).namespace, origin.claim) == claim_name
        and origin.volume != present
        and is_visible(origin.namespace_uid, item.entry.trashed_at.timestamp())
    ]
    deleted = [each for each in items if each.entry.origin.reason == DELETED]
    volumes = [
        EarlierData(kind="volume", description=f"volume {each.metadata.name}", volume=each.metadata.name)
        for each in _released_volumes(view, claim_name)
        if each.metadata.name not in (present, *(item.entry.origin.volume for item in deleted))
        and is_visible(each.metadata.annotations.get(storage.NAMESPACE_UID, ""), each.metadata.created_seconds)
    ]
    earlier = [each for each in backups if each.volume_uid not in own_uids and is_visible("", each.at.timestamp())]
    replaced = (each for each in items if each not in deleted)
    return [*volumes, *map(_in_trash, deleted), *_in_target(earlier), *map(_in_trash, replaced)]


def _in_trash(item: TrashItem) -> EarlierData:
    entry, place = item.entry, item.location if item.export is not None else f"node {item.node}"
    return EarlierData(
        kind="trash",
        description=f"the trash of {place} as {entry.id} ({entry.origin.reason} {entry.trashed_at:%Y-%m-%d %H:%M} UTC)",
        source=entry.id,
        volume=entry.origin.volume if entry.origin.reason == DELETED else "",
    )


def _in_target(backups: Sequence[BackupRecord]) -> Iterator[EarlierData]:
    """Yield the last backup of each volume, newest first. One with a corrupt database is the last resort."""
    last = {each.volume_uid: each for each in sorted(backups, key=lambda each: not each.corrupt)}
    for backup in sorted(last.values(), key=backups.index, reverse=True):
        description = f"the backup target as backup {backup.id} ({backup.at:%Y-%m-%d %H:%M} UTC)"
        description += " with any WAL archived after it" if backup.base else ""
        yield EarlierData(kind="backup", description=description, source=backup.id)


def _released_volumes(view: View, claim_name: ClaimName) -> Iterator[PersistentVolume]:
    """Yield the volumes of deleted claims that are retained, or that their node has not moved to its trash yet."""
    for volume in view.list(PersistentVolume):
        reference = volume.spec.claim_ref
        if reference is not None and reference.uid and (reference.namespace, reference.name) == claim_name:
            is_retained = volume.spec.persistent_volume_reclaim_policy == "Retain"
            if storage.DIRECTORY_CREATED in volume.metadata.annotations if is_managed(volume) else is_retained:
                yield volume


def _is_active(view: View, name: str) -> bool:
    namespace = view.get(Namespace, "", name)
    return namespace is None or namespace.metadata.deletion_timestamp is None


def _needed_claims(view: View) -> Mapping[ClaimName, None]:
    return view.derived(frozenset({"Pod"}), _index_needed_claims)


def _index_needed_claims(view: View) -> Mapping[ClaimName, None]:
    pods = (pod for pod in view.list(Pod) if not pod.has_finished and pod.metadata.deletion_timestamp is None)
    return dict.fromkeys(
        (pod.metadata.namespace, use.claim)
        for pod in pods
        for use in claims_of(pod)
        if not use.own and not is_mount_pod(pod)
    )
