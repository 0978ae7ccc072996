"""Wait for an object in the replicated state to change."""

from __future__ import annotations

from contextlib import suppress

from orchestr8.errors import Expired
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Key


async def wait_changed(store: ReplicatedStore, key: Key, since_revision: int) -> None:
    """Wait until the object may have changed after ``since_revision``."""
    with suppress(Expired):
        async with store.watch(since_revision, key) as changes:
            async for batch in changes:
                if any(change.key == key for change in batch):
                    return
