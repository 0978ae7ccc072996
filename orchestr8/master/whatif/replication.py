"""Describe what the loss or drain of nodes means for replicated volumes. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterator
from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.redundancy import ReplicatedVolume, as_replicated
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.state.object_state import is_active
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes, describe_backup
from orchestr8.master.volume_rules.replicated_pods import pods_of
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.master.whatif.outcome import MayRead, TrialFindings
from orchestr8.store.view import View

_VOLUMES_SHOWN = 20


class _Fate(NamedTuple):
    """``text`` completes the sentence "Claim NAME ...". The volume ``waits`` if it could not be used."""

    text: str
    waits: bool = False


def add_loss_findings(
    before: View, after: View, lost: Collection[str], findings: TrialFindings, may_read: MayRead, now: dt.datetime
) -> None:
    """Add a note for each readable claim with a copy on a lost node, starting with the claims that would wait."""
    volumes = list(_readable_volumes(before, may_read))
    alive = {node.metadata.name for node in before.list(Node) if node.is_ready} - set(lost)
    fates = {}
    for claimed, volume in volumes:
        if not set(volume.record.nodes).isdisjoint(lost):
            fate = _fate_without_data(volume, alive) or _fate(volume, claimed, after, alive, findings.has_quorum)
            backup = f"; it has {describe_backup(backup_health(before, claimed.volume, now), now)}"
            fates[volume.label] = fate._replace(text=fate.text + backup) if fate.waits else fate
    _add_notes(findings, fates)
    if volumes and not findings.has_quorum:
        findings.notes.append("Without a quorum, the writes to a replicated volume wait as soon as it loses a copy")


def add_drain_findings(
    before: View, after: View, nodes: Collection[str], findings: TrialFindings, may_read: MayRead
) -> None:
    """Add a note for each readable claim that would delay the drain or has a current copy on a drained node."""
    fates = {}
    for claimed, volume in _readable_volumes(before, may_read):
        node, primary = next((each for each in volume.record.current if each in nodes), ""), _primary(after, claimed)
        if claimed.volume.metadata.name in findings.awaited_volumes:
            verb = "delay" if volume.status.state == "Rebuilding" else "block"
            fates[volume.label] = _Fate(f"would {verb} the drain until it is Protected; it is {volume.describe()}")
        elif primary != volume.record.primary:
            fates[volume.label] = _Fate(f"would move with its pods from node {volume.record.primary} to node {primary}")
        elif node and volume.is_protected:
            fates[volume.label] = _Fate(f"keeps a copy on node {node}, and would be Degraded while that node is down")
    _add_notes(findings, fates)


def _readable_volumes(view: View, may_read: MayRead) -> Iterator[tuple[ClaimedVolume, ReplicatedVolume]]:
    for key, claimed in claimed_volumes(view).items():
        if (volume := as_replicated(claimed.volume)) is not None and may_read("PersistentVolumeClaim", *key):
            yield claimed, volume


def _fate_without_data(volume: ReplicatedVolume, alive: Collection[str]) -> _Fate | None:
    current = volume.record.current
    if any(node in alive for node in current):
        return None
    if len(current) > 1:
        return _Fate(f"would wait, because both of its copies, on {' and '.join(current)}, would be lost", waits=True)
    return _Fate(f"would wait, because node {volume.record.primary} has its only current copy", waits=True)


def _fate(
    volume: ReplicatedVolume, claimed: ClaimedVolume, after: View, alive: Collection[str], has_quorum: bool
) -> _Fate:
    record = volume.record
    if not has_quorum and not all(node in alive for node in record.current):
        return _Fate("would wait, because only a quorum of masters can let one copy write alone", waits=True)
    if record.primary in alive:
        return _Fate(
            f"would keep running on node {record.primary} and be Degraded, without its copy on {record.secondary}"
        )
    if _primary(after, claimed) == record.primary:
        return _Fate(f"would not fail over, because a pod on node {record.primary} would keep it", waits=True)
    runs_pods = any(is_active(pod) and pod.spec.node_name == record.secondary for pod in pods_of(after, claimed.volume))
    pods = ", where its pods would run," if runs_pods else ""
    return _Fate(f"would fail over from node {record.primary} to node {record.secondary}{pods} and be Degraded")


def _primary(view: View, claimed: ClaimedVolume) -> str:
    volume = view.get(PersistentVolume, "", claimed.volume.metadata.name)
    record = read_replication(volume or claimed.volume)
    return record.primary if record is not None else ""


def _add_notes(findings: TrialFindings, fates: dict[str, _Fate]) -> None:
    ordered = sorted(fates.items(), key=lambda pair: not pair[1].waits)
    findings.unavailable_volumes = sum(fate.waits for fate in fates.values())
    findings.notes += [f"Claim {label} {fate.text}" for label, fate in ordered[:_VOLUMES_SHOWN]]
    if rest := ordered[_VOLUMES_SHOWN:]:
        findings.notes.append(f"Replicated claims not listed: {len(rest)}")
