"""Describe the volumes that would be lost with their nodes, and their backups. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterator
from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.csi_volume import allows_many_nodes
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned, node_of
from orchestr8.master.state.batches import key_of
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.storage.health.backups import claimed_volumes, describe_restorable
from orchestr8.master.volume_rules.csi_volumes import bound_csi_volumes
from orchestr8.master.volume_rules.matching import hostname_of
from orchestr8.master.volume_rules.unprotected import all_unprotected
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.master.whatif.outcome import MayRead
from orchestr8.problems import affected_object
from orchestr8.store.view import View

_VOLUMES_SHOWN = 20


def lost_volume_notes(view: View, nodes: Collection[str], may_read: MayRead, now: dt.datetime) -> list[str]:
    """Return a note for each readable, unreplicated claim on the nodes, starting with those without a backup."""
    hostnames = {hostname_of(node) for node in view.list(Node) if node.metadata.name in nodes}
    lost = [
        (each, backup_health(view, each.volume, now))
        for key, each in claimed_volumes(view).items()
        if is_locally_provisioned(each.volume)
        and node_of(each.volume) in hostnames
        and not _has_copies(each.volume)
        and may_read("PersistentVolumeClaim", *key)
    ]
    lost.sort(key=lambda pair: pair[1].last is not None)
    notes = [
        f"Claim {each.namespace}/{each.claim} keeps its data on node {node_of(each.volume)} and has "
        f"{describe_restorable(view, each.volume, now)}"
        for each, _ in lost[:_VOLUMES_SHOWN]
    ]
    if rest := lost[_VOLUMES_SHOWN:]:
        unprotected = sum(health.last is None for _, health in rest)
        notes.append(f"Claims not listed: {len(rest)}, including {unprotected} without a backup")
    return [*notes, *_fencing_notes(view, nodes, may_read)]


def unprotected_notes(view: View, nodes: Collection[str], may_read: MayRead) -> list[str]:
    """Return a note for the unprotected data on the nodes or of their pods, apart from the claims that we manage."""
    names = {*nodes, *(hostname_of(node) for node in view.list(Node) if node.metadata.name in nodes)}
    pods = (pod for node in nodes for pod in view.pods_on(node) if not pod.has_finished)
    owners = {top_owner(view, pod) for pod in pods}
    notes = []
    for each in all_unprotected(view):
        kind, _, name = (each.workload or f"PersistentVolumeClaim/{each.claim}").partition("/")
        is_affected = not names.isdisjoint(each.nodes) or affected_object(kind, each.namespace, name) in owners
        if is_affected and may_read("PersistentVolumeClaim" if each.claim else "Pod", each.namespace, each.claim):
            notes.append(f"Not backed up: {each.describe_in_cluster()}")
    if len(notes) > _VOLUMES_SHOWN:
        notes[_VOLUMES_SHOWN:] = [f"Other data that is not backed up: {len(notes) - _VOLUMES_SHOWN} more"]
    return notes


def _has_copies(volume: PersistentVolume) -> bool:
    replicated = as_replicated(volume)
    return replicated is not None and bool(replicated.record.copies)


def _fencing_notes(view: View, nodes: Collection[str], may_read: MayRead) -> Iterator[str]:
    for node in sorted(nodes):
        bound = (each for pod in view.pods_on(node) if not pod.has_finished for each in bound_csi_volumes(view, pod))
        keys = {key_of(each.claim) for each in bound if not allows_many_nodes(each.volume)}
        if names := [f"{key.namespace}/{key.name}" for key in sorted(keys) if may_read(*key)]:
            listed = ", ".join(names[:_VOLUMES_SHOWN])
            yield f"Pods that use these CSI claims wait until you run `orchestr8 node fence {quote(node)}`: {listed}"
