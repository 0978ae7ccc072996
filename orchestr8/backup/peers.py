"""Lists the backups of the other masters."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

import msgspec
import trio

from orchestr8 import __version__
from orchestr8.backup import key_sync
from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.manager import BackupManager
from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods import Empty, RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService

_RESPONSE_TIMEOUT_SECONDS = 3.0
Dial = Callable[[str], AbstractAsyncContextManager[RpcConnection]]


class MasterFeatures(msgspec.Struct, frozen=True):
    version: str
    features: frozenset[str]


class MasterBackups(msgspec.Struct, frozen=True, kw_only=True):
    """The backups of one master. ``problem`` is the reason why they could not be listed, or ""."""

    master: str
    entries: tuple[BackupEntry, ...] = ()
    problem: str = ""


FEATURES = RpcCall[Empty, MasterFeatures]("backup.features", MASTERS)  # a 0.3.0 master asks before a restore
LIST = RpcCall[Empty, MasterBackups]("backup.list", MASTERS)


class BackupPeers:
    """Client and server for the backup RPCs between masters. ``dial(address)`` opens a connection."""

    def __init__(self, keeper: BackupManager, dial: Dial) -> None:
        self._manager = keeper
        self.dial = dial

    def service(self) -> RpcService:
        return RpcService(FEATURES.handled_by(self._serve_features), LIST.handled_by(self._serve_list))

    async def list(self) -> list[MasterBackups]:
        """Return the backups of every master, this one first."""
        own = MasterBackups(master=self._manager.me, entries=tuple(await self._manager.entries()))
        others: dict[str, MasterBackups] = {}

        async def ask_master(name: str, address: str) -> None:
            others[name] = MasterBackups(master=name, problem=f"{name} is not responding")
            with trio.move_on_after(_RESPONSE_TIMEOUT_SECONDS):
                try:
                    async with self.dial(address) as connection:
                        others[name] = await LIST.call(connection, None)
                except Orchestr8Error as error:
                    others[name] = MasterBackups(master=name, problem=error.message)

        async with trio.open_nursery() as nursery:
            for name, address in self._manager.members().items():
                if name != self._manager.me:
                    nursery.start_soon(ask_master, name, address)
        return [own, *(others[name] for name in sorted(others))]

    async def _serve_features(self, peer: RpcPeer, params: None) -> MasterFeatures:
        return MasterFeatures(__version__, frozenset(key_sync.FEATURES))

    async def _serve_list(self, peer: RpcPeer, params: None) -> MasterBackups:
        return MasterBackups(master=self._manager.me, entries=tuple(await self._manager.entries()))
