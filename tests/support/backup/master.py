"""A master's backup manager without Raft, on a synchronous store and a clock that the test sets."""

from __future__ import annotations

import datetime as dt
import random
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.protocols import BackupLocation
from orchestr8.config import BackupSection, NetworkSection
from orchestr8.errors import Orchestr8Error, Unavailable, from_code
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.trust import Trust
from orchestr8.rpc.methods.nodes import RaftHistory
from orchestr8.store.command import Result, StageChunk, SwapState, Txn, encode_batch
from orchestr8.store.snapshot import StateDump
from orchestr8.store.state import State
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.backup import build
from tests.support.store.build import put, run, txn


class Pause:
    """A fake write pause. ``restores`` holds the IDs of the restores that block user writes."""

    def __init__(self) -> None:
        self.restores: set[str] = set()

    async def begin(self, restore_id: str) -> None:
        await trio.lowlevel.checkpoint()
        self.restores.add(restore_id)

    async def end(self, restore_id: str) -> None:
        await trio.lowlevel.checkpoint()
        self.restores.discard(restore_id)


class LocalStore:
    """A store that applies proposals to ``state``, which several masters may share.

    ``refuse`` returns the error to raise for a command, or None.
    """

    def __init__(self, state: State | None = None, members: tuple[str, ...] = ("m1",)) -> None:
        self.state = state or with_kube_system()
        self.leads = True
        self.quorum = True
        self.history = RaftHistory()
        self.refuse: Callable[[Txn | StageChunk | SwapState], Orchestr8Error | None] = lambda command: None
        self.write_pauses = Pause()
        self._members = {name: f"{name}:7443" for name in members}

    @property
    def revision(self) -> int:
        return self.state.revision

    def view(self) -> View:
        return self.state.view()

    def dump(self) -> StateDump:
        return StateDump(self.state.revision, self.state.dump_for_backup())

    def status(self) -> Any:
        return SimpleNamespace(members=self._members, epoch=self.history.epoch, history=self.history)

    async def propose(self, txn: Txn | StageChunk | SwapState) -> Result:
        await trio.lowlevel.checkpoint()
        refused = self.refuse(txn)
        if refused is not None:
            raise refused
        if isinstance(txn, Txn) and self.write_pauses.restores:
            raise Unavailable("a backup is being restored")
        (result,) = self.state.apply(encode_batch([txn]))
        if result.error:
            raise from_code(result.error, result.message)
        return result

    async def read_barrier(self) -> int:
        await trio.lowlevel.checkpoint()
        if not self.quorum:
            raise Unavailable("no leader")
        return self.revision


class FixedClock(Clock):
    def __init__(self, now: dt.datetime) -> None:
        super().__init__()
        self.time = now

    def now(self) -> dt.datetime:
        return self.time


def with_kube_system() -> State:
    state = build.state()
    run(state, txn(put(Namespace(metadata=ObjectMeta(name="kube-system")))))
    return state


def keeper(
    directory: Path, store: LocalStore, me: str = "m1", clock: Clock | None = None, **settings: Any
) -> BackupManager:
    section = BackupSection(**settings)
    place = BackupLocation(section, NetworkSection(), directory / me / "backups", directory / me / "pki")
    rng = random.Random(me)
    return BackupManager(
        store,
        place,
        Trust(Authorities(build.authority())),
        me,
        clock=clock or FixedClock(build.NOW),
        names=NameGenerator(rng),
        rng=rng,
    )
