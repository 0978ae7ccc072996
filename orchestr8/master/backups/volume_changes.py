"""Describes how restoring an earlier cluster state affects the volumes. Pure."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned, node_of
from orchestr8.store.view import View


def describe_volume_changes(current: View, restored: View) -> list[str]:
    """Return one sentence for each volume that the restored state lacks, places elsewhere or brings back."""
    now, then = _provisioned(current), _provisioned(restored)
    lines = []
    for name, volume in now.items():
        subject = f"{_claim(volume)} ({_last_backup(volume)})"
        if name not in then:
            lines.append(
                f"{subject} is not in the backup: no pod will use its data, which stays in "
                f"{volume.spec.local.path if volume.spec.local else name} on {node_of(volume)}"
            )
        elif node_of(then[name]) != node_of(volume):
            lines.append(
                f"{subject} is on {node_of(volume)}, but the backup places it on {node_of(then[name])}: its current "
                f"data stays on {node_of(volume)}; to keep using it, first move it back with `orchestr8 volume move`"
            )
    return lines + [
        f"{_claim(volume)} was deleted after the backup: its data is not part of the backup; look for it with "
        "`orchestr8 volume list --deleted`"
        for name, volume in then.items()
        if name not in now
    ]


def _provisioned(view: View) -> dict[str, PersistentVolume]:
    return {each.metadata.name: each for each in view.list(PersistentVolume) if is_locally_provisioned(each)}


def _claim(volume: PersistentVolume) -> str:
    claim = volume.spec.claim_ref
    return f"claim {claim.namespace}/{claim.name}" if claim else f"volume {volume.metadata.name}"


def _last_backup(volume: PersistentVolume) -> str:
    last = read_backup_status(volume).last
    return f"last backed up {last.at.astimezone(dt.UTC):%Y-%m-%d %H:%M} UTC" if last else "never backed up"
