"""Tells the user which volume data a command deletes or abandons, and whether a backup of it exists.

The notices go to stderr. They are advice, so a failure to gather them never changes a command's result.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Collection, Iterator
from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_status import describe_doubt, read_backup_status
from orchestr8.api.storage.host_directory import host_directory_of
from orchestr8.api.storage.layout import supports_backups
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Orchestr8Error
from orchestr8.util.terminal_text import sanitized

_CLAIM, _VOLUME = "PersistentVolumeClaim", "PersistentVolume"


def describe_backup(at: dt.datetime | None) -> str:
    return "it has NO backup" if at is None else f"its last backup is from {at.astimezone(dt.UTC):%Y-%m-%d %H:%M} UTC"


def describe_deletion(volume: PersistentVolume, hostnames: Collection[str]) -> str:
    """Return what happens to a deleted volume's data. ``hostnames`` are those of the cluster's nodes."""
    node = storage.node_of(volume)
    if (directory := host_directory_of(volume)) is not None:
        return f"stays in {directory.path} on node {node}"
    if volume.spec.persistent_volume_reclaim_policy != "Delete":
        return "is kept, because its volume is retained"
    if (export := volume_export(volume)) is not None:
        return f"goes to the trash on {export.address} (see `orchestr8 volume list --deleted`)"
    if not storage.is_locally_provisioned(volume):
        return "may be deleted permanently by its storage system"
    if (record := read_replication(volume)) is not None and record.secondary:
        second = f"its second copy goes to the trash of node {record.secondary}, or stays on its disk if it is down"
        return f"{_describe_deletion_on(node, hostnames)}; {second}"
    return _describe_deletion_on(node, hostnames)


def _describe_deletion_on(node: str, hostnames: Collection[str]) -> str:
    if node not in hostnames:
        return f"stays on the disk of {node}, which is no longer in the cluster"
    return f"goes to the trash of node {node} (see `orchestr8 volume list --deleted`)"


def announce_deletion(cluster: Cluster, items: Collection[ResourceRef]) -> None:
    """Say what deleting these objects does to volume data."""
    try:
        claims = {key for item in items for key in _claims_deleted_with(cluster, item)}
    except Orchestr8Error:
        return
    names = {item.name for item in items if item.resource.kind == _VOLUME}
    if not claims and not names:
        return
    try:
        volumes = _list_volumes(cluster, lambda each: each.metadata.name in names or _claim_of(each) in claims)
        hostnames = set(map(hostname_of, cluster.list(cluster.find("nodes"), None)))
    except Orchestr8Error as error:
        for label in sorted((*("/".join(key) for key in claims), *names)):
            _say(f"this may delete the data of {label}; cannot check for a backup: {error.message}")
        return
    for volume in volumes:
        is_held = volume.status.phase == "Bound" and _claim_of(volume) not in claims
        when = " once its claim is deleted" if is_held else ""
        _say(f"the data of {_label(volume)} {describe_deletion(volume, hostnames)}{when}; {_backup_of(volume)}")


def announce_scale_down(cluster: Cluster, item: ResourceRef, replicas: int) -> None:
    """Say which claims a StatefulSet's retention policy deletes when it is scaled to ``replicas``."""
    if item.resource.kind != "StatefulSet":
        return
    try:
        spec, claims = cluster.get(item)["spec"], cluster.find("persistentvolumeclaims")
    except Orchestr8Error:
        return
    if (spec.get("persistentVolumeClaimRetentionPolicy") or {}).get("whenScaled") != "Delete":
        return
    first = (spec.get("ordinals") or {}).get("start", 0)
    names = [
        f"{template['metadata']['name']}-{item.name}-{first + number}"
        for template in spec.get("volumeClaimTemplates") or ()
        for number in range(replicas, spec.get("replicas", 0))
    ]
    announce_deletion(cluster, [ResourceRef(claims, name, item.namespace) for name in names])


def announce_node_data(cluster: Cluster, hostname: str, fate: str) -> None:
    """Name each volume on a node with its last backup. ``fate`` completes the sentence "the data of CLAIM ..."."""
    try:
        volumes = _list_volumes(cluster, lambda each: each.spec.nfs is None)
        nodes = list(cluster.list(cluster.find("nodes"), None)) if any(map(read_replication, volumes)) else []
    except Orchestr8Error as error:
        _say(f"any volume data on {hostname} {fate}; cannot check for backups: {error.message}")
        return
    name = next((node["metadata"]["name"] for node in nodes if hostname_of(node) == hostname), hostname)
    ready = {node["metadata"]["name"] for node in nodes if document_is_ready(node)}
    for volume in volumes:
        if text := describe_second_copy(volume, name, ready, fate):
            _say(f"{text}; {_backup_of(volume)}")
        elif storage.node_of(volume) == hostname:
            directory = host_directory_of(volume)
            own_fate = f"stays in {directory.path} on {name}, out of the cluster's reach" if directory else fate
            _say(f"the data of {_label(volume)} {own_fate}; {_backup_of(volume)}")


def describe_second_copy(volume: PersistentVolume, node: str, ready: Collection[str], fate: str) -> str:
    """Return what remains of a volume with two copies without the one on ``node``, or "" for any other volume."""
    record = read_replication(volume)
    if record is None or node not in record.nodes or not (peer := record.peer_of(node)):
        return ""
    if peer not in record.current:
        return f"the only complete copy of {_label(volume)} {fate}; the copy on {peer} is outdated or incomplete"
    remains = f"{peer} has a complete copy" if peer in ready else f"the other copy is on {peer}, which is NOT ready"
    return f"one copy of {_label(volume)} {fate}; {remains}"


def _claims_deleted_with(cluster: Cluster, item: ResourceRef) -> Iterator[tuple[str, str]]:
    kind = item.resource.kind
    if kind not in (_CLAIM, "Namespace", "StatefulSet"):
        return
    namespace = item.name if kind == "Namespace" else item.namespace or cluster.namespace
    if kind == _CLAIM:
        yield namespace, item.name
        return
    for claim in cluster.list(cluster.find("persistentvolumeclaims"), namespace):
        # A StatefulSet owns its claims only if its retention policy says to delete them.
        owners = {(owner["kind"], owner["name"]) for owner in claim["metadata"].get("ownerReferences") or ()}
        if kind == "Namespace" or (kind, item.name) in owners:
            yield namespace, claim["metadata"]["name"]


def _list_volumes(cluster: Cluster, is_wanted: Callable[[PersistentVolume], bool]) -> list[PersistentVolume]:
    documents = cluster.list(cluster.find("persistentvolumes"), None)
    volumes = (codec.from_builtins(_VOLUME, each) for each in documents)
    return [each for each in volumes if is_wanted(each) and each.metadata.deletion_timestamp is None]


def hostname_of(node: dict[str, Any]) -> str:
    return str((node["metadata"].get("labels") or {}).get(HOSTNAME_LABEL, node["metadata"]["name"]))


def _claim_of(volume: PersistentVolume) -> tuple[str, str] | None:
    claim = volume.spec.claim_ref
    return (claim.namespace or "", claim.name or "") if claim and volume.status.phase == "Bound" else None


def _label(volume: PersistentVolume) -> str:
    return "/".join(_claim_of(volume) or ("pv", volume.metadata.name))


def _backup_of(volume: PersistentVolume) -> str:
    if not supports_backups(volume):
        return "orchestr8 does not back it up"
    status = read_backup_status(volume)
    return describe_backup(status.last.at if status.last is not None else None) + describe_doubt(status)


def _say(text: str) -> None:
    echo(sanitized(f"note: {text}"), err=True)
