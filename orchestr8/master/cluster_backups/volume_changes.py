"""Describes how restoring an earlier cluster state affects the volumes. Pure."""

from __future__ import annotations

import datetime as dt
from shlex import quote

from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import PersistentVolume, claim_arguments, is_locally_provisioned, node_of
from orchestr8.master.volume_rules.unprotected import all_unprotected
from orchestr8.store.view import View


def describe_volume_changes(current: View, restored: View) -> list[str]:
    """Describe each volume that the restored state lacks, places elsewhere, brings back or cannot protect."""
    now, then = _provisioned(current), _provisioned(restored)
    lines = []
    for name, volume in now.items():
        subject = f"{_claim(volume)} ({_last_backup(volume)})"
        if name not in then:
            lines.append(
                f"{subject} is not in the backup: no pod will use its data, which stays in "
                f"{volume.spec.local.path if volume.spec.local else name} on {node_of(volume)}"
            )
        elif (recorded := read_replication(then[name])) is not None:
            if change := _describe_replicated(volume, recorded.nodes):
                lines.append(f"{subject} {change}")
        elif (record := read_replication(volume)) is not None:
            if node_of(then[name]) not in record.nodes:  # otherwise the masters take the record from that node
                lines.append(
                    f"{subject} is replicated on {' and '.join(record.nodes)}, but the backup has it unreplicated on "
                    f"{node_of(then[name])}, which has no copy: no pod will use its current data, so back it up first "
                    f"with `orchestr8 volume backup {claim_arguments(volume)}`, and restore it afterwards"
                )
        elif node_of(then[name]) != node_of(volume):
            lines.append(
                f"{subject} is on {node_of(volume)}, but the backup places it on {node_of(then[name])}: its current "
                f"data stays on {node_of(volume)}; to keep using it, first move it back with "
                f"`orchestr8 volume move {claim_arguments(volume)} --to {quote(node_of(then[name]))} --stop-pods`"
            )
    lines += (
        f"{each.describe_in_cluster()} is in no backup, so the restored workloads find it as it is now"
        for each in all_unprotected(restored)
        if not each.awaits_backup
    )
    return lines + [
        f"{_claim(volume)} was deleted after the backup: its data is not part of the backup; look for it with "
        "`orchestr8 volume list --deleted`"
        for name, volume in then.items()
        if name not in now
    ]


def _describe_replicated(volume: PersistentVolume, recorded_nodes: tuple[str, ...]) -> str:
    """Describe a volume that is replicated in the backup. Return "" if its copies are still on the same nodes."""
    record = read_replication(volume)
    if record is not None and set(record.nodes) == set(recorded_nodes):
        return ""
    return (
        f"is on {node_of(volume)}, but the backup has its copies on {' and '.join(recorded_nodes) or 'no node'}: the "
        "masters will ask those nodes for the newest state; if the volume then stays Waiting, run "
        f"`orchestr8 volume recover {claim_arguments(volume)} --accept-loss --from {quote(node_of(volume))}`"
    )


def _provisioned(view: View) -> dict[str, PersistentVolume]:
    return {each.metadata.name: each for each in view.list(PersistentVolume) if is_locally_provisioned(each)}


def _claim(volume: PersistentVolume) -> str:
    claim = volume.spec.claim_ref
    return f"claim {claim.namespace}/{claim.name}" if claim else f"volume {volume.metadata.name}"


def _last_backup(volume: PersistentVolume) -> str:
    last = read_backup_status(volume).last
    return f"last backed up {last.at.astimezone(dt.UTC):%Y-%m-%d %H:%M} UTC" if last else "never backed up"
