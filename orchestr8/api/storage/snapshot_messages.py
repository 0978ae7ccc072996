"""Parameters and results of the streams that manage ``disk`` volumes on a node. Pure.

    volume.grow         GrowRequest       -> {}
    volume.clone        CloneRequest      -> {}
    snapshot.create     SnapshotRequest   -> SnapshotInfo
    snapshot.list       SnapshotQuery     -> {snapshots: [SnapshotInfo]}, oldest first
    snapshot.delete     SnapshotReference -> {}
    snapshot.roll_back  SnapshotReference -> {}

Each stream sends one response and may be repeated safely. Structs are sent with ``msgspec.to_builtins``.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.layout import VolumeLayout


class GrowRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    name: str
    layout: VolumeLayout


class CloneRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Create the volume ``name``, unless it exists, from a snapshot of ``source`` or, without one, its current data."""

    name: str
    layout: VolumeLayout
    source: str
    snapshot: str = ""


class SnapshotReference(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A snapshot, by its ID (a DNS label) and the volume that it was taken of, which may be in the trash."""

    volume: str
    id: str


class SnapshotRequest(SnapshotReference, frozen=True, kw_only=True):
    """The node deletes ``automatic`` snapshots when it needs room. It returns ``note`` without interpreting it."""

    automatic: bool = False
    note: dict[str, str] = {}


class SnapshotInfo(SnapshotRequest, frozen=True, kw_only=True):
    created_at: dt.datetime


class TrimmedSnapshot(msgspec.Struct, frozen=True):
    """An automatic snapshot that the node has deleted, ``for_space`` or because the volume had too many."""

    snapshot: SnapshotInfo
    for_space: bool


class SnapshotQuery(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Selects the snapshots of the current data of ``volume``, or all snapshots on the node if it is empty."""

    volume: str = ""
