"""The messages that the leader, a host's roles and root on that host exchange during an upgrade.

The two ends necessarily run different versions, so fields may be added but never changed.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from orchestr8.release.manifest import VERSION_PATTERN

MASTER, WORKER = "master", "worker"
PIECE_BYTES = 256 * 1024  # small, because heartbeats share the connection
TRIAL_SECONDS_MIN, TRIAL_SECONDS_MAX = 20, 3600

Version = Annotated[str, msgspec.Meta(pattern=VERSION_PATTERN)]
Offset = Annotated[int, msgspec.Meta(ge=0)]


class ReportRequest(msgspec.Struct, frozen=True, tag="report"):
    """Request for a HostReport."""


class ReadPiece(msgspec.Struct, frozen=True, tag="read"):
    """Request for the chunk of a version's file at ``offset``. The response is empty at the end of the file."""

    version: Version
    offset: Offset


class WritePiece(msgspec.Struct, frozen=True, tag="write"):
    """The next chunk of a version's file. Offset 0 restarts the transfer, and an empty chunk completes it."""

    version: Version
    offset: Offset
    data: bytes


class RootRequest(msgspec.Struct, frozen=True, tag="request"):
    """A request to root on the host, which executes it once per ``id``.

    ``prepare`` verifies and unpacks the received file. ``switch`` restarts the roles with that version, and rolls back
    unless a ``confirm`` with the same ID arrives within ``seconds``.
    """

    id: Annotated[str, msgspec.Meta(max_length=200)]
    action: Literal["prepare", "switch", "confirm"]
    version: Version
    seconds: int = 0


Question = ReportRequest | ReadPiece | WritePiece | RootRequest


class Outcome(msgspec.Struct, frozen=True):
    """The last request that root accepted. ``failure`` is its error, or "" if it is in progress or succeeded."""

    id: str = ""
    failure: str = ""


class HostReport(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a host, as one of its roles sees it.

    - ``version`` is the version that the role is running.
    - ``host`` identifies the host, and is the same for both of its roles.
    - ``obstacle`` is the reason why the host cannot upgrade itself.
    - ``received`` is the version whose complete file is waiting for root, and ``placed`` lists the unpacked versions.
    - ``on_trial`` means that root has switched versions, and has not yet confirmed or rolled back the switch.
    """

    version: str
    host: str = ""
    architecture: str = ""
    obstacle: str = ""
    free_bytes: int = 0
    received: str = ""
    placed: tuple[str, ...] = ()
    on_trial: bool = False
    outcome: Outcome = Outcome()

    def has_file(self, version: str) -> bool:
        return version == self.received or version in self.placed
