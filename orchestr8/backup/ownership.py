"""Decides which copy of a cluster owns a backup target, and so may write to it and prune it. Pure.

A restored cluster cannot tell whether the original is lost or only unreachable, but both reach the target. They
therefore talk through records in it. The owner is the cluster whose ``own`` record has the highest number. A newcomer
writes an ``ask`` with that number. A running owner answers with a higher ``own``, and the newcomer never asks again.
Without an answer, the newcomer writes its ``own`` after CONTEST_SECONDS. A ``demand`` is an ask that the owner obeys.

An owner starts a write only within LEASE_SECONDS of reading the records, so it has stopped before a newcomer starts.
Each side measures only durations on its own clock. Records are never changed or deleted.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Literal, NamedTuple

from orchestr8.util.digits import is_whole_number

CHECK_SECONDS, LEASE_SECONDS, CONTEST_SECONDS = 60.0, 90.0, 150.0
OWN, ASK, DEMAND = "own", "ask", "demand"
Ownership = Literal["owned", "pending", "foreign", "drill"]
OWNED: Final = "owned"
PENDING: Final = "pending"
FOREIGN: Final = "foreign"
DRILL: Final = "drill"  # the cluster only reads the target, and leaves no record in it


class OwnerRecord(NamedTuple):
    """``cluster`` is the history of the cluster that wrote the record."""

    number: int
    kind: str
    cluster: str

    def __str__(self) -> str:
        return f"{self.number}:{self.kind}:{self.cluster}"


def parse_record(text: str) -> OwnerRecord | None:
    match text.split(":"):
        case [number, kind, cluster] if is_whole_number(number) and kind in (OWN, ASK, DEMAND):
            return OwnerRecord(int(number), kind, cluster)
    return None


def decide(
    records: Collection[OwnerRecord], me: str, *, has_waited: bool = False, takes_over: bool = False
) -> Ownership | OwnerRecord:
    """Return the standing of the cluster ``me``, or a record that it must write before it reads and decides again.

    ``has_waited`` means that its open request was in the target CONTEST_SECONDS before these records were read.
    """
    owner = _owner(records)
    if owner is None:
        return OwnerRecord(1, OWN, me)
    requests = [each for each in records if each.number == owner.number and each.kind != OWN]
    if owner.cluster == me:
        if not takes_over and any(each.kind == DEMAND for each in requests):
            return FOREIGN
        # This outranks the record of a newcomer whose wait ends at the same moment.
        return OwnerRecord(owner.number + 2, OWN, me) if requests else OWNED
    if takes_over and (demand := OwnerRecord(owner.number, DEMAND, me)) not in requests:
        return demand
    if open_request(records, me):
        return OwnerRecord(owner.number + 1, OWN, me) if has_waited else PENDING
    # A former owner has an outdated state, which must not become the newest backup.
    return FOREIGN if any(each.cluster == me for each in records) else OwnerRecord(owner.number, ASK, me)


def open_request(records: Collection[OwnerRecord], me: str) -> OwnerRecord | None:
    """Return this cluster's ask or demand, if the owner has not answered it."""
    owner = _owner(records)
    own = (each for each in records if owner and (each.number, each.cluster) == (owner.number, me) and each.kind != OWN)
    return max(own, default=None)


def _owner(records: Collection[OwnerRecord]) -> OwnerRecord | None:
    return max((each for each in records if each.kind == OWN), default=None)


assert CHECK_SECONDS < LEASE_SECONDS and 2 * CHECK_SECONDS < CONTEST_SECONDS
