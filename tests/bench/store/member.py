"""A master's store as a process, with RPC methods for the load generator: ``python -m tests.bench.store.member``.

It accepts the same arguments and commands as tests/cluster/raft/master.py. The extra methods are bench.write (a batch
of writes, as forwarded by another master), bench.put (client writes on any master), bench.read (linearizable reads) and
bench.watch (watches on many objects).
"""

from __future__ import annotations

import json
import random
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import structlog
import trio

from orchestr8.pki import files, tls_contexts
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.membership.members import RaftSettings
from orchestr8.raft.startup import open_store
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc import server
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.store.command import Txn, decode_batch
from tests.bench.store.pipes import NAMESPACE
from tests.cluster.raft.master import execute, tell
from tests.support.rpc.services import untyped_service


class CountingDisk(DirectoryDisk):
    """A disk that counts journal syncs in ``syncs``."""

    syncs = 0

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        self.syncs += 1
        return super().begin_append(name, offset, data)


class Desk:
    def __init__(self, store: ReplicatedStore) -> None:
        self._store = store

    def service(self) -> RpcService:
        methods = {"bench.write": self._write, "bench.put": self._put, "bench.read": self._read}
        return untyped_service(methods=methods, streams={"bench.watch": self._watch}, roles=(MASTERS,))

    async def _write(self, _peer: RpcPeer, params: Any) -> Any:
        return msgspec.to_builtins(await self._store.proposer.commit_all(params["commands"]))

    async def _put(self, _peer: RpcPeer, params: Any) -> Any:
        """Propose the commands through the current leader, waiting for an election if necessary."""
        answers = []
        for command in params["commands"]:
            (txn,) = decode_batch(b"\x91" + command)
            assert isinstance(txn, Txn)
            answers.append([0, msgspec.to_builtins(await self._store.propose(txn))])
        return answers

    async def _read(self, _peer: RpcPeer, params: Any) -> list[bytes | None]:
        await self._store.read_barrier()
        view = self._store.view()
        objects = [view.stored("ConfigMap", NAMESPACE, name) for name in params["names"]]
        return [each.json if each is not None else None for each in objects]

    async def _watch(self, _peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        """Serve all watchers of a connection from one store watch, as a master does for its nodes."""
        watchers = frozenset(params["names"])
        async with self._store.watch(self._store.revision) as changes:
            await stream.send([b""])  # signal that the watch is open; no later change can be missed
            async for batch in changes:
                documents = [each.after.json for each in batch if each.after is not None and each.key.name in watchers]
                if documents:
                    await stream.send(documents)


async def main(directory: Path, name: str, members: dict[str, str], encrypted: bool) -> None:
    identity = files.load_identity(directory)
    assert identity is not None
    network = TlsNetwork(
        client=tls_contexts.rpc_client(identity.ca_pem, identity), server=tls_contexts.rpc_server(identity)
    )
    service = RpcService()
    disk, rng = CountingDisk(directory / "raft"), random.SystemRandom()
    keys = EncryptionKeys(directory, rng)
    if encrypted:
        keys.ensure_generation(1)
    async with disk:
        settings = RaftSettings(name, members)
        async with open_store(settings, network, EncryptedDisk(disk, keys), rng, service) as store:
            service.include(Desk(store).service())

            async def answer(order: dict[str, Any]) -> None:
                tell(syncs=disk.syncs) if order["do"] == "syncs" else tell(**await execute(store, order))

            async with trio.open_nursery() as nursery:
                await nursery.start(server.serve, network, members[name], service)
                tell(ready=name)
                buffer = b""
                async with trio.lowlevel.FdStream(0) as orders:
                    async for data in orders:
                        *lines, buffer = (buffer + data).split(b"\n")
                        for line in lines:
                            nursery.start_soon(answer, json.loads(line))
                nursery.cancel_scope.cancel()


if __name__ == "__main__":
    structlog.configure(
        processors=[structlog.processors.add_log_level, structlog.processors.LogfmtRenderer()],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )
    trio.run(main, Path(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3]), json.loads(sys.argv[4]))
