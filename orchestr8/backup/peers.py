"""Queries the other masters about backups, with ``backup.features`` and ``backup.list``.

A restore appends log entries that older versions cannot read, so every master must support them first. A reachable
master is asked directly. For an unreachable master, the features that it last recorded in the state are used.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager

import msgspec
import trio

from orchestr8 import __version__
from orchestr8.backup import key_sync
from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.manager import BackupManager
from orchestr8.errors import Conflict, DeadlineExceeded, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods import Empty, Response, RpcCall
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


FEATURES = RpcCall[Empty, MasterFeatures]("backup.features", MASTERS)
LIST = RpcCall[Empty, MasterBackups]("backup.list", MASTERS)


class BackupPeers:
    """Client and server for the backup RPCs between masters. ``dial(address)`` opens a connection."""

    def __init__(self, keeper: BackupManager, dial: Dial) -> None:
        self._manager = keeper
        self._dial = dial

    def service(self) -> RpcService:
        return RpcService(FEATURES.handled_by(self._serve_features), LIST.handled_by(self._serve_list))

    async def check_restore(self) -> None:
        """Raise Conflict unless every master can take part in a restore."""
        responses = await self._call_all(FEATURES)
        answered = {name: _features(response) for name, response in responses.items()}
        view = self._manager.store.view()
        recorded = {name: key_sync.master_features(view, name) for name in responses}
        problems = restore_obstacles(answered, recorded)
        if problems:
            raise Conflict("; ".join(problems))

    async def list(self) -> list[MasterBackups]:
        """Return the backups of every master, this one first."""
        backups = [MasterBackups(master=self._manager.me, entries=tuple(await self._manager.entries()))]
        for name, response in sorted((await self._call_all(LIST)).items()):
            if isinstance(response, Orchestr8Error):
                backups.append(MasterBackups(master=name, problem=response.message))
            else:
                backups.append(response)
        return backups

    async def _call_all(self, method: RpcCall[None, Response]) -> dict[str, Response | Orchestr8Error]:
        """Call every other master, and return the response or error of each."""
        responses: dict[str, Response | Orchestr8Error] = {}

        async def call_master(name: str, address: str) -> None:
            responses[name] = Unavailable(f"{name} is not responding")
            with trio.move_on_after(_RESPONSE_TIMEOUT_SECONDS):
                try:
                    async with self._dial(address) as connection:
                        responses[name] = await method.call(connection, None)
                except Orchestr8Error as error:
                    responses[name] = error

        async with trio.open_nursery() as nursery:
            for name, address in self._manager.members().items():
                if name != self._manager.me:
                    nursery.start_soon(call_master, name, address)
        return responses

    async def _serve_features(self, peer: RpcPeer, params: None) -> MasterFeatures:
        return MasterFeatures(__version__, frozenset(key_sync.FEATURES))

    async def _serve_list(self, peer: RpcPeer, params: None) -> MasterBackups:
        return MasterBackups(master=self._manager.me, entries=tuple(await self._manager.entries()))


def restore_obstacles(
    answered: Mapping[str, MasterFeatures | bool | None], recorded: Mapping[str, frozenset[str]]
) -> list[str]:
    """Return the reasons why a restore is impossible, one for each master that cannot take part.

    ``answered`` has each master's response: None if it is unreachable, and False if it does not implement the method.
    """
    problems = []
    for name, features in sorted(answered.items()):
        if isinstance(features, MasterFeatures):
            if key_sync.RESTORE not in features.features:
                problems.append(
                    f"master {name} runs version {features.version}, which cannot restore: upgrade it first"
                )
        elif features is False:
            problems.append(f"master {name} runs an older version, which cannot restore: upgrade it first")
        elif key_sync.RESTORE not in recorded.get(name, frozenset()):
            problems.append(
                f"master {name} is unreachable, and it is not known whether its version can restore: start it, or "
                "remove it from the cluster"
            )
    return problems


def _features(response: MasterFeatures | Orchestr8Error) -> MasterFeatures | bool | None:
    if isinstance(response, Unavailable | OutcomeUnknown | DeadlineExceeded):
        return None
    return False if isinstance(response, Orchestr8Error) else response
