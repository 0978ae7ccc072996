"""Builders of replicated volumes in a given state, for tests of the code that reads that state."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.replication import (
    Replication,
    ReplicationStatus,
    State,
    VolumeCopy,
    read_replication,
    with_replication,
    with_status,
)
from orchestr8.api.storage.volume import PersistentVolume


def in_state(
    volume: PersistentVolume, state: State, nodes: str = "w1 w2", current: str | None = None, **status: Any
) -> PersistentVolume:
    """Return the volume with copies on ``nodes``. The first is the primary, and the only current one if unprotected."""
    names = tuple(nodes.split())
    record = Replication(
        epoch=5,
        checked_revision=0,
        stage="Creating" if state == "Creating" else "Removing" if state == "Removing" else "Active",
        copies=tuple(VolumeCopy(node=name, since=1) for name in names),
        primary=names[0] if names else "",
        current=tuple(current.split()) if current is not None else names if state == "Protected" else names[:1],
    )
    return with_status(with_replication(volume, record), ReplicationStatus(state=state, **status))


def frozen_in_state(volume: PersistentVolume, state: State, nodes: str, **status: Any) -> PersistentVolume:
    """Like ``in_state``, but a running controller leaves the volume alone if its node is not in the cluster."""
    volume = in_state(volume, state, nodes, **status)
    return with_replication(volume, replace(read_replication(volume), stage="New"))


def annotations(state: State, nodes: str = "w1 w2", current: str | None = None, **status: Any) -> dict[str, str]:
    """Return the annotations that put a PersistentVolume in this state."""
    return dict(in_state(PersistentVolume(metadata=ObjectMeta()), state, nodes, current, **status).metadata.annotations)
