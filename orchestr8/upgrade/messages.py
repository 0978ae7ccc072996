"""Define what the leader, a host's roles and root on that host tell each other during an upgrade.

The two ends are of different versions by nature: add fields, but change none.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from orchestr8.release.manifest import VERSION_PATTERN

STREAM = "upgrade.host"  # its params are one Question, and its one message is the answer
MASTER, WORKER = "master", "worker"
PIECE_BYTES = 256 * 1024  # heartbeats share the connection
TRIAL_SECONDS_MIN, TRIAL_SECONDS_MAX = 20, 3600

Version = Annotated[str, msgspec.Meta(pattern=VERSION_PATTERN)]
Offset = Annotated[int, msgspec.Meta(ge=0)]


class AskReport(msgspec.Struct, frozen=True, tag="report"):
    """Asks for a HostReport."""


class ReadPiece(msgspec.Struct, frozen=True, tag="read"):
    """Asks for the piece of a version's file that begins at ``offset``; the answer is empty at its end."""

    version: Version
    offset: Offset


class WritePiece(msgspec.Struct, frozen=True, tag="write"):
    """Brings the next piece of a version's file. Offset 0 begins anew, and an empty piece ends the file."""

    version: Version
    offset: Offset
    data: bytes


class RootRequest(msgspec.Struct, frozen=True, tag="request"):
    """Asks root on the host for something, once for each ``id``.

    ``prepare`` checks and unpacks the file that was received. ``switch`` restarts the roles with that version, and puts
    the old one back unless a ``confirm`` with the same id comes within ``seconds``.
    """

    id: Annotated[str, msgspec.Meta(max_length=200)]
    action: Literal["prepare", "switch", "confirm"]
    version: Version
    seconds: int = 0


Question = AskReport | ReadPiece | WritePiece | RootRequest


class Outcome(msgspec.Struct, frozen=True):
    """Says which request root took last. ``failure`` is why it failed; "" while it is under way, or went well."""

    id: str = ""
    failure: str = ""


class HostReport(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a host as one of its roles sees it.

    - ``version`` is what that role runs.
    - ``host`` is the same for both roles of a host.
    - ``obstacle`` says why the host cannot upgrade itself.
    - ``received`` is the version whose whole file waits for root; ``placed`` are the versions that are unpacked.
    - ``on_trial``: root has switched the version, and has neither kept it nor put the old one back yet.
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
