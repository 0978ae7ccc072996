"""Store WAL uploads as restic snapshots. A snapshot's tag describes it, so a listing needs to read no files."""

from __future__ import annotations

import base64
from contextlib import suppress
from pathlib import Path

import msgspec

from orchestr8.backup.restic.messages import WalUpload
from orchestr8.backup.restic.output import RepositoryMissing
from orchestr8.backup.restic.runner import Restic

_TAG, _ID_CHARS = "wal", 16


async def save_upload(restic: Restic, upload: WalUpload, directory: Path) -> str:
    label = f"{_TAG}={base64.b64encode(msgspec.msgpack.encode(upload)).decode()}"
    return (await restic.save_snapshot(directory, upload.at, label))[:_ID_CHARS]


async def list_uploads(restic: Restic) -> list[WalUpload]:
    """Return the uploads, oldest first."""
    uploads = []
    with suppress(RepositoryMissing):
        for snapshot in await restic.list_snapshots():
            with suppress(ValueError, msgspec.DecodeError):
                upload = msgspec.msgpack.decode(base64.b64decode(snapshot.tag(_TAG)), type=WalUpload)
                uploads.append(msgspec.structs.replace(upload, id=snapshot.id[:_ID_CHARS]))
    return sorted(uploads, key=lambda each: each.at)
