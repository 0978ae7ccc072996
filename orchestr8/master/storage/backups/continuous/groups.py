"""Decides which volumes are backed up together, and when. Pure."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.operation import CLAIM
from orchestr8.api.storage.backup_status import ChangeWatch, VolumeBackupStatus
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.applications.boundary import Ref, Scope
from orchestr8.master.state.boundaries import BOUNDARY_KINDS, boundaries_in
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.exposure import is_continuous
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.master.volume_rules.volume_backups import claim_of, status_in, unsaved_stop
from orchestr8.store.view import View
from orchestr8.util.clock import past_time

_KINDS = BOUNDARY_KINDS | {"PersistentVolume", "PersistentVolumeClaim", "Node", "ConfigMap", "Namespace"}
_MEMBERS_MAX = 64  # a larger group is split, which bounds its pause


class WatchedVolume(NamedTuple):
    """A volume that has its first backup. ``saved_at`` is when the target last had exactly its data.

    ``stopped_at`` is when its application fell asleep, if that was later.
    """

    bound: BoundClaim
    status: VolumeBackupStatus
    watch: ChangeWatch
    saved_at: dt.datetime
    stopped_at: dt.datetime | None = None

    @property
    def name(self) -> str:
        return self.bound.volume.metadata.name

    @property
    def uid(self) -> str:
        return self.bound.volume.metadata.uid

    @property
    def node(self) -> str:
        return self.bound.node.metadata.name


Group = Sequence[WatchedVolume]


def watch_of(status: VolumeBackupStatus) -> ChangeWatch | None:
    """The version of a scheduled backup is unknown, so the volume counts as changed until its first continuous one."""
    if status.watch is None and status.last is not None:
        return ChangeWatch(at=status.last.at, unsaved_since=status.last.at)
    return status.watch


def watched_groups(view: View) -> Sequence[Group]:
    """Return the volumes of each application. Applications that share a claim or a database form one group."""
    return view.derived(_KINDS, _build_groups)


def due_at(group: Group, now: dt.datetime) -> dt.datetime | None:
    """Return when the group's next backup starts, or None if nothing has changed.

    A backup of one volume alone does not delay the others.
    """
    if stops := [each.stopped_at for each in group if each.stopped_at]:
        return max(stops)
    changed = [past_time(each.saved_at, now) for each in group if each.watch.unsaved_since is not None]
    if not changed:
        return None
    runs = [past_time(each.watch.at, now) for each in group if each.watch.version]
    return max([min(changed), *runs]) + dt.timedelta(seconds=max(each.watch.period_seconds for each in group))


def _build_groups(view: View) -> list[Group]:
    by_namespace = defaultdict(list)
    for each in _watched_volumes(view):
        by_namespace[each.bound.claim.metadata.namespace].append(each)
    return [
        group[start : start + _MEMBERS_MAX]
        for namespace, volumes in by_namespace.items()
        for group in _connect(view, namespace, volumes)
        for start in range(0, len(group), _MEMBERS_MAX)
    ]


def _watched_volumes(view: View) -> Iterator[WatchedVolume]:
    target, nodes = read_target(view), view.list(Node)
    for volume in view.list(PersistentVolume) if target else ():
        claim, node = claim_of(view, volume), node_holding(volume, nodes)
        if target and claim and node and claim.status.phase == "Bound" and is_continuous(view, volume, claim):
            status = status_in(target, volume)
            if status.last is not None and (watch := watch_of(status)) is not None:
                saved_at, stopped_at = max(status.last.at, watch.at), unsaved_stop(view, claim, status)
                yield WatchedVolume(BoundClaim(claim, volume, node), status, watch, saved_at, stopped_at)


def _connect(view: View, namespace: str, volumes: Sequence[WatchedVolume]) -> Iterator[list[WatchedVolume]]:
    boundaries = boundaries_in(view, namespace)
    scopes = {each.name: boundaries.users_of(Ref(CLAIM, each.bound.claim.metadata.name)) for each in volumes}
    unvisited: dict[Scope, list[WatchedVolume]] = defaultdict(list)
    for each in volumes:
        for scope in scopes[each.name]:
            unvisited[scope].append(each)
    seen = set[str]()
    for first in volumes:
        group, waiting = [], [first]
        while waiting:
            if (each := waiting.pop()).name not in seen:
                seen.add(each.name)
                group.append(each)
                waiting += (other for scope in scopes[each.name] for other in unvisited.pop(scope, ()))
        if group:
            yield sorted(group, key=lambda each: each.name)
