"""Report nearly full claims that cannot grow although they should, or that their node's disk holds back. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import quantity
from orchestr8.api.storage import growth
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes
from orchestr8.master.storage.provisioning import volume_growth
from orchestr8.master.storage.provisioning.volume_expansion import resizing_since
from orchestr8.master.volume_rules import matching as rules
from orchestr8.problems import Problem
from orchestr8.store.view import View

CANNOT_GROW = "VolumeCannotGrow"
_RESIZE_OVERDUE_AFTER = dt.timedelta(minutes=1)


def growth_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    return filter(None, (growth_problem(view, each, now) for each in claimed_volumes(view).values()))


def growth_problem(view: View, claimed: ClaimedVolume, now: dt.datetime) -> Problem | None:
    volume, request = claimed.volume, growth.read_request(claimed.volume)
    claim, size_bytes = view.get(PersistentVolumeClaim, claimed.namespace, claimed.claim), rules.capacity_bytes(volume)
    if claim is None or request is None or not request.is_nearly_full:
        return None
    state = "full" if request.is_full else "nearly full"
    if request.is_disk_short:
        node = rules.node_holding(volume, view.list(Node))
        cause, remedy = volume_growth.disk_obstacle(claim, node.metadata.name if node else node_of(volume))
        cause = f"its volume is {state}, because {cause}"
        return Problem(reason=CANNOT_GROW, cause=cause, hurts=claimed.subject, remedy=remedy, lasting=True)
    if not growth.grows(claim) or request.size_bytes <= size_bytes:
        return None
    obstacle = None
    if (since := resizing_since(claim)) is None:
        obstacle = volume_growth.limits_in_place(view, claim, volume, view.list(PersistentVolume)).obstacle_to_growth(
            size_bytes
        )
    elif now - since > _RESIZE_OVERDUE_AFTER:
        remedy = f"orchestr8 describe pvc/{claimed.arguments}  # the event VolumeResizeFailed says what to fix"
        obstacle = volume_growth.GrowthObstacle("its resize has not finished", remedy)
    if obstacle is None:
        return None
    cause = f"its volume is {state} and cannot grow beyond {quantity.format_bytes(size_bytes)}: {obstacle.cause}"
    return Problem(reason=CANNOT_GROW, cause=cause, hurts=claimed.subject, remedy=obstacle.remedy, lasting=True)
