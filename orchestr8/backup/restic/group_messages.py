"""The streams of continuous backups, which save an application's volumes as of one instant.

A *version* is a text that changes whenever a volume's data does. The master leads all nodes of a group through the
same steps. A node sends a GroupReport after each step, and waits for a GroupOrder before the next:

1. It opens the volumes.
2. It pauses their writers if the order has a pause, and reads the versions.
3. It captures each changed volume: it takes a snapshot, or else has restic read the directory.
4. It reads the versions again, and resumes the writers. The master may now have it repeat from step 2.
5. It uploads the snapshots.
6. It saves the receipts, so that no backup counts before all of them are in the target.

The versions show whether the captures are of one instant, so most backups need no pause.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

import msgspec

from orchestr8.api.storage.backup_status import BackupCost
from orchestr8.backup.restic.messages import BackupRecord, ListRequest, ResticResponse
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS

Version = Annotated[str, msgspec.Meta(max_length=100)]


class VersionQuery(msgspec.Struct, frozen=True):
    volumes: list[str]


class GroupMember(ListRequest, frozen=True, kw_only=True):
    """``version`` is that of the volume's last backup, or "" if it is unknown."""

    name: str
    volume_uid: str
    version: str = ""


class GroupRequest(ListRequest, frozen=True, kw_only=True):
    """``repository`` is any member's, and marks the request as a write to the target."""

    members: list[GroupMember]


class GroupOrder(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``at`` is the master's time. ``repeats`` answers step 4, and ``pause_seconds`` applies to step 2."""

    at: dt.datetime
    repeats: bool = False
    pause_seconds: int = 0


class MemberResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``version`` is from before the capture. Without a ``backup``, the last one has the same data."""

    version: Version
    has_moved: bool = False
    backup: BackupRecord | None = None
    cost: BackupCost = BackupCost()


class GroupReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """After steps 4 and 6, ``members`` has the results by volume, and ``snapshots`` those that were captured so."""

    members: dict[str, MemberResult] = {}
    snapshots: list[str] = []


# A volume whose version cannot be read is missing from the response.
BACKUP_VERSIONS = RpcStream[VersionQuery, None, dict[str, Version]]("backup.versions", MASTERS)
BACKUP_GROUP = RpcStream[GroupRequest, GroupOrder, ResticResponse[GroupReport]]("backup.group", MASTERS)
