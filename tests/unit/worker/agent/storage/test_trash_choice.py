import datetime as dt

import pytest

from orchestr8.api.storage.trash_entry import DELETED, TrashEntry, TrashOrigin
from orchestr8.worker.agent.host.volumes.base import TrashContents
from orchestr8.worker.agent.storage.trash_choice import choose_only_copy

THEN = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)


@pytest.mark.parametrize(
    ("signal", "sizes", "chosen"),
    [
        ("available", {"tiny": 9, "large": 500}, "large"),
        ("available", {"older": 500, "newer": 500}, "older"),
        ("available", {"older": 500, "outdated": 500}, "outdated"),
        ("available", {"older": 500, "doubtful": 500}, "older"),
        ("available", {"tiny": 9, "half": 50, "other half": 50}, "half"),
        ("available", {"tiny": 9, "half": 50}, None),
        ("inodesFree", {"one large file": 500}, None),
    ],
)
def test_only_data_that_is_needed_to_end_the_shortage_goes(signal, sizes, chosen):
    entries = []
    for name, size in sizes.items():
        backups = {"outdated": {"last_backup_at": THEN}, "doubtful": {"last_backup_at": THEN, "backup_doubt": ", but"}}
        origin = TrashOrigin(volume=name, reason=DELETED, **backups.get(name, {}))
        contents = TrashContents(size_bytes=size, inodes=1, changed_at=THEN)
        entries.append((TrashEntry(id=name, origin=origin, trashed_at=THEN), contents))
    entry = choose_only_copy(entries, 100, counts_inodes=signal == "inodesFree")
    assert (entry and entry.id) == chosen
