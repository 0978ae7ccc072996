"""Keep this master's state on disk encrypted under the key generation that ClusterSettings ask for.

Each master has keys of its own; the settings name the generation that all shall have. A master goes on serving while
its files are rewritten under the new key, and a start in between finishes that. What an older version wrote stays in
the clear as long as an upgrade can be taken back, since that version could not read it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Protocol

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import CorruptState
from orchestr8.logs import get_logger
from orchestr8.master import settings
from orchestr8.pki.encryption_keys import FIRST, EncryptionKeys
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService
from orchestr8.store.view import View
from orchestr8.wakeup import next_tick

ENCRYPTION_METHOD = "master.encryption"
_LOOK_SECONDS = 2.0
_PAUSE_SECONDS = 30.0  # after a failure, such as a full disk

Reencrypt = Callable[[], Awaitable[None]]  # puts files under the newest key, or raises OSError


class EncryptionAnswer(msgspec.Struct, frozen=True):
    """Holds the answer to ``master.encryption``; see Encryption.generation."""

    master: str
    generation: int


class JournalStore(Protocol):
    """Begins a new journal segment, as ReplicatedStore does."""

    def view(self) -> View: ...

    async def begin_segment(self) -> None: ...


class StateEncryption:
    """Rewrites files that have no key or an older one. ``disk`` keeps the files of ``keys``."""

    def __init__(self, disk: EncryptedDisk, keys: EncryptionKeys) -> None:
        self._disk = disk
        self._keys = keys
        self.generation = 0  # all on the disk has a key at least as new; 0: some of it is in the clear

    async def run(self, store: JournalStore, *other_files: Reencrypt) -> None:
        """Keep all files under the wanted key; never returns. ``other_files`` are those of others who use the keys."""
        began = trio.current_time()
        while True:
            wanted = generation_due(self._keys.generation, wanted_generation(store.view()), trio.current_time() - began)
            if self.generation == wanted:
                await trio.sleep_until(next_tick(_LOOK_SECONDS))
                continue
            try:
                if await self._reach(wanted, store, other_files):
                    self.generation = wanted
                    get_logger().info("the state on this disk is encrypted", generation=wanted)
                else:
                    await trio.sleep(_LOOK_SECONDS)
            except (OSError, CorruptState) as error:
                get_logger().error("the state on this disk cannot be encrypted anew", why=str(error))
                await trio.sleep(_PAUSE_SECONDS)

    async def _reach(self, generation: int, store: JournalStore, other_files: Iterable[Reencrypt]) -> bool:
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
        async def show(_peer: RpcPeer, _params: Any) -> Any:
            return msgspec.to_builtins(EncryptionAnswer(me, self.generation))

        return RpcService({ENCRYPTION_METHOD: show}, roles=(MASTERS,))

    async def status(self, me: str, view: View, ask_masters: Callable[[str], Awaitable[list[Any]]]) -> dict[str, Any]:
        """Return what ``status_json`` says of all masters. ``ask_masters``: as WorkerSessions.ask_masters."""
        shown = [msgspec.convert(answer, EncryptionAnswer) for answer in await ask_masters(ENCRYPTION_METHOD)]
        generations = {me: self.generation, **{each.master: each.generation for each in shown}}
        return status_json(wanted_generation(view), dict(sorted(generations.items())))


def wanted_generation(view: View) -> int:
    return settings.cluster_settings(view).spec.security.encryption_key_generation or FIRST


def generation_due(own: int, wanted: int, up_seconds: float) -> int:
    """Return the key generation that this master's files shall have now.

    0: they stay in the clear, as an older version left them.
    """
    if own == 0 and wanted == FIRST and up_seconds < limits.LEVEL_SETTLE_SECONDS:
        return 0
    return max(own, wanted)


def status_json(wanted: int, reached: Mapping[str, int]) -> dict[str, Any]:
    """Describe the encryption for `orchestr8 status`, JSON-able. Pure.

    ``reached``: the generation of each master that answered.
    """
    clear = [name for name, generation in reached.items() if generation == 0]
    behind = [name for name, generation in reached.items() if 0 < generation < wanted]
    line = f"encrypted, key {max(wanted, *reached.values())}"
    if behind:
        line = f"encrypted; {', '.join(behind)} not yet under key {wanted}"
    if clear:
        line = f"in the clear on {', '.join(clear)}, until the upgrade cannot be taken back any more (ten minutes)"
    return {"keyGeneration": wanted, "masters": dict(reached), "line": line}
