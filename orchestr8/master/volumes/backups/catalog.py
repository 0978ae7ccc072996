"""Lists the backups of a claim in the cluster's target."""

from __future__ import annotations

import msgspec

from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.messages import BackupRecord, ListRequest
from orchestr8.master.apiserver.deps import Sessions
from orchestr8.master.state.backup_target import target_repository
from orchestr8.master.volumes.streams import call_node
from orchestr8.store.view import View


async def list_backups(view: View, sessions: Sessions, node: str, namespace: str, claim: str) -> list[BackupRecord]:
    """Return the claim's complete backups, oldest first, as ``node`` reads them from the target."""
    request = ListRequest(repository=target_repository(view, volume_repository(namespace, claim)))
    response = await call_node(sessions, node, "backup.list", request)
    return msgspec.convert(response["result"], list[BackupRecord])
