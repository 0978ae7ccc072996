"""The masters' view of a replicated volume, which they keep in annotations of its PersistentVolume."""

from __future__ import annotations

import json
from typing import Any, NamedTuple

VOLUMES = "/api/v1/persistentvolumes"
RECORD, STATUS, REPORTS = (f"orchestr8.io/replication{suffix}" for suffix in ("", "-status", "-reports"))


class Volume(NamedTuple):
    """All fields are empty if the volume is not replicated."""

    epoch: int
    primary: str
    current: list[str]
    state: str
    message: str
    counters: dict[str, int]
    differing_bytes: int


def read_volume(persistent_volume: dict[str, Any]) -> Volume:
    annotations = persistent_volume["metadata"].get("annotations", {})
    record, status, reports = (json.loads(annotations.get(key, "{}")) for key in (RECORD, STATUS, REPORTS))
    return Volume(
        epoch=record.get("epoch", 0),
        primary=record.get("primary", ""),
        current=record.get("current", []),
        state=status.get("state", ""),
        message=status.get("message", ""),
        counters={node: report.get("counter", 0) for node, report in reports.items()},
        differing_bytes=status.get("comparison", {}).get("differingBytes", 0),
    )
