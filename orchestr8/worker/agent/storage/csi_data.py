"""Gives backups and restores access to the files of a CSI volume that a pod on this node has mounted."""

from __future__ import annotations

import contextlib
import datetime as dt
import math
import os
from collections.abc import AsyncIterator
from pathlib import Path

import trio

from orchestr8.api.storage.csi_volume import REPLACED_PREFIX
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes.isolation import run_isolated
from orchestr8.worker.agent.plugins.manager import PluginManager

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
        await run_isolated(str(root), _RESPONSE_SECONDS * 10, _exchange_files, root)


def _create_empty(directory: Path) -> None:
    remove_tree(directory)
    directory.mkdir(mode=0o700)


def _exchange_files(root: Path) -> None:
    """A pod may be changing the volume, so every step is relative to an open directory."""
    sync_file_system(root)
    with ConfinedDirectory(root) as volume, volume.subdirectory(_INCOMING) as incoming:
        if old := [name for name in volume.names() if not name.startswith(_STAYING)]:
            kept_name = f"{REPLACED_PREFIX}{dt.datetime.now(dt.UTC):%Y%m%d-%H%M%S}"
            os.mkdir(kept_name, dir_fd=volume.descriptor)
            with volume.subdirectory(kept_name) as kept:
                kept.copy_permissions(volume)
                volume.move(old, kept)
        incoming.move(set(incoming.names()) - set(volume.names()), volume)
        volume.copy_permissions(incoming)
    remove_tree(root / _INCOMING)
    sync_file_system(root)
