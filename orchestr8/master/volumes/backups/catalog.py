"""Lists the backups of a claim in the cluster's target."""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.messages import BackupRecord, ListRequest, Repository
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import Sessions
from orchestr8.master.state.backup_target import target_repository
from orchestr8.master.volumes.streams import call_node
from orchestr8.store.view import View

_NODES_TO_TRY = 3
_GET_RESTIC = "upgrade orchestr8, or install restic if orchestr8 was installed with pip"


async def list_backups(view: View, sessions: Sessions, node: str, namespace: str, claim: str) -> list[BackupRecord]:
    """Return the claim's complete backups, oldest first, as ``node`` reads them from the target."""
    return await read_repository(sessions, node, target_repository(view, volume_repository(namespace, claim)))


async def list_from_any_node(view: View, sessions: Sessions, namespace: str, claim: str) -> list[BackupRecord]:
    """List the backups through a ready node. Several are tried, because a node that has just died still looks ready."""
    repository = target_repository(view, volume_repository(namespace, claim))
    failure: Orchestr8Error = Unavailable(f"cannot read the backup target, as no ready node has restic: {_GET_RESTIC}")
    nodes = [node for node in view.list(Node) if node.is_ready and RESTIC_FEATURE in node.status.declared_features]
    for node in nodes[:_NODES_TO_TRY]:
        try:
            return await read_repository(sessions, node.metadata.name, repository)
        except Orchestr8Error as error:
            failure = error
    raise failure


async def read_repository(sessions: Sessions, node: str, repository: Repository) -> list[BackupRecord]:
    response = await call_node(sessions, node, "backup.list", ListRequest(repository=repository))
    return msgspec.convert(response["result"], list[BackupRecord])


def check_has_restic(node: Node) -> None:
    if RESTIC_FEATURE not in node.status.declared_features:
        raise BadRequest(f"node {node.metadata.name} is too old or has no usable restic: {_GET_RESTIC}")
