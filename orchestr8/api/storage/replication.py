"""The state of a replicated volume, stored as JSON in three annotations of its PersistentVolume. Pure.

The masters write the ``Replication`` record and its status, and each node with a copy writes its ``CopyReport``. The
record is in the same object as the volume's node affinity, so one write changes both. Masters and nodes of different
versions read the annotations, so add fields but never change existing ones.

docs/development/design/replication.md explains the protocol.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Annotated, Literal, TypeVar

import msgspec

from orchestr8 import limits
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata, without_finalizer
from orchestr8.api.storage.volume import DISK_PROVISIONER, PersistentVolume, StorageClass, stale_nodes, with_stale_nodes

T = TypeVar("T")
REPLICATED_CLASS = "replicated"
COPIES_PARAMETER = "copies"  # of a StorageClass with the disk provisioner: "1" or "2"
REPLICATION_FEATURE = "ReplicatedVolumes"  # in a node's declaredFeatures: it has DRBD 8.4 and its tools
REPLICATION, STATUS, REPORTS = (f"orchestr8.io/replication{suffix}" for suffix in ("", "-status", "-reports"))
REPLICATION_FINALIZER = "orchestr8.io/replication"  # keeps a volume until its nodes have stopped replicating it
ENDED_BY_DELETION = "orchestr8.io/was-replicated"  # on a deleted volume, whose record ends before its data is trashed
FIRST_PORT, COPIES_PER_NODE = 7500, 256  # a copy listens on FIRST_PORT plus its slot
SECRET_NAMESPACE, SECRET_KEY = "kube-system", "key"

# New: no node is chosen yet. Creating: both copies start empty. Adopting: the primary's data becomes the first copy.
# Removing: the primary's copy becomes a plain disk volume. Pods can use the volume only in the stage Active.
Stage = Literal["New", "Creating", "Adopting", "Active", "Removing"]
State = Literal["Creating", "Protected", "Degraded", "Rebuilding", "Waiting", "Removing"]
# DRBD's disk states, and two of ours: the node has no such copy (Missing), or cannot open or update it (Unavailable).
DiskState = Literal[
    "Unknown", "Missing", "Unavailable", "Diskless", "Inconsistent", "Outdated", "Consistent", "UpToDate"
]
INTACT: tuple[DiskState, ...] = ("Consistent", "UpToDate")  # DRBD knows of no write that the disk lacks
PROBLEM_CHARS_MAX = 500


class VolumeCopy(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One node's copy. ``since`` is the epoch of its assignment, which distinguishes it from earlier copies there."""

    node: str
    since: int


class Replication(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The masters' decisions about one volume.

    - ``epoch`` grows with every decision. A report counts only in the epoch in which its node read the disks.
    - ``current`` names the copies that have every acknowledged write.
    - ``primary`` is the node that mounts the volume. It is always in ``current``.
    - ``link`` is part of the copies' shared secret. A new value disconnects them until both know it.
    - ``size_bytes`` is the space that each copy reserves.
    - ``checked_revision`` is a recent revision of the store, from which a restore of the cluster can be detected.
    - ``verification`` is not 0 while the masters ask the nodes for the newest record after such a restore.
    - ``is_rebuilt_in_place``: the secondary has replaced an unusable copy on its own node, and is not current yet.
    """

    epoch: int
    checked_revision: int
    stage: Stage = "New"
    copies: Annotated[tuple[VolumeCopy, ...], msgspec.Meta(max_length=2)] = ()
    primary: str = ""
    current: Annotated[tuple[str, ...], msgspec.Meta(max_length=2)] = ()
    link: int = 0
    size_bytes: int = 0
    verification: int = 0
    is_rebuilt_in_place: bool = False

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple(copy.node for copy in self.copies)

    @property
    def secondary(self) -> str:
        return self.peer_of(self.primary)

    def peer_of(self, node: str) -> str:
        """Return the node of the other copy, or ""."""
        return next((each for each in self.nodes if each != node), "")

    def copy_on(self, node: str) -> VolumeCopy | None:
        return next((copy for copy in self.copies if copy.node == node), None)

    def predates_restore(self, revision: int) -> bool:
        """Return whether the store, now at ``revision``, was restored or recovered since the record was checked."""
        return revision - self.checked_revision >= limits.RESTORE_REVISIONS

    def is_verified(self, revision: int) -> bool:
        """Return whether the record is known to be the newest one, and not one that a restore has brought back."""
        return not self.verification and not self.predates_restore(revision)


class Comparison(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The result of comparing every block of the two copies, up to ``size_bytes``.

    ``has_new_space``: part of a logical volume was compared for the first time. Its unused blocks hold whatever was on
    each disk before, so a difference is expected.
    """

    finished_at: dt.datetime
    differing_bytes: int = 0
    size_bytes: int = 0
    has_new_space: bool = False

    @property
    def is_alarming(self) -> bool:
        return self.differing_bytes > 0 and not self.has_new_space

    def describe_difference(self) -> str:
        return f"a comparison found that {quantity.format_bytes(self.differing_bytes)} of its two copies differed"


class CopyReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """What a node saw of its copy after it had durably recorded ``epoch``.

    - ``has_failed``: the disk returned an error, and the copy has not been resynchronized since.
    - ``asks_to_write_alone``: the node waits for a new epoch in which the primary is the only current copy.
    - ``slot`` determines the copy's port. ``percent`` is the progress of a resynchronization.
    - ``recorded`` is the node's own record, which it sends in answer to a ``verification``.
    - ``since`` identifies the copy, and ``counter`` grows while it is written. Both are 0 if a release lacks them.
    - ``is_rewound``: the copy has gone back in time, to about ``rewound_to`` if that is known.
    - ``is_different``: the connected copies have blocks that differ. ``comparison`` is the node's latest.
    """

    epoch: int
    disk: DiskState = "Unknown"
    peer_disk: DiskState = "Unknown"
    has_data: bool = False
    has_failed: bool = False
    is_connected: bool = False
    is_primary: bool = False
    is_mounted: bool = False
    asks_to_write_alone: bool = False
    slot: Annotated[int, msgspec.Meta(ge=0, lt=COPIES_PER_NODE)] | None = None
    size_bytes: int = 0
    percent: int = 0
    problem: Annotated[str, msgspec.Meta(max_length=PROBLEM_CHARS_MAX)] = ""
    verification: int = 0
    recorded: Replication | None = None
    since: int = 0
    counter: int = 0
    is_rewound: bool = False
    rewound_to: dt.datetime | None = None
    is_different: bool = False
    comparison: Comparison | None = None

    def merged_into(self, stored: CopyReport | None) -> CopyReport:
        """Return what the masters store after this report. They are the witness of the node's highest counter.

        A lower counter was delayed, or comes from a host that has gone back in time. A report without a slot was made
        without the node's record. Only a release without counters, which also erases the node's, resets the counter.
        """
        if stored is None:
            return self
        if self.counter:
            return stored if (self.since, self.counter) < (stored.since, stored.counter) else self
        return (
            self if self.slot is not None else msgspec.structs.replace(self, since=stored.since, counter=stored.counter)
        )


class CopyReportParams(msgspec.Struct, frozen=True):
    """Parameters of REPORT_METHOD: the name and UID of the volume, and the calling node's report."""

    name: str
    uid: str
    report: CopyReport


class ReplicationStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """What the masters conclude from the record, the reports and the volume's pods.

    - ``message`` explains any state but Protected. ``percent`` is the progress of Rebuilding.
    - ``unprotected_since`` is when the volume last had two current copies, or when its replication began.
    - ``secondary_absent_since`` is when the second copy stopped making progress.
    - ``images`` are pulled in advance by both nodes, with the ``pull_secrets`` of the claim's namespace.
    - ``comparison`` is the latest comparison of the copies.
    """

    state: State
    message: str = ""
    percent: int = 0
    unprotected_since: dt.datetime | None = None
    secondary_absent_since: dt.datetime | None = None
    images: tuple[str, ...] = ()
    pull_secrets: tuple[str, ...] = ()
    comparison: Comparison | None = None


def is_replicated_class(storage_class: StorageClass | None) -> bool:
    return (
        storage_class is not None
        and storage_class.provisioner == DISK_PROVISIONER
        and storage_class.parameters.get(COPIES_PARAMETER) == "2"
    )


def secret_name(volume_name: str) -> str:
    """Return the name of the Secret with which the volume's copies authenticate each other."""
    return f"replication-{volume_name}"


def read_replication(volume: PersistentVolume) -> Replication | None:
    """Return the volume's record, or None if it has none. A damaged record is recovered from the volume's node."""
    return _decode(volume, REPLICATION, Replication)


def was_replicated(volume: PersistentVolume) -> bool:
    """Return whether the volume is replicated, or was until its deletion."""
    record = read_replication(volume)
    return ENDED_BY_DELETION in volume.metadata.annotations or (record is not None and record.stage != "Removing")


def read_status(volume: PersistentVolume) -> ReplicationStatus | None:
    """Return the status of a replicated volume, or None for any other volume."""
    if read_replication(volume) is None:
        return None
    return _decode(volume, STATUS, ReplicationStatus) or ReplicationStatus(state="Creating")


def read_reports(volume: PersistentVolume) -> dict[str, CopyReport]:
    """Return the latest report of each node, by the node's name."""
    return _decode(volume, REPORTS, dict[str, CopyReport]) or {}


def with_reports(volume: PersistentVolume, reports: Mapping[str, CopyReport]) -> PersistentVolume:
    stored = read_reports(volume)
    merged = {node: report.merged_into(stored.get(node)) for node, report in sorted(reports.items())}
    return _annotated(volume, {REPORTS: merged or None})


def with_status(volume: PersistentVolume, status: ReplicationStatus) -> PersistentVolume:
    return _annotated(volume, {STATUS: status})


def with_replication(volume: PersistentVolume, record: Replication) -> PersistentVolume:
    finalizers = volume.metadata.finalizers
    if REPLICATION_FINALIZER not in finalizers and volume.metadata.deletion_timestamp is None:
        volume = with_metadata(volume, finalizers=(*finalizers, REPLICATION_FINALIZER))
    return _annotated(volume, {REPLICATION: record})


def without_replication(volume: PersistentVolume, kept_on: str) -> PersistentVolume:
    """Return the volume without a record. Every node but ``kept_on`` is instructed to move its copy to the trash."""
    record = read_replication(volume)
    if record is not None:
        volume = with_stale_nodes(volume, (stale_nodes(volume) | set(record.nodes)) - {kept_on})
    return _annotated(without_finalizer(volume, REPLICATION_FINALIZER), dict.fromkeys((REPLICATION, STATUS, REPORTS)))


def with_new_replication(volume: PersistentVolume, node: str, revision: int) -> PersistentVolume:
    """Return the volume with a record that starts again from the data on ``node``, which must be the volume's node.

    The first epoch is the store's ``revision``, so that it is higher than any epoch of an earlier record.
    """
    epochs = [each.epoch for each in (read_replication(volume), *read_reports(volume).values()) if each is not None]
    record = Replication(epoch=max([revision, *epochs]) + 1, checked_revision=revision)
    return with_replication(without_replication(volume, node), record)


def with_replication_ending(volume: PersistentVolume, record: Replication) -> PersistentVolume:
    """Return the volume with a record that keeps only the primary's copy, as a plain disk volume."""
    copies = tuple(copy for copy in record.copies if copy.node == record.primary)
    ending = msgspec.structs.replace(
        record, epoch=record.epoch + 1, stage="Removing", copies=copies, current=(record.primary,)
    )
    volume = with_stale_nodes(volume, (stale_nodes(volume) | set(record.nodes)) - {record.primary})
    return with_replication(volume, ending)


def _decode(volume: PersistentVolume, annotation: str, cls: type[T]) -> T | None:
    text = volume.metadata.annotations.get(annotation)
    try:
        return None if text is None else msgspec.json.decode(text, type=cls)
    except (msgspec.DecodeError, RecursionError):
        return None


def _annotated(volume: PersistentVolume, values: Mapping[str, object]) -> PersistentVolume:
    """Set the annotations to the JSON of their values, and remove those whose value is None."""
    kept = {key: text for key, text in volume.metadata.annotations.items() if key not in values}
    added = {key: msgspec.json.encode(value).decode() for key, value in values.items() if value is not None}
    return with_metadata(volume, annotations=kept | added)
