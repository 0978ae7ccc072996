"""Messages of the streams ``trash.list`` and ``trash.purge``, and the annotations that undo a deletion. Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.layout import TRASH_FEATURE
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import DELETED, TrashEntry

TRASH_CHECK_SECONDS = 600.0  # how often entries are aged and expired
UNDELETE = "orchestr8.io/undelete"  # claim annotation: the deleted volume whose data the claim waits for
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
    """``measure`` asks for sizes, which requires reading every directory. ``export`` selects that export's trash."""

    measure: bool = False
    export: NfsExport | None = None


class TrashListResponse(msgspec.Struct, frozen=True, kw_only=True):
    items: tuple[TrashItem, ...]


class TrashPurgeRequest(msgspec.Struct, frozen=True, kw_only=True):
    entry: str
    export: NfsExport | None = None


class TrashSurvey(msgspec.Struct, frozen=True, kw_only=True):
    """The entries of all nodes that responded, oldest first. ``problems`` says why each other node did not."""

    items: tuple[TrashItem, ...] = ()
    problems: dict[str, str] = {}

    def find_deleted(self, volume: str, namespace: str, claim: str) -> TrashItem | None:
        """Return the data that the volume held when it was deleted, but only if it belonged to this claim.

        Anyone who may create a claim can name any volume, so this comparison keeps data inside its namespace.
        """
        for item in reversed(self.items):
            origin = item.entry.origin
            if (origin.reason, origin.volume, origin.namespace, origin.claim) == (DELETED, volume, namespace, claim):
                return item
        return None


def has_trash(node: Node) -> bool:
    return TRASH_FEATURE in node.status.declared_features
