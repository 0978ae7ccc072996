"""Serve a claim's backups below /orchestr8/v1/volumes/NS/CLAIM. The caller admits only administrators.

POST backups      back up now; responds with progress lines (progress.py) and then the backup
GET  backups      the backups in the target, also for a deleted claim; responds in the same way
GET  repository   the location and password of the claim's restic repository
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation import syntax
from orchestr8.backup.restic.address import volume_repository
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Send, StreamResponse
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.storage import listing
from orchestr8.master.storage.backups.catalog import list_backups
from orchestr8.master.storage.backups.runner import BackupRunner, doubt_backups
from orchestr8.master.storage.health.backups import backup_remedy
from orchestr8.master.storage.progress import Progress, progress_response
from orchestr8.master.volume_rules.backup_target import target_repository


def answer_backups(deps: FeatureDeps, method: str, namespace: str, claim: str, verb: str) -> StreamResponse:
    """Handle a request. Raises NotFound or BadRequest."""
    # The claim need not exist, and its name becomes part of a path in the target.
    if problem := syntax.label(namespace) or syntax.subdomain(claim):
        raise BadRequest(f"the namespace or the name of the claim is not valid: {problem}")
    view = deps.store.view()
    match method, verb:
        case "POST", "backups":
            bound = listing.find(view, namespace, claim)
            runner = BackupRunner(deps, deps.store.propose, bound)

            async def back_up(progress: Progress) -> dict[str, Any]:
                backup = await runner.back_up(progress, is_manual=True)
                return {**msgspec.to_builtins(backup), "remedy": backup_remedy(backup, bound.claim, bound.volume)}

            return progress_response(back_up)
        case "GET", "backups":
            stored = view.get(PersistentVolumeClaim, namespace, claim)
            is_bound = stored is not None and stored.status.phase == "Bound"  # any claim can name any volume
            volume = view.get(PersistentVolume, "", stored.spec.volume_name or "") if stored and is_bound else None
            own = data_uids(volume) if volume else set()

            async def list_all(_progress: Progress) -> list[dict[str, Any]]:
                backups = await list_backups(view, deps.sessions, namespace, claim, volume)
                await doubt_backups(deps, namespace, claim, backups)
                return [
                    {
                        **msgspec.to_builtins(each),
                        "isEarlierVolume": each.volume_uid not in own,
                        "remedy": backup_remedy(each, stored, volume),
                    }
                    for each in backups
                ]

            return progress_response(list_all)
        case "GET", "repository":
            repository = target_repository(view, volume_repository(namespace, claim))

            async def describe(send: Send) -> None:
                shown = {"address": repository.address, "path": repository.path, "password": repository.password}
                await send(msgspec.json.encode(shown))

            return StreamResponse(describe)
    raise NotFound(NO_SUCH_RESOURCE)
