"""Decide which copy of a replicated volume may write. Pure.

The invariant is that every node in ``current`` has every acknowledged write. Three rules keep it:

1. A node writes alone only after a record has named it the only current copy. Until then its kernel freezes all I/O.
2. Only a current copy becomes the primary, and only the primary may become the only current copy.
3. A copy becomes current again only on the word of both nodes, given in the present epoch. Every decision raises the
   epoch, so a report that was under way when the link broke again is ignored.

No rule depends on a clock or on knowing whether a node is dead. A wrong guess about a node costs only a restart.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.storage.replication import INTACT, CopyReport, Replication, VolumeCopy

Reports = Mapping[str, CopyReport]
# Far below the jump of a restore, so that ordinary writes are never mistaken for one.
_RECHECK_REVISIONS = limits.RESTORE_REVISIONS // 10
_LACKS_WRITES = ("Missing", "Diskless", "Inconsistent", "Outdated")


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """The facts outside the record that a decision depends on.

    - ``revision`` is the store's. ``ready`` names the nodes that are ready.
    - ``in_use_on`` names the nodes with a pod that uses the volume or waits for it, and that is not being replaced.
    - ``is_primary_awaited``: the primary's node has not been silent for long, and no evicted pod needs to leave it.
    - ``is_locked``: a restore or move may be replacing the volume's data.
    - ``new_secondary`` is the node on which a second copy should be built now, or "".
    - ``size_bytes`` is the space that the volume's size requires.
    """

    revision: int
    ready: frozenset[str]
    in_use_on: frozenset[str] = frozenset()
    is_primary_awaited: bool = False
    is_locked: bool = False
    new_secondary: str = ""
    size_bytes: int = 0


def started(record: Replication, node: str, *, has_data: bool) -> Replication:
    """Return a record in the stage New with its first copy on ``node``."""
    return replace(
        record,
        stage="Adopting" if has_data else "Creating",
        copies=(VolumeCopy(node=node, since=record.epoch),),
        primary=node,
        current=(node,),
        link=record.epoch,
    )


def decide(record: Replication, reports: Reports, situation: Situation) -> Replication:
    """Return the next record, or ``record`` if nothing has to change."""
    if record.predates_restore(situation.revision):
        return replace(record, verification=situation.revision, checked_revision=situation.revision)
    if record.verification:
        return _verify(record, reports, situation)
    fresh = {node: report for node, report in reports.items() if report.epoch == record.epoch}
    for rule in _RULES:
        if (changed := rule(record, fresh, situation)) is not None:
            return _next_epoch(changed, situation)
    return record


def _next_epoch(record: Replication, situation: Situation) -> Replication:
    return replace(record, epoch=record.epoch + 1, checked_revision=situation.revision)


def _verify(record: Replication, reports: Reports, situation: Situation) -> Replication:
    """Replace a restored record with the newest one that a node has recorded, once all of its nodes have answered.

    A node records each epoch before it acts on it, so a decision that no copy has recorded has had no effect. A node
    without a copy cannot know where the data has moved since, so the volume then waits for an operator.
    """
    recorded = {
        node: report.recorded
        for node, report in reports.items()
        if report.verification == record.verification and report.recorded is not None and node in record.nodes
    }
    newest = max(recorded.values(), key=lambda each: each.epoch, default=record)
    if newest.epoch > record.epoch:
        return replace(newest, verification=record.verification, checked_revision=record.checked_revision)
    if all(node in recorded for node in record.nodes):
        # Skip the epochs of the decisions that the restore erased, which a third node may have recorded.
        return _next_epoch(replace(record, epoch=max(record.epoch, situation.revision), verification=0), situation)
    return record


def _drop_damaged_copy(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Remove a copy from ``current`` that may lack writes. DRBD does not freeze when a disk fails."""
    if len(record.current) < 2:
        return None
    if _is_damaged(record, record.secondary, reports, situation):
        return _without_secondary(record, reports)
    if _is_damaged(record, record.primary, reports, situation):
        return replace(_taken_over(record), current=(record.secondary,))
    return None


def _without_secondary(record: Replication, reports: Reports) -> Replication:
    """DRBD can overwrite a primary that is not promoted yet, so the dropped copy must not reach it on the old link."""
    report = reports.get(record.primary)
    keeps_link = len(record.current) < 2 or (report is not None and report.is_primary)
    return replace(record, current=(record.primary,), link=record.link if keeps_link else record.epoch + 1)


def _is_damaged(record: Replication, node: str, reports: Reports, situation: Situation) -> bool:
    own, peer = reports.get(node), reports.get(record.peer_of(node))
    if own is not None and own.has_failed:
        return True
    if own is not None and own.disk == "Unavailable":  # its data may be fine, so give it up only for a working copy
        return peer is not None and peer.disk in INTACT and record.peer_of(node) in situation.ready
    states = {own.disk} if own is not None else set()
    if node != record.primary and peer is not None:
        states.add(peer.peer_disk)
    if record.stage == "Creating" and (peer is None or peer.disk != "Consistent"):
        states.discard("Inconsistent")  # both empty copies start like this, but a Consistent peer would not connect
    if situation.is_locked and node == record.primary:
        states.discard("Missing")  # the lock's holder is about to start a new record for the new data
    return not states.isdisjoint(_LACKS_WRITES)


def _take_over(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Make the secondary the primary if the primary's node is lost and its pods are being replaced.

    Both copies stay current until the new primary has cut the link and asks to write alone. If it turns out to be
    unable to, the old primary can still continue. A takeover costs a resync, so it is not rushed without a pod.
    """
    is_wanted = record.secondary in situation.in_use_on or not situation.is_primary_awaited
    is_lost = is_wanted and record.primary not in situation.ready and record.primary not in situation.in_use_on
    return _taken_over(record) if is_lost and _can_serve(record, record.secondary, situation) else None


def _taken_over(record: Replication) -> Replication:
    return replace(record, primary=record.secondary, link=record.epoch + 1)


def _can_serve(record: Replication, node: str, situation: Situation) -> bool:
    return node in record.current and node in situation.ready


def _grant_writing_alone(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Grant the primary's request. This raises the epoch even if the primary is already the only current copy."""
    report = reports.get(record.primary)
    return _without_secondary(record, reports) if report is not None and report.asks_to_write_alone else None


def _renew_link(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Give a returning copy a new link, so that the primary cannot vouch for it from a connection that has ended."""
    report = reports.get(record.secondary)
    is_asked = report is not None and report.asks_to_write_alone and record.secondary not in record.current
    return replace(record, link=record.epoch + 1) if is_asked else None


def _retire_broken_link(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Change a link that the secondary has lost, because a primary that is rolled back with its memory would reconnect.

    A link is retired only if it is older than the epoch, so the epoch moves on once the copies have connected.
    """
    report = reports.get(record.secondary)
    if record.stage != "Active" or len(record.current) < 2 or report is None or report.disk != "UpToDate":
        return None
    if report.is_connected:
        return record if record.link == record.epoch else None
    return replace(record, link=record.epoch + 1) if record.link < record.epoch else None


def _repair_difference(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """DRBD copies the blocks that differ when the secondary reconnects. Pods have read the primary's, so those win."""
    report = reports.get(record.primary)
    is_different = report is not None and report.is_connected and report.is_different
    return replace(record, current=(record.primary,), link=record.epoch + 1) if is_different else None


def _add_synchronized_copy(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Both nodes must agree, because a primary takes a while to notice that its peer has gone."""
    primary, secondary = reports.get(record.primary), reports.get(record.secondary)
    if primary is None or secondary is None or record.secondary in record.current:
        return None
    is_synchronized = primary.is_primary and _is_synchronized(primary) and _is_synchronized(secondary)
    return replace(record, current=record.nodes, is_rebuilt_in_place=False) if is_synchronized else None


def _is_synchronized(report: CopyReport) -> bool:
    return report.is_connected and report.disk == report.peer_disk == "UpToDate"


def _activate(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """End the first stage once the primary has mounted the file system, so that it is never formatted again."""
    report = reports.get(record.primary)
    is_mounted = report is not None and report.is_mounted
    return replace(record, stage="Active") if record.stage in ("Creating", "Adopting") and is_mounted else None


def _follow_pods(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """Hand the volume to the secondary if only that node has pods for it. The copies stay connected."""
    is_wanted = record.secondary in situation.in_use_on and record.primary not in situation.in_use_on
    is_free = record.stage == "Active" and not situation.is_locked
    is_possible = is_free and _can_serve(record, record.secondary, situation)
    return replace(record, primary=record.secondary) if is_wanted and is_possible else None


def _resize(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    """The file system fills the primary's device, which LVM may have rounded up, so both copies need that size."""
    report = reports.get(record.primary)
    size_bytes = max(situation.size_bytes, report.size_bytes if report is not None else 0)
    return replace(record, size_bytes=size_bytes) if size_bytes > record.size_bytes else None


def _replace_secondary(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    node, epoch = situation.new_secondary, record.epoch + 1
    is_needed = record.stage == "Creating" or (record.stage == "Active" and record.secondary not in record.current)
    if not node or not is_needed:
        return None
    copies = (*(copy for copy in record.copies if copy.node == record.primary), VolumeCopy(node=node, since=epoch))
    # Nothing has been written to a volume that is being created, so its new copy is current from the start.
    current = (record.primary, node) if record.stage == "Creating" else record.current
    return replace(record, copies=copies, current=current, link=epoch, is_rebuilt_in_place=node == record.secondary)


def _recheck(record: Replication, reports: Reports, situation: Situation) -> Replication | None:
    return record if situation.revision - record.checked_revision >= _RECHECK_REVISIONS else None


_RULES = (
    _drop_damaged_copy,
    _take_over,
    _grant_writing_alone,
    _renew_link,
    _repair_difference,
    _add_synchronized_copy,
    _activate,
    _follow_pods,
    _resize,
    _replace_secondary,
    _retire_broken_link,
    _recheck,
)
