"""Find the data that a claim had at an earlier time: in a snapshot, the trash, a backup or PostgreSQL's archive."""

from __future__ import annotations

import datetime as dt
from contextlib import suppress
from typing import NamedTuple

import msgspec
import trio

from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashEntry
from orchestr8.api.storage.trash_messages import TrashListRequest
from orchestr8.api.storage.volume import DIRECTORY_CREATED, PersistentVolume
from orchestr8.errors import Conflict, NotFound, Unavailable
from orchestr8.limits import PERIODIC_SNAPSHOT_SECONDS
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.storage import listing
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.backups.catalog import list_backups
from orchestr8.master.storage.recovery.history import read_history
from orchestr8.master.storage.transfer.sources import LATEST, is_of_earlier_namespace, present_volume
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.deleted_data import is_in_owning_namespace
from orchestr8.rpc.methods import Params, Received, RpcStream
from orchestr8.rpc.methods.volumes import SNAPSHOT_LIST, SnapshotInfo, SnapshotQuery

_NODE_SECONDS = 120.0


class EarlierClaimData(msgspec.Struct, frozen=True, kw_only=True):
    """The data of ``claim`` as of ``at``. If ``snapshot`` is in a trash ``entry``, that entry is restored first.

    That moves the claim to the ``node`` with the entry.
    """

    claim: str
    at: dt.datetime
    snapshot: str = ""
    entry: TrashEntry | None = None
    node: str = ""
    backup: str = ""
    replays_wal: bool = False

    @property
    def origin(self) -> str:
        if self.replays_wal:
            return "PostgreSQL's archive"
        return "a snapshot" if self.snapshot else "the trash" if self.entry else "a backup"


class FoundSnapshot(NamedTuple):
    info: SnapshotInfo
    entry: TrashEntry | None

    @property
    def at(self) -> dt.datetime:
        """Prefer the master's time, which the history has too."""
        noted = self.info.note.get("time")
        return dt.datetime.fromisoformat(noted) if noted else self.info.created_at


class ClaimVersions:
    """The snapshots and trash entries of every volume that a claim of this name has had. Call ``read`` first."""

    def __init__(self, api: RequesterApi, claim: str) -> None:
        self._api, self._claim = api, claim
        self._volume = present_volume(api.view, api.namespace, claim)
        self._entries: list[TrashEntry] = []
        self._nodes: dict[str, str] = {}  # by the ID of an entry that is on a node's own disk
        self.snapshots: list[FoundSnapshot] = []
        self.unread = ""

    async def read(self) -> ClaimVersions:
        api = self._api
        for volume in api.view.list(PersistentVolume):
            owner = volume.spec.claim_ref
            is_deleted = volume.spec.persistent_volume_reclaim_policy == "Delete"
            is_own = owner is not None and (owner.namespace, owner.name) == (api.namespace, self._claim)
            if is_own and is_deleted and volume != self._volume:
                raise Unavailable(f"a volume of claim {self._claim} is still being deleted or bound: try again")
        if (present := snapshot_volume(api, self._claim)) is not None:
            await self._list(present.node.metadata.name, present.volume.metadata.name, None)
        trash = await survey_trash(api.view, api.deps.sessions, TrashListRequest(namespace=api.namespace))
        self.unread = trash.describe_problems()
        for item in trash.items:
            if (origin := item.entry.origin).claim == self._claim and is_in_owning_namespace(api.view, origin):
                self._entries.append(item.entry)
                self._nodes[item.entry.id] = item.node if origin.layout.export is None else ""
                if origin.layout.fs_type == BTRFS:
                    await self._list(item.node, item.entry.id, item.entry)
        return self

    async def choose(self, at: dt.datetime) -> EarlierClaimData | None:
        """Return the newest data from before the time, or else the volume of that time as it was later left."""
        best = max((each for each in self.snapshots if each.at <= at), key=lambda each: each.at, default=None)
        # A later change would have caused another periodic snapshot.
        if best and (best.info.is_periodic or (at - best.at).total_seconds() <= PERIODIC_SNAPSHOT_SECONDS):
            return self._from_snapshot(best)
        api = self._api
        found = [self._from_snapshot(best)] if best else []
        if read_target(api.view) is not None:
            for each in await list_backups(api.view, api.deps.sessions, api.namespace, self._claim, self._volume):
                is_foreign = is_of_earlier_namespace(api.view, api.namespace, each, self._volume)
                if each.at < at and not each.corrupt and not is_foreign:
                    found.append(EarlierClaimData(claim=self._claim, at=each.at, backup=each.id))
        return max(found, key=lambda each: each.at, default=self._first_trashed_after(at))

    def choose_for_undo(self, point: str, at: dt.datetime, *, had_data: bool = True) -> EarlierClaimData | None:
        """Return the data that a rewind has set aside. A volume without snapshots has gone to the trash whole."""
        if found := next((each for each in self.snapshots if each.info.id == point), None):
            return self._from_snapshot(found)
        if had_data and any(each.at < at for each in self.snapshots):
            raise Conflict(f"claim {self._claim} has no restore point {point}: use --at with a time before that rewind")
        return self._first_trashed_after(at) if had_data else None

    def _first_trashed_after(self, at: dt.datetime) -> EarlierClaimData | None:
        later = (each for each in self._entries if each.trashed_at > at and each.origin.reason in (DELETED, REPLACED))
        return next((self._data(each.trashed_at, each) for each in later), None)

    def _from_snapshot(self, found: FoundSnapshot) -> EarlierClaimData:
        return self._data(found.at, found.entry, found.info.id)

    def _data(self, at: dt.datetime, entry: TrashEntry | None, snapshot: str = "") -> EarlierClaimData:
        node = self._nodes[entry.id] if entry else ""
        return EarlierClaimData(claim=self._claim, at=at, snapshot=snapshot, entry=entry, node=node)

    async def _list(self, node: str, volume: str, entry: TrashEntry | None) -> None:
        listed = await ask_node(
            self._api, node, SNAPSHOT_LIST, SnapshotQuery(volume=volume, entry=entry.id if entry else "")
        )
        self.snapshots += (FoundSnapshot(each, entry) for each in listed.snapshots)


async def find_in_archive(api: RequesterApi, claim: str, at: dt.datetime) -> EarlierClaimData | None:
    """Return PostgreSQL's data of that very second, if it was archiving then. Raises Conflict for a gap."""
    if read_target(api.view) is not None:
        with suppress(NotFound):
            if (point := (await read_history(api.deps, api.identity, api.namespace, [claim])).choose(at)).is_exact:
                return EarlierClaimData(claim=claim, at=point.at, backup=LATEST, replays_wal=True)
    return None


def snapshot_volume(api: RequesterApi, claim: str) -> listing.BoundClaim | None:
    """Return the claim with its volume and node, if it has data and supports snapshots."""
    volume = present_volume(api.view, api.namespace, claim)
    if volume is None or layout_of(volume).fs_type != BTRFS or DIRECTORY_CREATED not in volume.metadata.annotations:
        return None
    return listing.find(api.view, api.namespace, claim)


async def ask_node(
    api: RequesterApi, node: str, method: RpcStream[Params, None, Received], request: Params
) -> Received:
    with trio.move_on_after(_NODE_SECONDS):
        return await call_node(api.deps.sessions, node, method, request)
    raise Unavailable(f"node {node} did not respond within {_NODE_SECONDS:.0f} s")
