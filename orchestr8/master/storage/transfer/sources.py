"""Choose the backup that a restore reads, and decide what its requester may read. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from shlex import quote

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation import syntax
from orchestr8.applications.databases.objects import DATABASE_LABEL, postgres_version_of
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.volume_rules.matching import is_reserved_for
from orchestr8.store.view import View
from orchestr8.util.sizes import format_size

LATEST = "latest"
_LOSS_NOTICED_WITHIN = dt.timedelta(days=30)


def check_claim_name(namespace: str, claim: str) -> None:
    """Raise BadRequest for an invalid name. The claim need not exist, and its name becomes a path in the target."""
    if problem := syntax.label(namespace) or syntax.subdomain(claim):
        raise BadRequest(f"the namespace or the name of the claim is not valid: {problem}")


def check_same_version(claim: PersistentVolumeClaim | None, origin: str) -> None:
    """Raise BadRequest if a database's claim would get the data of the claim of another major version."""
    if claim is None or DATABASE_LABEL not in (meta := claim.metadata).labels:
        return
    if (own := postgres_version_of(meta.name)) and (other := postgres_version_of(origin)) not in ("", own):
        raise BadRequest(
            f"the data is from PostgreSQL {other}, which version {own} cannot read, so nothing was restored. "
            "`orchestr8 database restore` returns a database to its earlier version. For its backups: "
            f"orchestr8 database list-backups {quote(meta.labels[DATABASE_LABEL])} -n {meta.namespace}"
        )


def present_volume(view: View, namespace: str, claim: str) -> PersistentVolume | None:
    stored = view.get(PersistentVolumeClaim, namespace, claim)
    volume = view.get(PersistentVolume, "", stored.spec.volume_name or "") if stored is not None else None
    return volume if stored and volume and is_reserved_for(volume, stored) else None  # any claim can name any volume


def is_of_earlier_namespace(view: View, namespace: str, backup: BackupRecord, volume: PersistentVolume | None) -> bool:
    """Return whether the backup may belong to the users of a deleted namespace. Only its time can tell."""
    stored = view.get(Namespace, "", namespace)
    is_own = volume is not None and backup.volume_uid in data_uids(volume)
    return not is_own and (stored is None or backup.at.timestamp() < stored.metadata.created_seconds)


def choose_backup(
    backups: Sequence[BackupRecord],
    source: str,
    volume: PersistentVolume | None,
    *,
    has_command: bool = False,
    subject: str = "the claim",
    hint: str = "",
) -> BackupRecord:
    """Return the named backup. The latest is the volume's own, or else that of an earlier claim of the same name.

    A backup with a corrupt database must be named by its ID, unless the claim's backup command writes a copy.
    """
    if source == LATEST:
        own = data_uids(volume) if volume is not None else set()
        matches = [each for each in backups if each.volume_uid in own] or backups
    else:
        matches = [each for each in backups if each.id == source]
    if not matches:
        what = "no backups" if source == LATEST else f'no backup "{source}"'
        raise NotFound(f"{subject} has {what} in the target{hint}")
    if source == LATEST and matches[-1].corrupt and not has_command:
        raise BadRequest(_describe_corrupt_latest(matches))
    return matches[-1]


def is_last_of_lost_volume(
    backups: Sequence[BackupRecord], backup: BackupRecord, volume: PersistentVolume | None, *, is_host_lost: bool
) -> bool:
    """Return whether this is the last backup of a deleted volume, or of the claim's ``volume`` on a lost host."""
    own = data_uids(volume) if volume is not None else set()
    uids = own if (is_own := backup.volume_uid in own) else {backup.volume_uid}
    return (is_host_lost or not is_own) and backup == [each for each in backups if each.volume_uid in uids][-1]


def check_earlier_volume(backups: Sequence[BackupRecord], latest: BackupRecord, option: str) -> str:
    """Return a note on the newest backup of the claim's earlier volumes, or "". ``option`` precedes an ID.

    Raises Conflict if the claim seems to have been re-created without its data: ``latest`` is empty, or no backup of
    its volume has reached the size of a recent backup of an earlier one. A new database is small, but not empty.
    """
    newest = {each.volume_uid: each for each in backups if each.volume_uid != latest.volume_uid}
    largest = max(each.size_bytes for each in backups if each.volume_uid == latest.volume_uid)
    candidates = sorted((each for each in newest.values() if each.size_bytes), key=lambda each: each.at, reverse=True)
    for earlier in candidates:
        is_recent = latest.at - earlier.at < _LOSS_NOTICED_WITHIN
        if not latest.size_bytes or (is_recent and largest < earlier.size_bytes):
            raise Conflict(
                "the claim was re-created, and its latest backup is smaller than that of its earlier volume, so "
                f"nothing was restored. Use {option}{earlier.id} for the earlier volume ({_describe(earlier)}), or "
                f"{option}{latest.id} for the newer one ({_describe(latest)})"
            )
    if not candidates:
        return ""
    earlier = candidates[0]
    return (
        f"an earlier volume of the claim also has backups. For its newest ({_describe(earlier)}): {option}{earlier.id}"
    )


def _describe(backup: BackupRecord) -> str:
    return f"{format_size(backup.size_bytes)}, {backup.at.astimezone(dt.UTC):%Y-%m-%d %H:%M} UTC"


def _describe_corrupt_latest(backups: Sequence[BackupRecord]) -> str:
    latest, others = backups[-1], [each for each in backups if not each.corrupt]
    other = f", or --from {others[-1].id} for that of {others[-1].at:%Y-%m-%d %H:%M} UTC" if others else ""
    return (
        f"the latest backup has a corrupt database: {latest.corrupt.describe()}. Nothing was restored. Use "
        f"--from {latest.id} to restore it anyway{other}"
    )
