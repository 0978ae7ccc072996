"""Report the data that a node has brought back after a restore replaced it during the node's outage. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from shlex import quote

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.host_directory import host_directory_of
from orchestr8.api.storage.trash_entry import SUPERSEDED
from orchestr8.api.storage.trash_messages import TrashItem
from orchestr8.master.storage.health.backups import ClaimedVolume
from orchestr8.problems import Problem

WRITES_SUPERSEDED = "VolumeWritesSuperseded"
_DAY_SECONDS = 86_400
# Nothing compares the two copies, and a database may have replayed its archive up to the last commit.
_UNCERTAIN = (
    "The claim lacks only those writes, if any, that had reached neither the backup nor a database's archive. The old "
    "copy lacks all writes since the restore"
)


def returned_nodes(claimed: ClaimedVolume) -> list[str]:
    """Return the nodes that have moved a superseded copy of the volume to their trash, if they still had it."""
    waiting = storage.stale_nodes(claimed.volume)
    reasons = storage.old_copy_reasons(claimed.volume)
    return [node for node, reason in reasons.items() if reason == SUPERSEDED and node not in waiting]


def superseded_problems(claimed: ClaimedVolume, trash: Sequence[TrashItem]) -> Iterator[Problem]:
    """Yield a problem for each such copy that is still in the ``trash``, which is sorted oldest first."""
    meta = claimed.volume.metadata
    for node in returned_nodes(claimed):
        if (directory := host_directory_of(claimed.volume)) is not None and node != storage.node_of(claimed.volume):
            yield Problem(
                reason=WRITES_SUPERSEDED,
                cause=f"node {node} has returned after a backup replaced its data. Unless it lost its disk, the data "
                f"from before the outage is in {directory.path}. {_UNCERTAIN}",
                hurts=claimed.subject,
                remedy=f"orchestr8 annotate pv/{quote(meta.name)} {storage.OLD_COPIES}-  # once you have copied what "
                "you need",
                lasting=True,
            )
        own = (each for each in trash if (each.node, each.entry.origin.uid) == (node, meta.uid))
        items = [each for each in own if each.entry.origin.reason == SUPERSEDED]
        if not items:
            continue
        entry, days = items[-1].entry, max(items[-1].remaining_seconds, 0) / _DAY_SECONDS
        expiry = "" if items[-1].is_pinned else f", for another {days:.1f} days"
        yield Problem(
            reason=WRITES_SUPERSEDED,
            cause=f"node {node} has returned with the data from before its outage, which is in its trash as {entry.id}"
            f"{expiry}. {_UNCERTAIN}",
            hurts=claimed.subject,
            remedy=f"orchestr8 annotate pv/{quote(meta.name)} {storage.OLD_COPIES}-  # keeps the present data; if "
            f"something is missing, first create another claim and run: orchestr8 volume restore OTHER -n "
            f"{claimed.namespace} --from {quote(entry.id)}",
            lasting=True,
        )
