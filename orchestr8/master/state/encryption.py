"""Keep this master's on-disk state encrypted with the key generation that ClusterSettings specifies.

Each master has its own keys; the settings only name the generation. A master keeps serving while its files are
re-encrypted, and resumes the work after a restart.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Protocol

import msgspec
import trio

from orchestr8.errors import CorruptState
from orchestr8.logs import get_logger
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.protocols import AskMasters
from orchestr8.pki.encryption_keys import FIRST, EncryptionKeys
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService
from orchestr8.store.view import View
from orchestr8.util.wakeup import next_tick

_POLL_SECONDS = 2.0
_RETRY_SECONDS = 30.0  # delay after a failure, such as a full disk

Reencrypt = Callable[[], Awaitable[None]]  # re-encrypts files with the newest key; may raise OSError


class EncryptionAnswer(msgspec.Struct, frozen=True):
    master: str
    generation: int  # see StateEncryption.generation


MASTER_ENCRYPTION = RpcCall[None, EncryptionAnswer]("master.encryption", MASTERS)


class JournalStore(Protocol):
    """The part of ReplicatedStore that starts a new journal segment."""

    def view(self) -> View: ...

    async def begin_segment(self) -> None: ...


class StateEncryption:
    """Re-encryption of files that are unencrypted or use an old key. ``disk`` is encrypted with ``keys``."""

    def __init__(self, disk: EncryptedDisk, keys: EncryptionKeys) -> None:
        self._disk = disk
        self._keys = keys
        self.generation = 0  # every file uses this key generation or a newer one; 0 if some are unencrypted

    async def run(self, store: JournalStore, *other_files: Reencrypt) -> None:
        """Keep all files encrypted with the desired key, forever. ``other_files`` covers other users of the keys."""
        while True:
            wanted = max(self._keys.generation, wanted_generation(store.view()))
            if self.generation == wanted:
                await trio.sleep_until(next_tick(_POLL_SECONDS))
                continue
            try:
                if await self._rotate_to(wanted, store, other_files):
                    self.generation = wanted
                    get_logger().info("on-disk state is encrypted", generation=wanted)
                else:
                    await trio.sleep(_POLL_SECONDS)
            except (OSError, CorruptState) as error:
                get_logger().error("cannot re-encrypt the on-disk state", why=str(error))
                await trio.sleep(_RETRY_SECONDS)

    async def _rotate_to(self, generation: int, store: JournalStore, other_files: Iterable[Reencrypt]) -> bool:
        await trio.to_thread.run_sync(self._keys.ensure_generation, generation)
        if await self._disk.outdated():
            await store.begin_segment()
        done = await self._disk.reencrypt()
        if done:
            for reencrypt in other_files:
                await reencrypt()
            await trio.to_thread.run_sync(self._keys.remove_older)
        return done

    def service(self, me: str) -> RpcService:
        async def handle(_peer: RpcPeer, _params: None) -> EncryptionAnswer:
            return EncryptionAnswer(me, self.generation)

        return RpcService(MASTER_ENCRYPTION.handled_by(handle))

    async def status(self, me: str, view: View, ask_masters: AskMasters) -> dict[str, Any]:
        """Return ``status_json`` for all masters."""
        responses = await ask_masters(MASTER_ENCRYPTION, None)
        generations = {me: self.generation, **{each.master: each.generation for each in responses}}
        return status_json(wanted_generation(view), dict(sorted(generations.items())))


def wanted_generation(view: View) -> int:
    return cluster_settings.cluster_settings(view).spec.security.encryption_key_generation or FIRST


def status_json(wanted: int, reached: Mapping[str, int]) -> dict[str, Any]:
    """Describe the encryption state for `orchestr8 status`, as JSON-compatible data. Pure.

    ``reached`` holds the key generation of each master that responded.
    """
    unencrypted = [name for name, generation in reached.items() if generation == 0]
    behind = [name for name, generation in reached.items() if 0 < generation < wanted]
    line = f"encrypted, key {max(wanted, *reached.values())}"
    if behind:
        line = f"encrypted; {', '.join(behind)} not yet using key {wanted}"
    if unencrypted:
        line = f"not yet encrypted on {', '.join(unencrypted)}"
    return {"keyGeneration": wanted, "masters": dict(reached), "line": line}
