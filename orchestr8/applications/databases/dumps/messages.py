"""The messages that a master sends on the WebSocket of an import or export.

As with exec, the first byte of a message is its channel. These messages are JSON on channel 3, and an export's data is
on channel 1. The client sends one message on channel 0 for each ``Read`` and ``Ask``, and cancels by disconnecting.
"""

from __future__ import annotations

from typing import Literal

import msgspec

CHUNK_BYTES = 256 * 1024
DataEntry = tuple[int, bool]  # the number of an entry in a dump's directory, and whether it holds large objects


class _Message(msgspec.Struct, frozen=True, rename="camel", tag=str.lower):
    pass


class Open(_Message, frozen=True):
    """Begin the file again. A directory is sent as a tar file, with its table of contents and these ``entries``."""

    entries: tuple[DataEntry, ...] = ()


class Read(_Message, frozen=True):
    """Send the next chunk, of at most CHUNK_BYTES. Only the chunks after the end of the file are empty."""


class Ask(_Message, frozen=True):
    """Reply to continue. The dump has passed its check, and nothing has changed yet."""

    question: Literal["replace", "withoutRestorePoint"]


class Importing(_Message, frozen=True):
    """The import begins. ``restore_point`` undoes it, and is empty if the volume has no snapshots."""

    restore_point: str


class Irreversible(_Message, frozen=True):
    """The import will finish even if the client disconnects."""


class Alive(_Message, frozen=True):
    """Keeps a proxy from closing the connection while the database works."""


class Done(_Message, frozen=True):
    """The superuser can set the ``refused_settings``."""

    warnings: tuple[str, ...] = ()
    refused_settings: tuple[str, ...] = ()


class Failed(_Message, frozen=True):
    """The other fields say what may help: ``hint`` with the superuser's ``admin_sql``, or an option of the import."""

    message: str
    may_have_changed: bool = False
    hint: str = ""
    admin_sql: str = ""
    skip: str = ""
    needs_replace: bool = False


DumpMessage = Open | Read | Ask | Importing | Irreversible | Alive | Done | Failed
