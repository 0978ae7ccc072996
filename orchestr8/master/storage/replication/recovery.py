"""The checks and the transaction step that continue a volume from a copy which may lack writes. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.replication import (
    INTACT,
    REPLICATION_FEATURE,
    CopyReport,
    Replication,
    read_replication,
    read_reports,
    read_status,
    with_new_replication,
)
from orchestr8.api.storage.volume import PersistentVolume, claim_arguments
from orchestr8.errors import BadRequest, Conflict
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.provisioning.new_volumes import placed_on
from orchestr8.master.storage.replication.protection import restarted_pods
from orchestr8.master.storage.transfer import placement
from orchestr8.store.view import View

_ALTERNATIVES = "wait for the other copy, or restore a backup (orchestr8 volume restore --help)"


class RecoveryPlan(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What `volume recover` does: it keeps the copy on ``node``, and gives up those on ``other_nodes``.

    ``stale_since`` is None if the time is not known, or if the copy is the newest that the masters know of.
    """

    node: str
    other_nodes: tuple[str, ...]
    pods: tuple[str, ...]
    stale_since: dt.datetime | None
    is_verification: bool


def needs_inspection(view: View, volume: PersistentVolume, node_name: str) -> bool:
    """Return whether the node must be asked for the data, because it is ready but not in the restored record."""
    record, node = read_replication(volume), view.get(Node, "", node_name)
    is_outside = record is not None and bool(record.verification) and node_name not in record.nodes
    return is_outside and node is not None and node.is_ready


def plan_recovery(view: View, volume: PersistentVolume, node_name: str, found_on: Collection[str]) -> RecoveryPlan:
    """Return the plan for the named node, or for the only usable copy. Raises BadRequest or Conflict.

    ``found_on`` names the nodes outside the record that were found to have the volume's data.
    """
    record, status = read_replication(volume), read_status(volume)
    if record is None or status is None:
        raise BadRequest(
            "the volume is not replicated, so it has no other copy: use "
            f"`orchestr8 volume restore {claim_arguments(volume)} --from latest`"
        )
    if status.state != "Waiting" and not record.verification:
        raise Conflict(f"the volume is {status.state}, and only a volume in the state Waiting needs to be recovered")
    if not record.verification and _has_working_primary(view, volume, record):
        raise Conflict(f"node {record.primary} is back with the newest data, so the volume continues without any loss")
    node_name = node_name or _choose_copy(view, volume, record)
    if problem := _copy_problem(view, volume, record, node_name, found_on):
        raise BadRequest(f"cannot recover the volume, because {problem}: {_ALTERNATIVES}")
    return RecoveryPlan(
        node=node_name,
        other_nodes=tuple(each for each in record.nodes if each != node_name),
        pods=restarted_pods(view, volume),
        stale_since=_stale_since(volume, record, node_name),
        is_verification=bool(record.verification),
    )


def recovery_step(
    view: View, volume: PersistentVolume, mark: str, node_name: str, found_on: Collection[str]
) -> TransactionStep:
    """Return the step that starts a new record from the node's data and releases the lock.

    It repeats the plan's checks, so that no write is given up if the lost node has returned in the meantime.
    """
    current = lock_steps.unlocked_volume(view, volume, mark)
    plan_recovery(view, current, node_name, found_on)
    node = next(each for each in view.list(Node) if each.metadata.name == node_name)
    recovered = with_new_replication(placed_on(current, node), node_name, view.revision)
    return lock_steps.put_step(placement.with_its_claim(view, recovered, node_name))


def _stale_since(volume: PersistentVolume, record: Replication, node: str) -> dt.datetime | None:
    report, status = read_reports(volume).get(node), read_status(volume)
    if report is not None and report.is_rewound:
        return report.rewound_to
    is_known_stale = not record.verification and node not in record.current
    return status.unprotected_since if status is not None and is_known_stale else None


def _has_working_primary(view: View, volume: PersistentVolume, record: Replication) -> bool:
    node, report = view.get(Node, "", record.primary), read_reports(volume).get(record.primary)
    if node is None or not node.is_ready or report is None:
        return False
    return _is_healthy(report, INTACT) and (report.is_mounted or not report.problem)


def _is_healthy(report: CopyReport, disk_states: Collection[str]) -> bool:
    return report.disk in disk_states and not report.has_failed


def _choose_copy(view: View, volume: PersistentVolume, record: Replication) -> str:
    """Return the node of the only usable copy. A damaged copy is used only if the user names it.

    A copy that has gone back in time may be older or newer than a stale one, so the user chooses between them.
    """
    reports = read_reports(volume)
    problems = {node: _copy_problem(view, volume, record, node, ()) for node in record.nodes}
    usable = [node for node, problem in problems.items() if not problem]
    healthy = [node for node in usable if _is_healthy(reports[node], (*INTACT, "Outdated"))]
    if len(healthy) == 1 and not any(reports[node].is_rewound for node in usable):
        return healthy[0]
    if usable:
        choices = ", ".join(
            f"{node} ({_describe_copy(reports[node], _stale_since(volume, record, node))})" for node in usable
        )
        raise BadRequest(f"no copy is clearly the best: choose one with --from. The copies are on {choices}")
    elsewhere = "name another node that has the data with --from, " if record.verification else ""
    reasons = " and ".join(problems.values()) or "it has no copy yet"
    raise BadRequest(f"cannot recover the volume, because {reasons}: {elsewhere}{_ALTERNATIVES}")


def _describe_copy(report: CopyReport, stale_since: dt.datetime | None) -> str:
    if report.has_failed:
        return "disk failed"
    facts = ["restored from a backup or snapshot"] if report.is_rewound else []
    if stale_since is not None:
        facts.append(f"lacks the writes since {stale_since.astimezone(dt.UTC):%F %T} UTC")
    return ", ".join(facts) or report.disk


def _copy_problem(
    view: View, volume: PersistentVolume, record: Replication, name: str, found_on: Collection[str]
) -> str:
    """Return why the volume cannot continue from the node's data, or ""."""
    node, report = view.get(Node, "", name), read_reports(volume).get(name)
    if node is None:
        return f"node {name} is not in the cluster"
    if not node.is_ready:
        return f"node {name} is not ready"
    if REPLICATION_FEATURE not in node.status.declared_features:
        return f"node {name} has no DRBD 8.4 (see `orchestr8 doctor`)"
    if report is not None and report.disk == "Inconsistent":
        return f"the copy on node {name} is incomplete, as its rebuild did not finish"
    if name not in record.nodes:
        return "" if record.verification and name in found_on else f"node {name} has no copy of the volume"
    if report is not None and not report.has_data:
        return f"node {name} does not have the volume's data"
    # An older report may predate a resynchronization, which leaves the copy incomplete if it is interrupted.
    if report is None or not _is_up_to_date(report, record):
        return f"node {name} has not reported the present state of its copy"
    return ""


def _is_up_to_date(report: CopyReport, record: Replication) -> bool:
    is_recent = report.verification == record.verification if record.verification else report.epoch == record.epoch
    return is_recent and (report.disk != "Unknown" or report.has_failed)
