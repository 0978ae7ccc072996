import datetime as dt

import pytest

from orchestr8.api.storage.trash_entry import DELETED, TrashEntry, TrashOrigin
from orchestr8.worker.agent.eviction.thresholds import Shortage, SignalLevel, Threshold
from orchestr8.worker.agent.eviction.trash_choice import choose_only_copy
from orchestr8.worker.agent.host.volumes.base import TrashContents

THEN = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)


@pytest.mark.parametrize(
    ("signal", "sizes", "chosen"),
    [
        ("available", {"tiny": 9, "large": 500}, "large"),
        ("available", {"older": 500, "newer": 500}, "older"),
        ("available", {"older": 500, "outdated": 500}, "outdated"),
        ("available", {"tiny": 9, "half": 50, "other half": 50}, "half"),
        ("available", {"tiny": 9, "half": 50}, None),
        ("inodesFree", {"one large file": 500}, None),
    ],
)
def test_only_data_that_is_needed_to_end_the_shortage_goes(signal, sizes, chosen):
    threshold = Threshold(signal=f"nodefs.{signal}", amount="100", hard=True, reclaim="900")
    short = Shortage(threshold=threshold, level=SignalLevel(10_000, 0), missing=1000)
    entries = []
    for name, size in sizes.items():
        origin = TrashOrigin(volume=name, reason=DELETED, last_backup_at=THEN if name == "outdated" else None)
        contents = TrashContents(size_bytes=size, inodes=1, changed_at=THEN)
        entries.append((TrashEntry(id=name, origin=origin, trashed_at=THEN), contents))
    entry = choose_only_copy(short, entries)
    assert (entry and entry.id) == chosen
