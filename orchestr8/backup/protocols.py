"""The interfaces between backups and the rest of a master, and of copy targets. Tests provide fakes for both."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec

from orchestr8.config import BackupSection, MasterSettings, NetworkSection
from orchestr8.errors import Unavailable
from orchestr8.store.command import Result, StageChunk, SwapState, Txn
from orchestr8.store.snapshot import StateDump
from orchestr8.store.view import View

if TYPE_CHECKING:  # a worker needs this module, but not Raft
    from orchestr8.raft.health.stats import RaftStatus


class PausesWrites(Protocol):
    """The interface of raft.admin.WritePauses."""

    async def begin(self, restore_id: str) -> None: ...
    async def end(self, restore_id: str) -> None: ...


class BackupStore(Protocol):
    """The part of raft.store.ReplicatedStore that backups use."""

    @property
    def leads(self) -> bool: ...
    @property
    def revision(self) -> int: ...
    @property
    def write_pauses(self) -> PausesWrites: ...
    def view(self) -> View: ...
    def status(self) -> RaftStatus: ...
    def dump(self) -> StateDump: ...
    async def propose(self, txn: Txn | StageChunk | SwapState) -> Result: ...
    async def read_barrier(self) -> int: ...


@dataclass(frozen=True, slots=True)
class BackupLocation:
    """Where a master's backups and keys are stored.

    It also has the cluster's network ranges, which a backup must include.
    """

    settings: BackupSection
    network: NetworkSection
    directory: Path
    pki: Path

    @classmethod
    def from_settings(cls, settings: MasterSettings) -> BackupLocation:
        """Return the locations of the master with these settings."""
        data = Path(settings.master.data_dir)
        return cls(settings.backup, settings.network, Path(settings.backup.folder or data / "backups"), data / "pki")


class CopyStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of one target. If ``problem`` is "", all copies were present at time ``at``."""

    target: str
    at: dt.datetime | None = None
    problem: str = ""


class CopyTarget(Protocol):
    """A destination for copies of backups. ``address`` is the configured address, without secrets.

    All methods block, so call them in a thread. They raise TargetFailed with a reason for the operator.
    """

    address: str

    def names(self) -> list[str]: ...
    def put(self, file: Path) -> None:
        """Copy a file atomically, replacing any file of the same name."""
        ...

    def delete(self, name: str) -> None: ...


class TargetFailed(Unavailable):
    """A target could not be used. The backup on the master's own disk is not affected."""

    code = "TargetFailed"
