"""Choose the backup that a restore reads, and decide what its requester may read. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation import syntax
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest, NotFound
from orchestr8.store.view import View

LATEST = "latest"


def check_claim_name(namespace: str, claim: str) -> None:
    """Raise BadRequest for an invalid name. The claim need not exist, and its name becomes a path in the target."""
    if problem := syntax.label(namespace) or syntax.subdomain(claim):
        raise BadRequest(f"the namespace or the name of the claim is not valid: {problem}")


def present_volume(view: View, namespace: str, claim: str) -> PersistentVolume | None:
    stored = view.get(PersistentVolumeClaim, namespace, claim)
    is_bound = stored is not None and stored.status.phase == "Bound"  # any claim can name any volume
    return view.get(PersistentVolume, "", stored.spec.volume_name or "") if stored and is_bound else None


def is_of_earlier_namespace(view: View, namespace: str, backup: BackupRecord, volume: PersistentVolume | None) -> bool:
    """Return whether the backup may belong to the users of a deleted namespace. Only its time can tell."""
    stored = view.get(Namespace, "", namespace)
    is_own = volume is not None and backup.volume_uid in data_uids(volume)
    return not is_own and (stored is None or backup.at.timestamp() < stored.metadata.created_seconds)


def choose_backup(
    backups: Sequence[BackupRecord], source: str, volume: PersistentVolume | None, *, has_command: bool = False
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
        raise NotFound(f"the claim has {what} in the target: see `orchestr8 volume backups`")
    if source == LATEST and matches[-1].corrupt and not has_command:
        raise BadRequest(_describe_corrupt_latest(matches))
    return matches[-1]


def _describe_corrupt_latest(backups: Sequence[BackupRecord]) -> str:
    latest, others = backups[-1], [each for each in backups if not each.corrupt]
    other = f", or --from {others[-1].id} for that of {others[-1].at:%Y-%m-%d %H:%M} UTC" if others else ""
    return (
        f"the latest backup has a corrupt database: {latest.corrupt.describe()}. Nothing was restored. Use "
        f"--from {latest.id} to restore it anyway{other}"
    )
