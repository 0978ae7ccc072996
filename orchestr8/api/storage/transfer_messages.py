"""Parameters of the streams that replace a volume's data (worker/agent/volumes/transfer.py). Pure."""

from __future__ import annotations

import msgspec

from orchestr8.api.storage.file_notes import FileNotes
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


class ReadRequest(ReplaceRequest, frozen=True, kw_only=True):
    """Parameters of ``volume.read``. ``with_notes`` asks for ArchiveNotes after the last chunk."""

    with_notes: bool = False


class ArchiveNotes(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The files that an archive lacks, and those that were rewritten while it was read from the live files."""

    left_out: FileNotes = FileNotes()
    changed: FileNotes = FileNotes()


class WriteResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The response of ``volume.write``: the archive's size, and the files that the volume did not receive."""

    bytes: int
    left_out: FileNotes = FileNotes()


class UndeleteRequest(ReplaceRequest, frozen=True, kw_only=True):
    """Parameters of ``volume.undelete``. ``entry`` is the ID of a trash entry on the same node."""

    entry: str


class UsageRequest(msgspec.Struct, frozen=True):
    """Parameters of ``volume.usage``. The node reports the first USAGE_PAGE_NAMES volumes that sort after ``after``.

    Released workers ignore ``after``.
    """

    export: NfsExport | None = None
    after: str = ""
