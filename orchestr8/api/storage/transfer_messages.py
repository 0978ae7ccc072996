"""Parameters of the streams that replace a volume's data (worker/agent/volumes/transfer.py). Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import TrashOrigin

USAGE_PAGE_NAMES = 1_000


class ReplaceRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The volume to replace. A released master sends only ``name``.

    ``origin`` labels the present data in the trash. If ``data_is_missing``, pods need not be stopped first.
    """

    name: str
    layout: VolumeLayout = VolumeLayout()
    origin: TrashOrigin | None = None
    data_is_missing: bool = False


class UndeleteRequest(ReplaceRequest, frozen=True, kw_only=True):
    """Parameters of ``volume.undelete``. ``entry`` is the ID of a trash entry on the same node."""

    entry: str


class UsageRequest(msgspec.Struct, frozen=True):
    """Parameters of ``volume.usage``. The node reports the first USAGE_PAGE_NAMES volumes that sort after ``after``.

    Released workers ignore ``after``.
    """

    export: NfsExport | None = None
    after: str = ""
