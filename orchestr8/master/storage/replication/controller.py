"""Reconcile one replicated volume: gather the facts for arbiter.py, and turn its record into writes. Pure.

The volume's node affinity always names the primary, so that backups, snapshots and restores find the data as they do
for any ``disk`` volume.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.machinery import durations
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import ObjectMeta, owner_reference, with_metadata, without_finalizer
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, is_mount_pod
from orchestr8.api.storage import replication
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.replication import (
    ENDED_BY_DELETION,
    Replication,
    ReplicationStatus,
    read_replication,
    read_reports,
)
from orchestr8.api.storage.trash_messages import UNDELETE_ENTRY
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.storage.provisioning.new_volumes import placed_on
from orchestr8.master.storage.replication import arbiter, state
from orchestr8.master.storage.replication.candidates import SecondaryChoice, choose_secondary
from orchestr8.master.storage.snapshots.sources import is_settled
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.replicated_pods import evictions, nodes_in_use, pods_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Update, merge
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import NameGenerator

WATCHED_KINDS = ("PersistentVolume", "Pod", "Node", "Secret", "ClusterSettings")
_REBUILD_DELAY = "10m"
_CANDIDATE_RETRY = timedelta(seconds=30)  # space that other volumes free does not wake this one
_IDLE_TAKEOVER_DELAY = timedelta(minutes=1)
_IMAGES_MAX = 16


def decide(view: View, key: Key, now: Moment, names: NameGenerator) -> Plan:
    volume = view.get(PersistentVolume, "", key.name)
    if volume is None:
        return NOTHING
    record = read_replication(volume)
    if record is None:
        return _update(volume, _without_record(view, volume))
    if _is_released(volume) and record.stage != "Removing" and ENDED_BY_DELETION not in volume.metadata.annotations:
        annotations = {**volume.metadata.annotations, ENDED_BY_DELETION: "true"}
        return _update(volume, with_metadata(volume, annotations=annotations))
    if record.stage == "New":
        return _update(volume, _started(view, volume, record))
    if (ended := _ended(view, volume, record)) is not None:
        return _update(volume, ended)
    return merge((_reconcile(view, volume, record, now.wall), _ensure_secret(view, volume, names)))


def affected(change: Change, view: View) -> Iterator[Key]:
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    match sides[-1]:
        case PersistentVolume() as volume if _is_relevant(volume):
            yield change.key
        case Pod() as pod:
            for use in claims_of(pod):
                claim = view.get(PersistentVolumeClaim, pod.metadata.namespace, use.claim)
                if claim is not None and claim.spec.volume_name:
                    yield Key("PersistentVolume", "", claim.spec.volume_name)
        case Node() if len(sides) == 1 or _node_facts(sides[0]) != _node_facts(sides[1]):
            yield from all_keys(view)
        case Secret() if change.after is None and change.key.namespace == replication.SECRET_NAMESPACE:
            yield from all_keys(view)
        case _ if change.key.kind == "ClusterSettings":
            yield from all_keys(view)


def all_keys(view: View) -> Iterator[Key]:
    return (key_of(volume) for volume in view.list(PersistentVolume) if _is_relevant(volume))


def _is_relevant(volume: PersistentVolume) -> bool:
    has_annotation = not volume.metadata.annotations.keys().isdisjoint((replication.REPLICATION, replication.REPORTS))
    return has_annotation or replication.REPLICATION_FINALIZER in volume.metadata.finalizers


def _node_facts(node: object) -> object:
    return isinstance(node, Node) and (node.is_ready, node.spec, node.metadata.labels, node.status.declared_features)


def _update(before: PersistentVolume, after: PersistentVolume) -> Plan:
    return Plan((Update(after),)) if after != before else NOTHING


# -- The beginning and the end of replication --


def _without_record(view: View, volume: PersistentVolume) -> PersistentVolume:
    """Take the record from the volume's node, if a restore of the cluster or an edit has removed it."""
    recorded = next((report.recorded for report in read_reports(volume).values() if report.recorded), None)
    if recorded is not None:
        unverified = replace(recorded, verification=view.revision, checked_revision=view.revision)
        return replication.with_replication(volume, unverified)
    is_deleted = volume.metadata.deletion_timestamp is not None
    return without_finalizer(volume, replication.REPLICATION_FINALIZER) if is_deleted else volume


def _started(view: View, volume: PersistentVolume, record: Replication) -> PersistentVolume:
    """Assign the first copy to the volume's node, once any data that the volume starts with is in place."""
    node, annotations = rules.node_holding(volume, view.list(Node)), volume.metadata.annotations
    if _is_released(volume):
        return replication.without_replication(volume, "")
    if node is None or not is_settled(volume) or UNDELETE_ENTRY in annotations:
        return volume
    has_data = storage.DIRECTORY_CREATED in annotations
    return replication.with_replication(volume, arbiter.started(record, node.metadata.name, has_data=has_data))


def _is_released(volume: PersistentVolume) -> bool:
    meta = volume.metadata
    return meta.deletion_timestamp is not None and storage.PROTECTION not in meta.finalizers


def _ended(view: View, volume: PersistentVolume, record: Replication) -> PersistentVolume | None:
    """Return the volume after the next step towards ending its replication, or None if there is no such step."""
    if not record.is_verified(view.revision):
        is_abandoned = _is_released(volume) and record.verification
        return replication.without_replication(volume, record.primary) if is_abandoned else None
    primary, report = view.get(Node, "", record.primary), read_reports(volume).get(record.primary)
    if record.stage != "Removing":
        # The primary's copy is the one that is kept in the trash, so a lost primary first has to be taken over.
        may_be_taken_over = len(record.current) > 1 and _is_ready(view, record.secondary)
        is_due = _is_released(volume) and (_is_ready(view, record.primary) or not may_be_taken_over)
        return replication.with_replication_ending(volume, record) if is_due else None
    is_done = primary is None or (report is not None and report.epoch == record.epoch and report.disk == "Missing")
    # The other node learns from this volume that it must move its copy to the trash, so the volume has to remain.
    is_awaited = _is_released(volume) and any(_is_ready(view, node) for node in storage.stale_nodes(volume))
    return replication.without_replication(volume, record.primary) if is_done and not is_awaited else None


def _is_ready(view: View, name: str) -> bool:
    node = view.get(Node, "", name)
    return node is not None and node.is_ready


def _ensure_secret(view: View, volume: PersistentVolume, names: NameGenerator) -> Plan:
    name = replication.secret_name(volume.metadata.name)
    if view.get(Secret, replication.SECRET_NAMESPACE, name) is not None:
        return NOTHING
    metadata = ObjectMeta(
        name=name, namespace=replication.SECRET_NAMESPACE, owner_references=(owner_reference(volume),)
    )
    return Plan(
        (Create(Secret(metadata=metadata, type="Opaque", data={replication.SECRET_KEY: names.uid().encode()})),)
    )


# -- A volume with copies --


def _reconcile(view: View, volume: PersistentVolume, record: Replication, now: datetime) -> Plan:
    reports, pods = read_reports(volume), pods_of(view, volume)
    before = replication.read_status(volume) or ReplicationStatus(state="Creating")
    ready = frozenset(node.metadata.name for node in view.list(Node) if node.is_ready)
    awaited_until = _awaited_until(view, record, pods, now)
    situation = arbiter.Situation(
        revision=view.revision,
        ready=ready,
        in_use_on=nodes_in_use(view, pods, ready),
        is_primary_awaited=awaited_until is not None,
        is_locked=storage.BUSY in volume.metadata.annotations,
        size_bytes=rules.target_layout(volume).reserved_bytes,
    )
    absent_since = (before.secondary_absent_since or now) if _lacks_secondary(record, reports, situation) else None
    rebuild_at = None if absent_since is None else _rebuild_time(view, record, absent_since)
    is_due = rebuild_at is not None and rebuild_at <= now
    candidate = choose_secondary(view, volume, record.primary) if is_due else SecondaryChoice("")
    decided = arbiter.decide(record, reports, replace(situation, new_secondary=candidate.node))
    status = state.describe(decided, reports, situation, candidate.problem)
    is_complete = len(decided.current) > 1 and decided.stage == "Active"
    status = replace(
        _with_images(status, before, pods),
        unprotected_since=None if is_complete else before.unprotected_since or to_seconds(now),
        secondary_absent_since=to_seconds(absent_since) if absent_since and decided.copies == record.copies else None,
        comparison=_latest_comparison(before, reports),
    )
    updated = replication.with_status(_with_record(view, volume, record, decided), status)
    plan = Plan(
        writes=_update(volume, updated).writes,
        events=tuple(_events(view, volume, (record, decided), (before, status))),
        wake_at=now + _CANDIDATE_RETRY if is_due else rebuild_at or awaited_until,
    )
    # Evictions wait for a pass that changes nothing else, so that a busy pod cannot make a grant conflict.
    return plan if plan.writes else merge((plan, evictions(view, record, pods, ready, now)))


def _awaited_until(view: View, record: Replication, pods: Sequence[Pod], now: datetime) -> datetime | None:
    """Return until when a silent primary keeps a volume that no pod needs elsewhere, or None if it does not.

    The replacement of an evicted pod may not be created until the volume has moved. Backups and deletion can wait.
    """
    node = view.get(Node, "", record.primary)
    ready = find_condition(node, "Ready") if node is not None and not node.is_ready else None
    is_evicted = any(pod.spec.node_name == record.primary and find_condition(pod, "DisruptionTarget") for pod in pods)
    if ready is None or ready.last_transition_time is None or is_evicted:
        return None
    until = ready.last_transition_time + _IDLE_TAKEOVER_DELAY
    return until if now < until else None


def _latest_comparison(before: ReplicationStatus, reports: arbiter.Reports) -> replication.Comparison | None:
    known = (before.comparison, *(report.comparison for report in reports.values()))
    return max(filter(None, known), key=lambda each: each.finished_at, default=None)


def _lacks_secondary(record: Replication, reports: arbiter.Reports, situation: arbiter.Situation) -> bool:
    """Return whether a working primary has no second copy that is current or is becoming so."""
    primary, secondary = reports.get(record.primary), reports.get(record.secondary)
    if primary is None or record.primary not in situation.ready or record.verification or situation.is_locked:
        return False
    if record.stage == "Creating":
        return primary.slot is not None and not primary.is_connected
    has_failed = secondary is not None and secondary.has_failed
    is_progressing = state.is_rebuilding(record, reports, situation) and not has_failed
    return record.stage == "Active" and primary.is_mounted and len(record.current) < 2 and not is_progressing


def _rebuild_time(view: View, record: Replication, absent_since: datetime) -> datetime:
    """A node that returns copies only the changed blocks, which is much cheaper than building a new copy."""
    if view.get(Node, "", record.secondary) is None:
        return absent_since
    delay = cluster_settings(view).spec.nodes.volume_rebuild_delay or _REBUILD_DELAY
    return absent_since + timedelta(seconds=durations.parse_seconds(delay))


def _with_record(view: View, volume: PersistentVolume, record: Replication, decided: Replication) -> PersistentVolume:
    """Return the volume with the decided record, on its primary's node."""
    if decided.nodes != record.nodes:
        reports = {node: report for node, report in read_reports(volume).items() if node in decided.nodes}
        stale = storage.stale_nodes(volume) | set(record.nodes)
        volume = storage.with_stale_nodes(replication.with_reports(volume, reports), stale - set(decided.nodes))
    node = view.get(Node, "", decided.primary)
    if node is not None and storage.VOLUMES_PATH in node.metadata.annotations:
        volume = placed_on(volume, node)
    return replication.with_replication(volume, decided)


def _with_images(status: ReplicationStatus, before: ReplicationStatus, pods: Sequence[Pod]) -> ReplicationStatus:
    """Name the images of the volume's pods. They are kept while it has no pods, as happens during a failover."""
    specs = [pod.spec for pod in pods if not is_mount_pod(pod)]
    if not specs:
        return replace(status, images=before.images, pull_secrets=before.pull_secrets)
    containers = (container for spec in specs for container in spec.init_and_main_containers)
    images = {each.image for each in containers if each.image and each.image_pull_policy != "Never"}
    secrets = {each.name for spec in specs for each in spec.image_pull_secrets if each.name}
    return replace(
        status, images=tuple(sorted(images)[:_IMAGES_MAX]), pull_secrets=tuple(sorted(secrets)[:_IMAGES_MAX])
    )


def _events(
    view: View,
    volume: PersistentVolume,
    records: tuple[Replication, Replication],
    statuses: tuple[ReplicationStatus, ReplicationStatus],
) -> Iterator[PlannedEvent]:
    reference, (record, decided), (before, status) = volume.spec.claim_ref, records, statuses
    claim = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None
    if decided.primary != record.primary:
        message = f"The volume moves from node {record.primary} to node {decided.primary}"
        yield PlannedEvent(claim or volume, "Normal", "VolumeFailover", message)
    if status.comparison is not None and status.comparison != before.comparison and status.comparison.differing_bytes:
        message = f"Repairing the volume from node {record.primary}: {status.comparison.describe_difference()}"
        type_, cause = ("Warning", "") if status.comparison.is_alarming else ("Normal", ", as new space on LVM does")
        yield PlannedEvent(claim or volume, type_, "VolumeCopiesDiffered", message + cause)
    if status.state != before.state:
        type_ = "Warning" if status.state in ("Degraded", "Waiting") else "Normal"
        message = status.message or f"nodes {' and '.join(decided.current)} have every write"
        yield PlannedEvent(claim or volume, type_, f"Volume{status.state}", f"The volume is {status.state}: {message}")
