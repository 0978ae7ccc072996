"""Notice that a copy has gone back in time, because its host was restored from a backup or snapshot. Pure.

DRBD cannot notice this, so the masters are the witness. While a copy is written, its node raises a counter on its disk
and then reports it. A node that finds a higher counter or epoch at the masters than on its disk has lost writes. It
raises the counter only when the masters have the present value, so a restored node cannot catch up unnoticed.
"""

from __future__ import annotations

import datetime as dt

from msgspec.structs import replace

from orchestr8.api.storage.replication import CopyReport
from orchestr8.worker.agent.host.volumes.replicas import LocalCopy

COUNT_SECONDS = 15.0  # every count is a write to the store
PROBLEM = "was restored from a backup or snapshot, so its copy has gone back in time"


def is_behind(copy: LocalCopy, stored: CopyReport) -> bool:
    """Return whether ``stored``, the masters' report of this copy, was made after the node wrote ``copy``.

    A node may report an epoch that it has not recorded, but not with a slot. A record without a counter was written by
    a release that has none.
    """
    return 0 < copy.counter < stored.counter or (stored.slot is not None and copy.record.epoch < stored.epoch)


def marked(copy: LocalCopy, stored: CopyReport) -> LocalCopy:
    """Return the record of a rewound copy. Its new counter makes the masters accept its reports again."""
    return replace(copy, counter=max(copy.counter, stored.counter) + 1, is_rewound=True, needs_full_resync=True)


def counted(copy: LocalCopy, stored: CopyReport, now: dt.datetime) -> LocalCopy | None:
    """Return the record with the next counter, or None if the counter must stay."""
    is_witnessed = stored.counter == copy.counter and not copy.is_rewound
    return replace(copy, counter=copy.counter + 1, counted_at=now) if is_witnessed else None
