"""Gives backups and restores access to the files of a CSI volume that a pod on this node has mounted."""

from __future__ import annotations

import contextlib
import datetime as dt
import math
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import trio

from orchestr8.api.storage.csi_volume import REPLACED_PREFIX
from orchestr8.worker.agent.host.volumes.durable import sync_file_system
from orchestr8.worker.agent.host.volumes.isolation import run_isolated
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.disk import remove_tree

_INCOMING = ".orchestr8-incoming"
_STAYING = ("lost+found", _INCOMING, REPLACED_PREFIX)
_RESPONSE_SECONDS = 30.0


@contextlib.asynccontextmanager
async def mounted_files(plugins: PluginManager, pod_uid: str, volume_name: str) -> AsyncIterator[Path]:
    """Yield the volume's directory. Raises VolumeFailed, also if the pod releases the volume during the block."""
    async with (await plugins.start()).csi.borrow(pod_uid, volume_name) as path:
        await run_isolated(path, _RESPONSE_SECONDS, os.statvfs, path)
        yield Path(path)


@contextlib.asynccontextmanager
async def replacing_files(root: Path) -> AsyncIterator[Path]:
    """Yield an empty directory whose contents replace the volume's after the block. Raises VolumeFailed.

    Only a driver could swap the whole volume, so the files are exchanged one by one. The old ones stay in the volume,
    which means that an interruption loses nothing.
    """
    incoming = root / _INCOMING
    await run_isolated(str(root), math.inf, _create_empty, incoming)
    try:
        yield incoming
    except Exception:
        await run_isolated(str(root), math.inf, remove_tree, incoming)
        raise
    with trio.CancelScope(shield=True):
        await run_isolated(str(root), _RESPONSE_SECONDS * 10, _exchange_files, root, incoming)


def _create_empty(directory: Path) -> None:
    remove_tree(directory)
    directory.mkdir(mode=0o700)


def _exchange_files(root: Path, incoming: Path) -> None:
    sync_file_system(root)
    if old := [each for each in root.iterdir() if not each.name.startswith(_STAYING)]:
        kept = root / f"{REPLACED_PREFIX}{dt.datetime.now(dt.UTC):%Y%m%d-%H%M%S}"
        kept.mkdir()
        _copy_permissions(root, kept)
        for each in old:
            each.rename(kept / each.name)
    for each in list(incoming.iterdir()):
        if not os.path.lexists(root / each.name):
            each.rename(root / each.name)
    _copy_permissions(incoming, root)
    remove_tree(incoming)
    sync_file_system(root)


def _copy_permissions(source: Path, destination: Path) -> None:
    status = source.lstat()
    os.chown(destination, status.st_uid, status.st_gid, follow_symlinks=False)
    shutil.copymode(source, destination)
