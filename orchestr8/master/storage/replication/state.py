"""Describe the state of a replicated volume to users. Pure."""

from __future__ import annotations

from orchestr8.api.storage.replication import INTACT, CopyReport, Replication, ReplicationStatus
from orchestr8.master.storage.replication.arbiter import Reports, Situation

_NO_REPORT = CopyReport(epoch=0)


def describe(record: Replication, reports: Reports, situation: Situation, no_candidate: str) -> ReplicationStatus:
    """Return the state, its explanation and its progress. ``no_candidate`` is why no other node can hold a copy."""
    if record.verification:
        return ReplicationStatus(state="Waiting", message=_verification_message(record, reports))
    primary = reports.get(record.primary, _NO_REPORT)
    obstacle = _obstacle(record, primary, situation)
    if record.stage == "Removing":
        return ReplicationStatus(state="Removing", message=obstacle or f"node {record.primary} is ending replication")
    if record.stage != "Active":
        waiting_for = _secondary_message(record, reports, situation, no_candidate) if record.stage == "Creating" else ""
        return ReplicationStatus(state="Creating", message=obstacle or waiting_for or "preparing the first copy")
    secondary = reports.get(record.secondary, _NO_REPORT)
    if not obstacle and not primary.is_mounted and secondary.is_primary and secondary.problem:
        return ReplicationStatus(state="Waiting", message=f"node {record.secondary} {secondary.problem}")
    if obstacle and record.secondary in record.current and record.secondary in situation.ready:
        return ReplicationStatus(state="Degraded", message=f"{obstacle}; node {record.secondary} has a current copy")
    if obstacle:
        others = f"node {record.secondary} is not ready" if len(record.current) > 1 else "no other copy is current"
        return ReplicationStatus(state="Waiting", message=f"{obstacle}, and {others}")
    if len(record.current) > 1 and record.secondary in situation.ready:
        return ReplicationStatus(state="Protected")
    if is_rebuilding(record, reports, situation):
        message = f"copying the data from node {record.primary} to node {record.secondary}"
        return ReplicationStatus(state="Rebuilding", message=message, percent=primary.percent)
    return ReplicationStatus(state="Degraded", message=_secondary_message(record, reports, situation, no_candidate))


def is_rebuilding(record: Replication, reports: Reports, situation: Situation) -> bool:
    """Return whether a second copy that is not current is catching up."""
    primary = reports.get(record.primary, _NO_REPORT)
    is_receiving = primary.is_connected and primary.peer_disk in ("Inconsistent", "UpToDate")
    is_working = record.secondary in situation.ready and reports.get(record.secondary, _NO_REPORT).disk != "Unavailable"
    return is_receiving and is_working and record.secondary not in record.current


def _obstacle(record: Replication, report: CopyReport, situation: Situation) -> str:
    """Return why the primary cannot serve the volume, or ""."""
    node = record.primary
    if node not in situation.ready:
        return f"node {node} is not ready"
    if report.has_failed:
        return f"the disk of node {node} has failed"
    if report.problem and not report.is_mounted:
        return f"node {node} {report.problem}"
    if report.disk == "Missing" and not situation.is_locked and record.stage != "Removing":
        return f"node {node} no longer has its copy"
    is_synchronizing = report.disk == "Inconsistent" and (report.is_connected or record.stage == "Creating")
    if report.disk not in (*INTACT, "Unknown", "Missing") and not is_synchronizing:
        return f"the copy on node {node} is {report.disk.lower()}"
    return ""


def _secondary_message(record: Replication, reports: Reports, situation: Situation, no_candidate: str) -> str:
    node, report = record.secondary, reports.get(record.secondary, _NO_REPORT)
    if not node:
        return f"no node can hold a second copy: {no_candidate}" if no_candidate else "choosing a second node"
    if node not in situation.ready:
        message = f"node {node} is not ready"
    elif report.has_failed:
        message = f"the disk of node {node} has failed"
    elif report.problem:
        message = f"node {node} {report.problem}"
    else:
        message = f"waiting for the copies on nodes {record.primary} and {node} to connect"
    return f"{message}; no other node can hold a copy: {no_candidate}" if no_candidate else message


def _verification_message(record: Replication, reports: Reports) -> str:
    answers = {node: report for node, report in reports.items() if report.verification == record.verification}
    silent = [node for node in record.nodes if node not in answers]
    empty = [node for node in record.nodes if node in answers and answers[node].recorded is None]
    if silent:
        reason = f"node {silent[0]} has not reported its copy yet"
    else:
        reason = f"node {empty[0]} no longer has its copy" if empty else "the nodes' records do not agree"
    return f"the cluster's state was restored, so it is not known which copy is current: {reason}"
