"""Serve a claim's backups below /orchestr8/v1/volumes/NS/CLAIM. The caller has authorized the request.

POST backups      back up now, as an operation (master/operations/route.py) whose result is the backup
GET  backups      the backups in the target, also for a deleted claim, with the lines of master/operations/progress.py
GET  repository   the location and password of the claim's restic repository
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.operation import BACKUP
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.backup.restic.address import volume_repository
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, Send, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.operations.progress import Progress, progress_response
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.storage import listing
from orchestr8.master.storage.backups.catalog import list_backups
from orchestr8.master.storage.backups.runner import BackupRunner, doubt_backups
from orchestr8.master.storage.health.backups import backup_remedy
from orchestr8.master.storage.transfer import sources
from orchestr8.master.volume_rules.backup_target import target_repository


def answer_backups(deps: FeatureDeps, call: Call, namespace: str, claim: str, verb: str) -> AnyResponse:
    """Handle a request. Raises NotFound or BadRequest."""
    sources.check_claim_name(namespace, claim)
    view = deps.store.view()
    match call.request.method, verb:
        case "POST", "backups":
            BackupRunner(deps, listing.find(view, namespace, claim))  # raises if there is no volume or no target
            # A running backup lacks the writes since its start, which the caller expects to be saved.
            return start_operation(deps, call, namespace, operation_spec(BACKUP, claim), is_outdated_once_begun=True)
        case "GET", "backups":
            stored = view.get(PersistentVolumeClaim, namespace, claim)
            volume = sources.present_volume(view, namespace, claim)
            own, may_see_all = data_uids(volume) if volume else set(), is_admin(call.identity, view)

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
                    if may_see_all or not sources.is_of_earlier_namespace(view, namespace, each, volume)
                ]

            return call.stream(progress_response(list_all), None)
        case "GET", "repository":
            repository = target_repository(view, volume_repository(namespace, claim))

            async def describe(send: Send) -> None:
                shown = {"address": repository.address, "path": repository.path, "password": repository.password}
                await send(msgspec.json.encode(shown))

            return StreamResponse(describe)
    raise NotFound(NO_SUCH_RESOURCE)
