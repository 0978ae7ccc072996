"""Wait for a change of the records that the masters keep in ConfigMaps."""

from __future__ import annotations

import contextlib

from orchestr8.errors import Expired
from orchestr8.master.apiserver.deps import ApiStore
from orchestr8.store.command import Key

RECORDS = Key("ConfigMap", "kube-system", "")


async def wait_records_changed(store: ApiStore, since_revision: int, *prefixes: str) -> None:
    """Wait until a record with one of the name prefixes may have been written or deleted after ``since_revision``."""
    with contextlib.suppress(Expired):
        async with store.watch(since_revision, RECORDS) as changes:
            async for batch in changes:
                if any(each.key.name.startswith(prefixes) for each in batch):
                    return
