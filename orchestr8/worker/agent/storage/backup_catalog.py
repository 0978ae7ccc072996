"""Serves ``backup.catalog`` to a master that cannot read a directory target itself.

The files stay encrypted, so the node needs no password for a volume that it does not hold.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator
from pathlib import Path

import trio

from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.messages import BACKUP_CATALOG, CATALOG_FILE, CatalogPage, CatalogRequest
from orchestr8.errors import BadRequest
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.service import RpcService

_PAGE_FILES, _FILE_BYTES_MAX = 50, 16 << 10  # restic's files of these kinds have a few hundred bytes


def backup_catalog_service() -> RpcService:
    return RpcService(BACKUP_CATALOG.streamed_by(_send_catalog))


async def _send_catalog(params: CatalogRequest, stream: ReplyStream[CatalogPage]) -> None:
    files = _read_files(params)
    while True:
        try:  # a dead NFS server blocks forever
            page = await trio.to_thread.run_sync(
                lambda: dict(itertools.islice(files, _PAGE_FILES)), abandon_on_cancel=True
            )
        except OSError as error:
            raise BadRequest(f"cannot read the backup target: {error}") from error
        await stream.send(CatalogPage(files=page))
        if not page:
            return


def _read_files(request: CatalogRequest) -> Iterator[tuple[str, bytes]]:
    """Yield nothing if the repository does not exist."""
    Path(request.target, CLUSTER_REPOSITORY).stat()  # an empty mount point must not pass for a target without backups
    repository = Path(request.target, request.repository)
    if not (repository / "config").exists():
        return
    names = [f"{kind}/{each.name}" for kind in ("keys", "snapshots") for each in (repository / kind).iterdir()]
    for name in filter(re.compile(CATALOG_FILE).match, ["config", *names]):
        with contextlib.suppress(FileNotFoundError), (repository / name).open("rb") as file:  # pruned meanwhile
            data = file.read(_FILE_BYTES_MAX + 1)
            if len(data) > _FILE_BYTES_MAX:
                raise BadRequest(f"{repository / name} is too large to be restic's: run `restic check`")
            yield name, data
