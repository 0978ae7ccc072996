"""Decides which entries of the volume trash can go under disk pressure. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.api.storage.trash_entry import MOVED, TrashEntry, TrashOrigin
from orchestr8.api.storage.volume import DISCARDED
from orchestr8.worker.agent.host.volumes.base import TrashContents


def has_moved(origin: TrashOrigin) -> bool:
    """Return whether the data lives on in a volume on another node."""
    return origin.reason in (MOVED, DISCARDED)


def is_backed_up(origin: TrashOrigin, contents: TrashContents) -> bool:
    """Return whether a sound backup began after the last write."""
    last = origin.backups.last if origin.backups is not None else None
    return last is not None and contents.changed_at is not None and contents.changed_at < last.at


def choose_only_copy(
    entries: Sequence[tuple[TrashEntry, TrashContents]], missing: int, *, counts_inodes: bool
) -> TrashEntry | None:
    """Return the next entry whose loss is needed to free the ``missing`` amount, or None if all would not suffice.

    ``entries`` is oldest first. Those with an outdated backup go before those with none, or with a doubtful one.
    """
    ordered = sorted(
        entries, key=lambda pair: pair[0].origin.last_backup_at is None or bool(pair[0].origin.backup_doubt)
    )
    amounts = [contents.inodes if counts_inodes else contents.size_bytes for _, contents in ordered]
    surplus = sum(amounts) - missing
    if surplus < 0:
        return None
    needed = None
    for (entry, _), amount in zip(reversed(ordered), reversed(amounts), strict=True):
        if amount <= surplus:
            surplus -= amount
        else:
            needed = entry
    return needed
