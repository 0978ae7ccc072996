"""Decide what a node does next with its copy of a replicated volume, and what it reports. Pure.

The node's side of the rules in master/storage/replication/arbiter.py:

- It records an epoch on disk before it acts on it or reports in it.
- It writes alone only on a grant: a record that names it the only current copy, and that is newer than the record
  which it had when it began to wait. An older record may be followed by a report of its own that is still under way.
- If it is the only current copy, it connects only as the primary, so DRBD never overwrites it from the other copy.
- A copy that was just attached, or that DRBD has marked as outdated, is reconnected only while it is not current.
  DRBD can acknowledge writes that the copy lacks during the handshake, or if the link breaks at the end of a resync.
- A copy that was just attached may come from a backup of its host, so the next resync covers every block. A copy that
  is known to have gone back in time (rewinds.py) is never promoted, and connects only as the target of such a resync.
- If it is primary but no longer current, its pending writes must fail, so it takes the device down and never resumes.

The caller must read the record before it observes the device.
"""

from __future__ import annotations

import datetime as dt
import enum

import msgspec
from msgspec.structs import replace

from orchestr8.api.storage.replication import INTACT, CopyReport, DiskState, Replication
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus, Link, LocalCopy, ObservedCopy
from orchestr8.worker.agent.storage.replication import rewinds

_PERCENT_STEP = 5  # every report is a write to the store
_NO_REPORT = CopyReport(epoch=0)
_NEEDS_GRANT = ("Consistent", "Outdated")  # disks that connect only after the masters have dropped them


class CopyStep(enum.Enum):
    """A method of ``ReplicaHost``."""

    CREATE = "create the copy"
    ADOPT = "start replicating the data"
    RETIRE = "stop replicating the data"
    SAVE = "record the copy's state"
    COUNT = "record that the copy was written"
    COMPARE = "compare the copies"
    FORGET_GENERATION = "prepare the copy for a full resync"
    INVALIDATE_PEER = "prepare a full resync of the other copy"
    RESERVE = "grow the copy"
    ATTACH = "attach the copy"
    TAKE_DOWN = "take the copy down"
    CONNECT = "connect to the other copy"
    DISCONNECT = "disconnect from the other copy"
    SKIP_FIRST_SYNC = "initialize the empty copies"
    PROMOTE = "promote the copy"
    PROMOTE_ALONE = "promote the copy without its peer"
    RESUME = "resume writing"
    MOUNT = "mount the volume"
    DEMOTE = "release the volume"


# These can block on a frozen device. The caller runs one at a time, and continues to decide meanwhile.
BLOCKING_STEPS = (CopyStep.MOUNT, CopyStep.DEMOTE, CopyStep.RESERVE)
RECORDING_STEPS = (
    CopyStep.SAVE,
    CopyStep.COUNT,
    CopyStep.COMPARE,
    CopyStep.FORGET_GENERATION,
    CopyStep.INVALIDATE_PEER,
)


class Desired(msgspec.Struct, frozen=True, kw_only=True):
    """What the node knows from the masters.

    - ``record`` is the masters' record. It is None if the volume has none, or is not assigned to this node.
    - ``is_trusted`` is false until a master has confirmed the assignments, and while a restored record has not been
      verified. The node then follows its own record.
    - ``is_locked``: a restore or move may be writing the volume's data here.
    - ``link`` is the link of the record that the node follows, or None if the peer's address is not known.
    - ``stored`` is the node's report as the masters have stored it.
    - ``count_at`` is the present time if the copy has been written and its counter should be raised now.
    """

    node: str
    record: Replication | None
    is_trusted: bool
    is_locked: bool = False
    link: Link | None = None
    stored: CopyReport | None = None
    count_at: dt.datetime | None = None


class CopyDecision(msgspec.Struct, frozen=True, kw_only=True):
    """The next steps, of which the caller runs the first that is not backing off, and then decides again.

    ``copy`` is what the node records after one of RECORDING_STEPS, of which a decision has at most one.
    ``waiting_since`` is the epoch in which the node began to wait for a grant, and is passed to the next decision.
    ``report`` is None if the node has nothing to say yet.
    """

    steps: tuple[CopyStep, ...] = ()
    copy: LocalCopy | None = None
    waiting_since: int | None = None
    report: CopyReport | None = None


def followed_record(record: Replication | None, is_trusted: bool, observed: ObservedCopy) -> Replication | None:
    """Return the record that the node acts on."""
    if is_trusted:
        return record
    return observed.copy.record if observed.copy is not None else None


def decide(
    desired: Desired, observed: ObservedCopy, waiting_since: int | None, failing: frozenset[CopyStep]
) -> CopyDecision:
    """Return the next steps and the report. ``failing`` holds the steps whose last attempt failed."""
    decision = _decide(desired, observed, waiting_since, failing)
    if desired.is_trusted or (desired.record is not None and not desired.record.verification):
        return decision
    answer = replace(
        decision.report or CopyReport(epoch=0, disk="Missing", has_data=observed.has_data),
        verification=desired.record.verification if desired.record is not None else 0,
        recorded=observed.copy.record if observed.copy is not None else None,
    )
    return replace(decision, report=answer)


def _decide(
    desired: Desired, observed: ObservedCopy, waiting_since: int | None, failing: frozenset[CopyStep]
) -> CopyDecision:
    node, device = desired.node, observed.device
    record = followed_record(desired.record, desired.is_trusted, observed)
    if record is None or node not in record.nodes:
        return CopyDecision(steps=(CopyStep.TAKE_DOWN,) if device is not None else ())
    if record.stage == "Removing" and observed.copy is not None:
        return CopyDecision(steps=(CopyStep.RETIRE,), report=CopyReport(epoch=record.epoch, has_data=True))
    if observed.copy is None or observed.copy.record.copy_on(node) != record.copy_on(node):
        return _without_copy(desired, record, observed, failing)
    copy = _next_copy(desired, record, observed.copy, device)
    is_deposed = device is not None and _is_deposed(node, copy, device)
    if copy != observed.copy:
        unrecorded = CopyReport(epoch=record.epoch, disk="Unavailable", has_data=True, has_failed=copy.has_failed)
        steps: tuple[CopyStep, ...] = (CopyStep.SAVE, CopyStep.TAKE_DOWN) if is_deposed else (CopyStep.SAVE,)
        report = unrecorded if CopyStep.SAVE in failing else None
        return CopyDecision(steps=steps, copy=copy, waiting_since=waiting_since, report=report)
    report = _report(desired, copy, observed, failing)
    if device is None:
        # A failed disk that is attached again looks intact, so it stays down until the masters know.
        must_wait = copy.has_failed and node in record.current
        return CopyDecision(steps=() if must_wait else (CopyStep.ATTACH,), report=report)
    if is_deposed or (device.disk == "Diskless" and not _writes_through_peer(record, device)):
        return CopyDecision(steps=(CopyStep.TAKE_DOWN,), report=report)
    if device.connection != "StandAlone" and _is_outdated_link(desired, observed):
        report = replace(report, is_connected=False)  # the peer may have restarted since it used this link
        return CopyDecision(steps=(CopyStep.DISCONNECT,), waiting_since=waiting_since, report=report)
    role_step, waiting_since = _role_step(node, copy, observed, device, waiting_since)
    is_granted = waiting_since is not None and _is_granted(node, record, waiting_since)
    link_step = _link_step(desired, copy, device, is_granted)
    reserve_step = CopyStep.RESERVE if observed.size_bytes < record.size_bytes else None
    if link_step in RECORDING_STEPS:
        recorded: LocalCopy | None = replace(copy, needs_full_resync=False)
        count_step = None
    else:
        recorded = _counted(desired, copy)
        count_step = CopyStep.COUNT if recorded is not None else None
    return CopyDecision(
        steps=tuple(filter(None, (role_step, reserve_step, link_step, count_step))),
        copy=recorded,
        waiting_since=waiting_since,
        report=replace(report, asks_to_write_alone=waiting_since is not None and not is_granted),
    )


def _since(node: str, record: Replication) -> int:
    return next(copy.since for copy in record.copies if copy.node == node)


def _stored_report(desired: Desired, copy: LocalCopy) -> CopyReport:
    """Return the masters' report if it describes this copy, and not an earlier or later one on this node."""
    stored, record, node = desired.stored, desired.record, desired.node
    if stored is None or record is None or record.copy_on(node) != copy.record.copy_on(node):
        return _NO_REPORT
    return stored if stored.since in (0, _since(node, record)) else _NO_REPORT


def _next_copy(desired: Desired, record: Replication, copy: LocalCopy, device: DeviceStatus | None) -> LocalCopy:
    """Return what the node has to record before it takes any other step."""
    stored = _stored_report(desired, copy)
    is_active = desired.record is not None and desired.record.stage == "Active"
    if is_active and rewinds.is_behind(copy, stored):
        copy = rewinds.marked(copy, stored)
    elif desired.is_trusted and not copy.counter:
        # The copy is new, or a release that could not notice a rewind has used it.
        copy = replace(copy, counter=stored.counter + 1, needs_full_resync=copy.needs_full_resync or is_active)
    if device is None and record.stage != "Creating":
        copy = replace(copy, needs_full_resync=True)
    is_overwritten = device is not None and not copy.needs_full_resync and device.disk in ("Inconsistent", "UpToDate")
    has_failed = _has_failed(copy, device)
    return replace(copy, record=record, has_failed=has_failed, is_rewound=copy.is_rewound and not is_overwritten)


def _counted(desired: Desired, copy: LocalCopy) -> LocalCopy | None:
    if desired.count_at is None or not desired.is_trusted or copy.record.stage != "Active":
        return None
    return rewinds.counted(copy, _stored_report(desired, copy), desired.count_at)


def _is_deposed(node: str, copy: LocalCopy, device: DeviceStatus) -> bool:
    """A host that was rolled back with its memory still has its device, which may be writing or connected."""
    if copy.is_rewound and copy.needs_full_resync:
        return device.is_primary or device.connection != "StandAlone"
    return device.is_primary and node not in copy.record.current


def _without_copy(
    desired: Desired, record: Replication, observed: ObservedCopy, failing: frozenset[CopyStep]
) -> CopyDecision:
    """Create the copy that the record assigns to this node, unless that would stand in for lost data."""
    is_primary = record.primary == desired.node
    if record.stage == "Adopting":
        step = CopyStep.ADOPT if observed.has_data else None
    elif record.stage == "Creating":
        step = None if is_primary and observed.has_data else CopyStep.CREATE
    else:
        step = None if desired.node in record.current else CopyStep.CREATE
    disk: DiskState = "Missing" if step is None else "Unavailable" if step in failing else "Unknown"
    report = CopyReport(epoch=record.epoch, disk=disk, has_data=observed.has_data)
    if step is not CopyStep.ADOPT and observed.device is not None:
        return CopyDecision(steps=(CopyStep.TAKE_DOWN,), report=report)
    must_wait = desired.is_locked or not record.size_bytes
    return CopyDecision(steps=() if step is None or must_wait else (step,), report=report)


def _has_failed(copy: LocalCopy, device: DeviceStatus | None) -> bool:
    if device is None:
        return copy.has_failed
    return device.disk == "Diskless" or (copy.has_failed and not device.is_synchronized)


def _writes_through_peer(record: Replication, device: DeviceStatus) -> bool:
    """The peer must be current, because DRBD calls a stale peer UpToDate if a disk fails just before a resync."""
    is_reachable = device.connection == "Connected" and device.peer_disk == "UpToDate"
    return device.is_primary and is_reachable and record.current != (record.primary,)


def _link_step(desired: Desired, copy: LocalCopy, device: DeviceStatus, is_granted: bool) -> CopyStep | None:
    """Return the next step towards a connection. A full resync is prepared only once the secondary is not current."""
    node, record = desired.node, copy.record
    if device.connection != "StandAlone":
        return None
    if copy.needs_full_resync and (copy.is_rewound or node not in record.current):
        return CopyStep.FORGET_GENERATION if is_granted and node not in record.current else None
    if copy.needs_full_resync and record.current == (node,):
        return CopyStep.INVALIDATE_PEER if is_granted and device.is_primary and not device.is_frozen else None
    return CopyStep.CONNECT if desired.link is not None and _may_connect(node, record, device, is_granted) else None


def _may_connect(node: str, record: Replication, device: DeviceStatus, is_granted: bool) -> bool:
    if device.is_frozen and device.out_of_sync_bytes:
        return False  # DRBD copies the blocks that differ only after the primary has resumed alone
    if device.is_primary:
        return is_granted or device.peer_disk == "Unknown"
    if record.stage == "Creating" and device.disk == "Inconsistent":
        return True
    return record.current != (node,) and (is_granted or device.disk not in _NEEDS_GRANT)


def _is_outdated_link(desired: Desired, observed: ObservedCopy) -> bool:
    """A node that has restarted without its assignments does not know the link, and must not cut a working one."""
    return observed.link != desired.link and (desired.link is not None or desired.is_trusted)


def _role_step(
    node: str, copy: LocalCopy, observed: ObservedCopy, device: DeviceStatus, waiting_since: int | None
) -> tuple[CopyStep | None, int | None]:
    """Return the step towards the role in the record, and the epoch since which the node waits for a grant."""
    record, is_connected = copy.record, device.connection == "Connected"
    since = record.epoch if waiting_since is None else waiting_since
    if record.primary != node:
        if (device.disk in _NEEDS_GRANT and not is_connected) or _awaits_full_resync(node, copy):
            return None, since
        # A frozen device keeps its pending writes, because the masters may yet return the volume to this node.
        return CopyStep.DEMOTE if device.is_primary and not device.is_frozen else None, None
    if device.is_primary and not device.is_frozen:
        step = None if observed.is_mounted else CopyStep.MOUNT
        # A report that the peer is in sync may make it current, which voids any grant.
        return step, None if device.peer_disk == "UpToDate" else since
    if is_connected and record.stage == "Creating" and device.disk == device.peer_disk == "Inconsistent":
        return CopyStep.SKIP_FIRST_SYNC, None
    if copy.has_failed or copy.is_rewound or device.disk not in INTACT or (is_connected and device.is_peer_primary):
        return None, None
    if is_connected and device.peer_disk == "UpToDate":
        return None if device.is_primary else CopyStep.PROMOTE, None  # the kernel is about to unfreeze a primary
    if not _is_granted(node, record, since):
        return None, since
    return CopyStep.RESUME if device.is_primary else CopyStep.PROMOTE_ALONE, since


def _awaits_full_resync(node: str, copy: LocalCopy) -> bool:
    return copy.needs_full_resync and node not in copy.record.current


def _is_granted(node: str, record: Replication, waiting_since: int) -> bool:
    """A primary needs a new epoch, and a secondary needs a new link."""
    granted_in = record.epoch if node == record.primary else record.link
    return granted_in > waiting_since and record.current == (record.primary,)


def _report(desired: Desired, copy: LocalCopy, observed: ObservedCopy, failing: frozenset[CopyStep]) -> CopyReport:
    report = _device_report(copy, observed, failing)
    report = replace(
        report,
        since=_since(desired.node, copy.record),
        counter=copy.counter,
        is_connected=report.is_connected and not _awaits_full_resync(desired.node, copy),
    )
    if not copy.is_rewound:
        return report
    disk: DiskState = "Outdated" if report.disk in (*INTACT, "Unknown") else report.disk
    return replace(
        report, disk=disk, is_mounted=False, is_rewound=True, rewound_to=copy.counted_at, problem=rewinds.PROBLEM
    )


def _device_report(copy: LocalCopy, observed: ObservedCopy, failing: frozenset[CopyStep]) -> CopyReport:
    report = CopyReport(
        epoch=copy.record.epoch,
        has_data=True,
        has_failed=copy.has_failed,
        slot=copy.slot,
        size_bytes=observed.size_bytes,
        comparison=copy.comparison,
    )
    device = observed.device
    if device is None:
        return replace(report, disk="Unavailable" if CopyStep.ATTACH in failing else "Unknown")
    is_compared = device.is_primary and device.is_synchronized and not device.is_comparing and not copy.compared_range
    is_source = device.connection == "Connected" and device.peer_disk == "Inconsistent"
    percent = 100 - 100 * device.out_of_sync_bytes // max(observed.size_bytes, 1) if is_source else 0
    return replace(
        report,
        disk=device.disk,
        peer_disk=device.peer_disk,
        is_connected=device.connection == "Connected",
        is_primary=device.is_primary,
        is_mounted=observed.is_mounted and device.is_primary,
        is_different=is_compared and device.out_of_sync_bytes > 0,
        percent=max(0, min(percent, 99)) // _PERCENT_STEP * _PERCENT_STEP,
    )
