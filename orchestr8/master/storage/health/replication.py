"""Report replicated volumes that lack a second current copy, and say how to get one. Pure."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Iterable, Iterator
from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.redundancy import ReplicatedVolume, as_replicated
from orchestr8.api.storage.replication import (
    INTACT,
    REPLICATION,
    REPLICATION_FEATURE,
    is_replicated_class,
    read_replication,
    read_reports,
)
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.master.state.node_absence import is_rebooting
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes, describe_restorable
from orchestr8.master.storage.health.comparison import difference_warning
from orchestr8.master.storage.health.failover import seconds_until_failover
from orchestr8.master.volume_rules.replicated_pods import pods_of
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.problems import Problem
from orchestr8.store.view import View

WAITING = "VolumeWaiting"
_CREATION_OVERDUE_AFTER = dt.timedelta(minutes=2)
# state -> (reason, what is wrong)
_WARNINGS = {
    "Creating": ("VolumeCreationStuck", "its two copies are still being created"),
    "Degraded": ("VolumeDegraded", "its volume would not survive the loss of another node"),
    "Rebuilding": ("VolumeRebuilding", "its second copy is being rebuilt"),
}
_ADD_NODE = "add a node with DRBD (see orchestr8 doctor --all)"


def replication_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the warnings of all claims. A volume that is Waiting is reported with the other unavailable data."""
    return filter(None, (replication_warning(view, each, now) for each in claimed_volumes(view).values()))


def pod_replication_warnings(view: View, pods: Iterable[Pod], now: dt.datetime) -> list[Problem]:
    """Return the warnings of the claims that the pods use."""
    known = claimed_volumes(view)
    keys = {(pod.metadata.namespace, use.claim) for pod in pods if not pod.has_finished for use in claims_of(pod)}
    return list(filter(None, (replication_warning(view, known[key], now) for key in sorted(keys) if key in known)))


def replication_warning(view: View, claimed: ClaimedVolume, now: dt.datetime) -> Problem | None:
    """Return the problem of a volume that is Degraded, Rebuilding or Creating for too long, or had a difference."""
    volume = as_replicated(claimed.volume)
    if volume is None or volume.status.state not in _WARNINGS:
        return difference_warning(claimed)
    status, record = volume.status, volume.record
    earliest = status.unprotected_since or claimed.volume.metadata.creation_timestamp
    if status.state == "Creating" and earliest is not None and now - earliest < _CREATION_OVERDUE_AFTER:
        return None
    reason, fault = _WARNINGS[status.state]
    since = status.unprotected_since or _down_since(view, record.primary) or _down_since(view, record.secondary)
    if status.state == "Rebuilding":
        fault += f" ({status.percent}%)"
        remedy = f"wait, and keep node {volume.record.primary} running; `orchestr8 volume list` shows the progress"
    elif status.state == "Degraded" and (unusable := _while_unusable(view, claimed, volume, now)) is not None:
        fault, remedy = unusable
    else:
        remedy = _second_copy_remedy(view, volume, now)
    return Problem(reason=reason, cause=_with_message(fault, volume), hurts=claimed.subject, remedy=remedy, since=since)


def _while_unusable(
    view: View, claimed: ClaimedVolume, volume: ReplicatedVolume, now: dt.datetime
) -> tuple[str, str] | None:
    """Return the fault and the remedy of a Degraded volume that no pod can use, or None if its primary serves it."""
    primary, secondary = volume.record.primary, volume.record.secondary
    node, report = view.get(Node, "", primary), read_reports(claimed.volume).get(primary)
    if secondary not in volume.record.current:
        return None
    if node is not None and node.is_ready:
        if report is None or report.is_mounted:
            return None
        remedy = f"wait a few seconds; if that does not help, run `orchestr8 doctor --all` and check node {primary}"
        return f"its volume is unusable until node {primary} has mounted it", remedy
    down_seconds = (now - (_down_since(view, primary) or now)).total_seconds()
    seconds = seconds_until_failover(view, node, pods_of(view, claimed.volume), down_seconds, now) if node else 0.0
    if seconds == math.inf:
        return (
            f"its volume is unusable, and will not move to node {secondary} while a pod stays on {primary}",
            f"bring node {primary} back, or make sure that its host is off and run: "
            f"orchestr8 node fence {quote(primary)}",
        )
    when = f"within {math.ceil(seconds)} s" if seconds >= 1 else "within a minute"
    return (
        f"its volume is unusable until it moves to node {secondary} {when}",
        f"wait: the pods start again on node {secondary}, unless node {primary} returns first",
    )


def failed_newest_copy(view: View, volume: PersistentVolume) -> str:
    """Return the ready node whose disk had an error while it held the only current copy, or ""."""
    record = read_replication(volume)
    if record is None or record.verification or len(record.current) != 1 or _absent_nodes(view, record.current):
        return ""
    report = read_reports(volume).get(record.primary)
    return record.primary if report is not None and report.has_failed else ""


def waiting_problem(
    view: View, claimed: ClaimedVolume, volume: ReplicatedVolume, restore_to: str, now: dt.datetime
) -> Problem:
    """Return the failure of a volume that is Waiting. ``restore_to`` is a node that could take its backup, or ""."""
    health, absent = backup_health(view, claimed.volume, now), _absent_nodes(view, volume.record.current)
    restorable = describe_restorable(view, claimed.volume, now)
    cause = f"{_with_message('its replicated volume cannot be used', volume)}; it has {restorable}"
    secondary = volume.record.secondary
    report = read_reports(claimed.volume).get(secondary)
    is_usable = report is None or report.disk in (*INTACT, "Outdated")  # an interrupted rebuild leaves no usable copy
    last_resorts, failed = [], failed_newest_copy(view, claimed.volume)
    if secondary and is_usable and not _absent_nodes(view, [secondary]):
        last_resorts.append(f"orchestr8 volume recover {claimed.arguments} --accept-loss")
    if health.last is not None:
        last_resorts.append(
            f"orchestr8 volume restore {claimed.arguments} --from latest --to {quote(restore_to or 'NODE')}"
        )
    remedy = "orchestr8 doctor --all"
    if absent:
        remedy = f"bring node {' or '.join(absent)} back with its disk, which loses no writes"
    elif failed:
        cause += f"; the newest data may still be intact on node {failed}"
        remedy = (
            f"check or reconnect the disk of node {failed}, then continue with the data that it holds: "
            f"orchestr8 volume recover {claimed.arguments} --from {quote(failed)}"
        )
    elif (own := read_reports(claimed.volume).get(volume.record.primary)) is not None and own.is_rewound:
        remedy = (
            f"the newest writes are lost; see how old each copy is with: orchestr8 volume recover {claimed.arguments}"
        )
        last_resorts = []
    if last_resorts:
        precaution = ", make sure that the host is off and run" if absent else ""
        remedy += f"; to give up the newest writes instead{precaution}: {', or '.join(last_resorts)}"
    return Problem(
        reason=WAITING,
        cause=cause,
        hurts=claimed.subject,
        remedy=_planned_reboot(view, absent, now) or remedy,
        since=_down_since(view, volume.record.primary),  # it may have been Degraded for much longer
    ).as_outage()


def nodes_lacking_drbd(view: View) -> list[str]:
    """Return the nodes that cannot hold a copy, or [] if no volume is replicated and no claim asks for it."""
    classes = {each.metadata.name for each in view.list(StorageClass) if is_replicated_class(each)}
    is_used = any(REPLICATION in each.metadata.annotations for each in view.list(PersistentVolume)) or any(
        class_of(claim) in classes for claim in view.list(PersistentVolumeClaim)
    )
    nodes = view.list(Node) if is_used else ()
    return [node.metadata.name for node in nodes if REPLICATION_FEATURE not in node.status.declared_features]


def _with_message(fault: str, volume: ReplicatedVolume) -> str:
    return f"{fault}: {volume.status.message.rstrip('.')}" if volume.status.message else fault


def _second_copy_remedy(view: View, volume: ReplicatedVolume, now: dt.datetime) -> str:
    nodes = volume.record.nodes
    absent = _absent_nodes(view, nodes)
    if not absent:
        return _ADD_NODE if len(nodes) < 2 else "orchestr8 doctor --all  # checks DRBD, the disks and the network"
    has_spare = any(_can_take_copy(node) and node.metadata.name not in nodes for node in view.list(Node))
    alternative = "wait until the copy is rebuilt on another node" if has_spare else _ADD_NODE
    if view.get(Node, "", absent[0]) is None:  # a removed node does not come back
        return alternative
    return _planned_reboot(view, absent, now) or f"bring node {absent[0]} back, or {alternative}"


def _can_take_copy(node: Node) -> bool:
    return node.is_ready and not node.spec.unschedulable and REPLICATION_FEATURE in node.status.declared_features


def _absent_nodes(view: View, names: Iterable[str]) -> list[str]:
    return [name for name in names if (node := view.get(Node, "", name)) is None or not node.is_ready]


def _planned_reboot(view: View, names: Iterable[str], now: dt.datetime) -> str:
    rebooting = (name for name in names if (node := view.get(Node, "", name)) and is_rebooting(node, now))
    return next((f"wait: {name} is rebooting as planned" for name in rebooting), "")


def _down_since(view: View, name: str) -> dt.datetime | None:
    node = view.get(Node, "", name)
    ready = find_condition(node, "Ready") if node is not None and not node.is_ready else None
    return ready.last_transition_time if ready is not None else None
