"""Messages of the streams ``trash.list`` and ``trash.purge``, and the annotations that undo a deletion. Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.layout import TRASH_FEATURE
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import DELETED, TrashEntry, earlier_uids
from orchestr8.api.storage.volume import PersistentVolume

TRASH_CHECK_SECONDS = 600.0  # how often entries are aged and expired
TRASH_PAGE_ITEMS = 1_000
UNDELETE = "orchestr8.io/undelete"  # claim annotation: the deleted volume whose data the claim waits for
UNDELETE_APPROVAL = "orchestr8.io/undelete-approval"  # claim annotation: see master/volume_rules/deleted_data.py
UNDELETE_ENTRY = "orchestr8.io/undelete-entry"  # volume annotation: the trash entry that its data is taken from


class TrashItem(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """An entry and its present state. A pinned entry holds a snapshot and is never removed automatically."""

    node: str
    entry: TrashEntry
    remaining_seconds: float
    is_pinned: bool = False
    size_bytes: int | None = None
    export: NfsExport | None = None  # if set, ``node`` has only read the entry from there

    @property
    def location(self) -> str:
        return self.export.address if self.export is not None else self.node


class TrashListRequest(msgspec.Struct, frozen=True, kw_only=True):
    """``measure`` asks for sizes, which requires reading every directory. ``export`` selects that export's trash.

    The other fields select entries if they are set.
    """

    measure: bool = False
    export: NfsExport | None = None
    entry: str = ""
    namespace: str = ""
    volumes: frozenset[str] = frozenset()

    def selects(self, entry: TrashEntry) -> bool:
        origin = entry.origin
        is_of_volume = not self.volumes or origin.volume in self.volumes
        return is_of_volume and self.entry in ("", entry.id) and self.namespace in ("", origin.namespace)


class TrashListResponse(msgspec.Struct, frozen=True, kw_only=True):
    """One page. The newest entries come first, because a master reads only a limited number of pages."""

    items: tuple[TrashItem, ...]
    more: bool = False


class TrashPurgeRequest(msgspec.Struct, frozen=True, kw_only=True):
    entry: str
    export: NfsExport | None = None


class TrashSurvey(msgspec.Struct, frozen=True, kw_only=True):
    """The entries that were found, oldest first. ``problems`` says why a node or export may have others."""

    items: tuple[TrashItem, ...] = ()
    problems: dict[str, str] = {}

    def find_deleted(self, volume: str, namespace: str, claim: str) -> TrashItem | None:
        """Return the data that the volume held when it was deleted, but only if its claim had these names.

        Names can be reused, so the caller must also check who owns the data (master/volume_rules/deleted_data.py).
        """
        for item in reversed(self.items):
            origin = item.entry.origin
            if (origin.reason, origin.volume, origin.namespace, origin.claim) == (DELETED, volume, namespace, claim):
                return item
        return None

    def describe_problems(self) -> str:
        return "; ".join(f"{place}: {why}" for place, why in self.problems.items())


def data_uids(volume: PersistentVolume) -> set[str]:
    """Return the volume UIDs under which this volume's data may have been backed up."""
    return {volume.metadata.uid, *earlier_uids(volume)}


def has_trash(node: Node) -> bool:
    """Return False for a node whose worker has never registered."""
    return TRASH_FEATURE in node.status.declared_features
