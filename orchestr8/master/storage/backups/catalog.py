"""Lists the backups of a claim in the cluster's target.

A repository's password opens all of its backups, so it goes only to a node that holds or is receiving the volume.
Without such a node, this master reads the repository.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY, parse_address, volume_repository
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.runner import Restic, open_restic
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.storage.access.serving_nodes import holds_volume, node_serving
from orchestr8.master.storage.access.streams import call_restic, receive_response
from orchestr8.master.storage.backups.database_server import with_doubt
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.rpc.methods import StreamOpener
from orchestr8.store.view import View
from orchestr8.util.trees import temporary_directory

T = TypeVar("T")
_NODES_TO_TRY = 3  # a node that has just died still looks ready
_CATALOG_FILES_MAX, _CATALOG_BYTES_MAX = 50_000, 64 << 20
_GET_RESTIC = "upgrade orchestr8, or install restic if orchestr8 was installed with pip"
_LOCAL_READS = trio.CapacityLimiter(2)  # restic counts towards the master's memory limit


async def list_backups(
    view: View, sessions: StreamOpener, namespace: str, claim: str, volume: PersistentVolume | None
) -> list[restic_rpc.BackupRecord]:
    """Return the claim's complete backups, oldest first. ``volume`` is the claim's present volume, if it has one."""
    backups = await _read_backups(view, sessions, target_repository(view, volume_repository(namespace, claim)), volume)
    return [with_doubt(view.get(PersistentVolumeClaim, namespace, claim), each) for each in backups]


async def _read_backups(
    view: View, sessions: StreamOpener, repository: restic_rpc.Repository, volume: PersistentVolume | None
) -> list[restic_rpc.BackupRecord]:
    node = node_serving(view, volume) if volume is not None else None
    has_reader = node is not None and node.is_ready and RESTIC_FEATURE in node.status.declared_features
    if volume is not None and node is not None and has_reader and holds_volume(view, volume, node):
        try:
            return await read_repository(sessions, node.metadata.name, repository)
        except Orchestr8Error as error:
            get_logger().warning("a node cannot list its backups", node=node.metadata.name, why=error.message)
    return await read_on_master(view, sessions, repository, Restic.list_backups)


async def read_on_master(
    view: View, sessions: StreamOpener, repository: restic_rpc.Repository, read: Callable[[Restic], Awaitable[T]]
) -> T:
    """Call a function that only lists the repository's snapshots."""
    async with _LOCAL_READS:
        try:
            with temporary_directory("orchestr8-catalog-") as directory:
                return await _read_on_master(view, sessions, repository, directory, read)
        except OSError as error:
            raise Unavailable(f"this master cannot list the backups: {error}") from error


async def read_repository(
    sessions: StreamOpener, node: str, repository: restic_rpc.Repository
) -> list[restic_rpc.BackupRecord]:
    """List the backups through a node, which must hold or be receiving the volume."""
    return await call_restic(sessions, node, restic_rpc.BACKUP_LIST, restic_rpc.ListRequest(repository=repository))


def check_has_restic(node: Node) -> None:
    if RESTIC_FEATURE not in node.status.declared_features:
        raise BadRequest(f"node {node.metadata.name} has no usable restic: {_GET_RESTIC}")


async def _read_on_master(
    view: View,
    sessions: StreamOpener,
    repository: restic_rpc.Repository,
    work: Path,
    read: Callable[[Restic], Awaitable[T]],
) -> T:
    """In a directory target, only root can read what workers wrote. Any node can then send the encrypted files."""
    target = parse_address(repository.address)
    try:
        async with open_restic(repository, work) as restic:
            return await read(restic)
    except ResticFailed as error:
        if target.scheme != "file":
            raise ResticFailed(f"this master cannot list the backups: {error.message}") from error
        cause = error.message
    request = restic_rpc.CatalogRequest(target=target.path, repository=repository.path)
    for node in [each.metadata.name for each in view.list(Node) if each.is_ready][:_NODES_TO_TRY]:
        copy = work / f"from-{node}"
        try:
            await _download_catalog(sessions, node, request, copy)
        except Orchestr8Error as error:
            get_logger().warning("a node cannot read the backup target", node=node, why=error.message)
            cause = f"node {node}: {error.message}"  # the hosts usually fail alike, so one cause is enough
            continue
        async with open_restic(msgspec.structs.replace(repository, address=copy.as_uri()), work) as restic:
            return await read(restic)
    raise Unavailable(f"no host can read the backup target ({cause})")


async def _download_catalog(
    sessions: StreamOpener, node: str, request: restic_rpc.CatalogRequest, target: Path
) -> None:
    """Make ``target`` a backup target whose only content is what restic reads to list one repository."""
    await trio.Path(target, CLUSTER_REPOSITORY).mkdir(parents=True)  # open_restic looks for it
    files = size_bytes = 0
    async with restic_rpc.BACKUP_CATALOG.open_on(sessions, node, request) as stream:
        while (page := await receive_response(stream, node)).files:
            files, size_bytes = files + len(page.files), size_bytes + sum(map(len, page.files.values()))
            if files > _CATALOG_FILES_MAX or size_bytes > _CATALOG_BYTES_MAX:
                raise BadRequest("the repository has too many snapshots: use `orchestr8 backup restic-env`")
            await trio.to_thread.run_sync(_write_page, target / request.repository, page)


def _write_page(repository: Path, page: restic_rpc.CatalogPage) -> None:
    for name, data in page.files.items():
        (repository / name).parent.mkdir(parents=True, exist_ok=True)
        (repository / name).write_bytes(data)
