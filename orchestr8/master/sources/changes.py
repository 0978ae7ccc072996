"""Wait for a change of the stored sources."""

from __future__ import annotations

import contextlib

from orchestr8.errors import Expired
from orchestr8.master.apiserver.deps import ApiStore
from orchestr8.master.sources import record
from orchestr8.master.state.record_keys import SOURCE_PREFIX


async def wait_sources_changed(store: ApiStore, since_revision: int) -> None:
    """Wait until a source may have been added, changed or removed after ``since_revision``."""
    with contextlib.suppress(Expired):
        async with store.watch(since_revision, record.TOPIC) as changes:
            async for batch in changes:
                if any(each.key.name.startswith(SOURCE_PREFIX) for each in batch):
                    return
