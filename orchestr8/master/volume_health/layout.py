"""Record and report the volumes of an earlier release, which may not hold their size. Only nodes can tell. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.layout import BTRFS, layout_of, outdated_layout_nodes, with_outdated_layout_nodes
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.scheduler.volume_space import is_stored_on
from orchestr8.master.volume_health.backups import ClaimedVolume, claimed_volumes
from orchestr8.problems import Problem
from orchestr8.store.view import View


def with_layout_report(view: View, volume: PersistentVolume, node: str, *, is_outdated: bool) -> PersistentVolume:
    """Return the volume with a node's report. Only a node that stores the volume can mark it."""
    others = outdated_layout_nodes(volume) - {node}
    is_marked = is_outdated and _has_copy(view, volume, node)
    return with_outdated_layout_nodes(volume, others | {node} if is_marked else others)


def needs_conversion(view: View, volume: PersistentVolume) -> bool:
    return any(_has_copy(view, volume, node) for node in outdated_layout_nodes(volume))


def _has_copy(view: View, volume: PersistentVolume, name: str) -> bool:
    node = view.get(Node, "", name)
    return node is not None and is_stored_on(volume, node) and bool(layout_of(volume).fs_type)


def layout_warning(view: View, claimed: ClaimedVolume) -> Problem | None:
    if not needs_conversion(view, claimed.volume):
        return None
    risk, remark = "its space is not reserved on the node's btrfs disk", "copies the data while its pods are stopped"
    if layout_of(claimed.volume).fs_type == BTRFS:
        risk = "it can run out of space before its data reaches the claim's size"
        remark += "; snapshots stay with the old copy, in the trash"
    return Problem(
        reason="VolumeLayoutOutdated",
        cause=f"its volume has the layout of an earlier release, so {risk}",
        hurts=claimed.subject,
        remedy=f"orchestr8 volume move {claimed.arguments} --convert --stop-pods  # {remark}",
        lasting=True,
    )


def layout_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield a problem for each claim, because each has its own command."""
    for claimed in claimed_volumes(view).values():
        if (problem := layout_warning(view, claimed)) is not None:
            yield problem
