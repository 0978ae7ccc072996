"""The rows of ``orchestr8 volume list``, and the lookup of a claim's volume and node. Pure."""

from __future__ import annotations

import datetime as dt
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from shlex import quote

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import supports_backups
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.replication import read_replication, read_status
from orchestr8.api.storage.volume import PersistentVolume, class_of
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.policy.host_directories import access_problem
from orchestr8.master.storage.access.lock_steps import holder_of, pods_using
from orchestr8.master.storage.access.serving_nodes import node_serving
from orchestr8.master.storage.health.failover import FAILOVER_REASONS
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.master.volume_rules.volume_backups import BackupHealth, backup_health
from orchestr8.problems import Problem, as_message
from orchestr8.rpc.methods.volumes import SpaceReport, VolumeSpaceUse
from orchestr8.store.view import View


class ReplicationRow(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The state of a replicated volume. ``copies`` starts with the primary, and ``current`` have every write.

    ``warnings`` say why the pods of a Protected volume would stay down after the loss of a host.
    """

    state: str
    message: str
    percent: int
    primary: str
    copies: tuple[str, ...]
    current: tuple[str, ...]
    warnings: tuple[str, ...] = ()


class VolumeRow(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One volume in the list.

    ``used_bytes`` is the size of its files. ``allocated_bytes`` is what all of its copies take of the nodes' disks,
    including ``snapshot_bytes``. Both are None if its node did not report them. ``trash_bytes`` is the earlier data of
    its claim. ``pods`` holds the pods that currently use it, and ``database`` names the managed database that owns it.
    """

    volume: str
    namespace: str = ""
    claim: str = ""
    phase: str = ""
    node: str = ""
    storage_class: str = ""
    policy: str = ""
    capacity_bytes: int = 0
    used_bytes: int | None = None
    snapshot_bytes: int = 0
    allocated_bytes: int | None = None
    trash_bytes: int = 0
    database: str = ""
    pods: tuple[str, ...] = ()
    note: str = ""
    backup: BackupHealth
    replication: ReplicationRow | None = None


class NodeDiskRow(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One node's disk capacity for volumes, and how much of it is allocated.

    ``problem`` explains why the node did not respond. ``strays`` holds the sizes of directories whose volumes do not
    belong on this node. The last three sizes are measured, and are None if the node did not report them.
    """

    node: str
    disk_bytes: int
    promised_bytes: int
    problem: str = ""
    strays: dict[str, int] = {}
    volume_bytes: int | None = None
    trash_bytes: int | None = None
    free_bytes: int | None = None


class BoundClaim(msgspec.Struct, frozen=True):
    """A claim, its volume, and the node that holds the volume or can reach it."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume
    node: Node


def volume_rows(view: View, used: Mapping[str, SpaceReport | str], now: dt.datetime) -> list[VolumeRow]:
    """Return all volumes. ``used`` maps each node and export to its report, or to an error message."""
    nodes, reports = view.list(Node), {place: each for place, each in used.items() if isinstance(each, SpaceReport)}
    allocated, trashed = Counter[str](), _trash_bytes_by_volume(view, reports.values())
    for report in reports.values():
        allocated.update({name: each.allocated_bytes or 0 for name, each in report.volumes.items()})
    rows = []
    for volume in view.list(PersistentVolume):
        node = rules.node_holding(volume, nodes) if storage.is_locally_provisioned(volume) else None
        export = volume_export(volume)
        place = export.address if export is not None else node.metadata.name if node is not None else ""
        name = volume.metadata.name
        use = reports[place].volumes.get(name, VolumeSpaceUse(0, 0, 0)) if place in reports else None
        reference = volume.spec.claim_ref
        claim, namespace = (reference.name or "", reference.namespace or "") if reference is not None else ("", "")
        bound = view.get(PersistentVolumeClaim, namespace, claim) if volume.status.phase == "Bound" else None
        is_deleted = any(each is not None and each.metadata.deletion_timestamp for each in (volume, bound))
        rows.append(
            VolumeRow(
                volume=name,
                namespace=namespace,
                claim=claim,
                phase="Terminating" if is_deleted else volume.status.phase or "",
                node=storage.node_of(volume),
                storage_class=class_of(volume) or "",
                policy=volume.spec.persistent_volume_reclaim_policy or "",
                capacity_bytes=rules.capacity_bytes(volume),
                used_bytes=use.file_bytes if use else None,
                snapshot_bytes=use.snapshot_bytes if use else 0,
                allocated_bytes=allocated[name] if use and use.allocated_bytes is not None else None,
                trash_bytes=trashed[name],
                database=bound.metadata.labels.get(DATABASE_LABEL, "") if bound else "",
                pods=tuple(pod.metadata.name for pod in pods_using(view, (volume,))),
                note=holder_of(volume),
                backup=backup_health(view, volume, now),
                replication=_replication_row(volume),
            )
        )
    return rows


def _trash_bytes_by_volume(view: View, reports: Iterable[SpaceReport]) -> Counter[str]:
    """A re-created claim inherits the entries of its name, but not those of an earlier namespace."""
    successors = {
        (uid, each.spec.claim_ref.name): each.metadata.name
        for each in view.list(PersistentVolume)
        if each.spec.claim_ref and each.status.phase == "Bound"
        if (uid := each.metadata.annotations.get(storage.NAMESPACE_UID))
    }
    totals = Counter[str]()
    for entry in (each for report in reports for each in report.trash):
        totals[successors.get((entry.namespace_uid, entry.claim), entry.volume)] += entry.allocated_bytes
    return totals


def without_errors(row: VolumeRow) -> VolumeRow:
    """Return the row for a namespace's users. The errors of backups may name the backup target."""
    return msgspec.structs.replace(row, backup=BackupHealth(state=row.backup.state, last=row.backup.last))


def _replication_row(volume: PersistentVolume) -> ReplicationRow | None:
    record, status = read_replication(volume), read_status(volume)
    if record is None or status is None:
        return None
    return ReplicationRow(
        state=status.state,
        message=status.message,
        percent=status.percent,
        primary=record.primary,
        copies=tuple(node for node in (record.primary, record.secondary) if node),
        current=record.current,
    )


def with_failover_warnings(rows: Iterable[VolumeRow], problems: Iterable[Problem]) -> list[VolumeRow]:
    """Return the rows with the warnings about failover that are among the cluster's ``problems``."""
    texts = defaultdict[tuple[str, str], list[str]](list)
    for each in (each for each in problems if each.reason in FAILOVER_REASONS):
        texts[each.subject.namespace, each.subject.name].append(as_message(each.cause, each.remedy))

    def with_warnings(row: VolumeRow) -> VolumeRow:
        if row.replication is None or row.replication.state != "Protected":
            return row
        warnings = tuple(texts[row.namespace, row.claim])
        return msgspec.structs.replace(row, replication=msgspec.structs.replace(row.replication, warnings=warnings))

    return list(map(with_warnings, rows))


def node_disk_rows(view: View, used: Mapping[str, SpaceReport | str]) -> list[NodeDiskRow]:
    volumes = view.list(PersistentVolume)
    rows = []
    for node in view.list(Node):
        reported = used.get(node.metadata.name, "")
        report = SpaceReport() if isinstance(reported, str) else reported
        sizes = [each.allocated_bytes for each in report.volumes.values()]
        is_measured = report.free_bytes is not None or any(sizes)
        on_node = [volume for volume in volumes if volume_space.is_stored_on(volume, node)]
        names = {volume.metadata.name for volume in on_node}
        rows.append(
            NodeDiskRow(
                node=node.metadata.name,
                disk_bytes=rules.disk_bytes(node),
                promised_bytes=volume_space.reserved_bytes(on_node, node),
                problem=reported if isinstance(reported, str) else "",
                strays={name: report.volumes[name].file_bytes for name in sorted(report.volumes.keys() - names)},
                volume_bytes=sum(filter(None, sizes)) if is_measured else None,
                trash_bytes=sum(each.allocated_bytes for each in report.trash) if is_measured else None,
                free_bytes=report.free_bytes,
            )
        )
    return rows


def find_volume(view: View, namespace: str, name: str) -> tuple[PersistentVolumeClaim, PersistentVolume]:
    """Return the claim with its volume. Raises NotFound, or BadRequest unless orchestr8 can back the volume up."""
    claim = view.get(PersistentVolumeClaim, namespace, name)
    if claim is None:
        raise NotFound(f'persistentvolumeclaim "{name}" not found in namespace "{namespace}"')
    volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
    # A user may be able to write the whole claim, so the volume must refer back to it.
    if volume is None or claim.status.phase != "Bound" or not rules.is_reserved_for(volume, claim):
        raise BadRequest(
            f'persistentvolumeclaim "{name}" has no volume yet: one is provisioned when a pod first uses it'
        )
    if not supports_backups(volume):
        raise BadRequest(
            f'persistentvolumeclaim "{name}" is not on a disk that orchestr8 manages (volume '
            f"{volume.metadata.name}): use the tools of its storage system"
        )
    if problem := access_problem(view, volume):
        raise BadRequest(problem)
    return claim, volume


def find(view: View, namespace: str, name: str) -> BoundClaim:
    """Like ``find_volume``, but also return the volume's node. Raises BadRequest if that node has been removed."""
    claim, volume = find_volume(view, namespace, name)
    node = node_serving(view, volume)
    if node is None and not storage.is_locally_provisioned(volume):
        raise BadRequest(f'no ready node can reach the data of "{name}": see `orchestr8 status`')
    if node is None:
        raise BadRequest(
            f'node {storage.node_of(volume)}, which held the data of "{name}", is no longer in the cluster: '
            f"restore the data with `orchestr8 volume restore {quote(name)} -n {namespace} --from latest --to NODE`"
        )
    return BoundClaim(claim, volume, node)
