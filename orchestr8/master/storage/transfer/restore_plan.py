"""The plan of a restore, which is also its result."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.storage.file_notes import FileNotes


class RestorePlan(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What a restore does. ``pods`` are restarted."""

    node: str
    previous_node: str
    pods: list[str]
    keeps_data: bool = True  # the command line and the dashboard of 0.3.0 read it
    source: str = ""
    at: dt.datetime | None = None
    until: dt.datetime | None = None  # the claim had the data of ``at`` until then
    gap: str = ""  # says how far that is from the other data of its ``applications``
    applications: list[str] = []
    size_bytes: int | None = None
    note: str = ""  # names the backups that `latest` has passed over
    is_of_earlier_volume: bool = False
    is_of_earlier_namespace: bool = False  # lets the client warn; for a backup, this is inferred from its time
    keeps_files_in: str = ""  # where the present data goes, unless that is the trash of ``previous_node``
    is_replicated: bool = False
    is_moving: bool = False  # the restore will wait for a move, so ``node`` may change
    has_snapshots: bool = False  # they go to the trash with the present data
    changed: FileNotes = FileNotes()
    corrupt: FileNotes = FileNotes()
    left_out: FileNotes = FileNotes()
    remedy: str = ""  # keeps files from changing during later backups
