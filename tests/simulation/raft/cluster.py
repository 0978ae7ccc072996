"""Complete stores in one process: real RPC, driver and file formats on a simulated network, disks and clock."""

from __future__ import annotations

import json
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import trio

from orchestr8.errors import Forbidden, OutcomeUnknown, StorageFull, Unavailable
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.membership.members import RaftSettings
from orchestr8.raft.membership.rejoin import run_and_reopen
from orchestr8.raft.startup import open_store
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc import server
from orchestr8.rpc.service import MASTERS, RpcService
from orchestr8.store.command import Key, Put, Txn
from tests.simulation.network import SimNetwork
from tests.simulation.raft.disk import SimDisk


def put(name: str, value: str = "", request_id: str = "") -> Txn:
    """Return a transaction that writes one ConfigMap."""
    data = {"metadata": {"name": name, "namespace": "default"}, "data": {"value": value}}
    return Txn(
        request_id or f"{name}/{value}", (), (Put(Key("ConfigMap", "default", name), json.dumps(data).encode()),)
    )


class Cluster:
    def __init__(
        self,
        size: int,
        random: Random,
        nursery: trio.Nursery,
        network: SimNetwork | None = None,
        keys: EncryptionKeys | None = None,
    ) -> None:
        self.random = random
        self.network = network or SimNetwork(random)
        self.members = {f"m{number}": f"m{number}:7443" for number in range(1, size + 1)}
        self.disks = {name: SimDisk(random) for name in self.members}
        self.stores: dict[str, ReplicatedStore] = {}
        self.encrypted: dict[str, EncryptedDisk] = {}  # the disks as the running masters see them
        self._keys = keys or _one_key()
        self._nursery = nursery
        # called if the disk is full or the master is not a member
        self.cannot_start: Callable[[str, BaseException], None] = _raise
        self._scopes: dict[str, trio.CancelScope] = {}

    def decrypted(self, name: str) -> EncryptedDisk:
        """Return the decrypted view of the disk of ``name``, which must be stopped."""
        return EncryptedDisk(self.disks[name], self._keys)

    async def start(self, *names: str) -> None:
        """Start the masters in ``names`` (default: all) that are not already running."""
        for name in names or [each for each in self.members if each not in self._scopes]:
            if name not in self._scopes:
                await self._nursery.start(self._run, name, self._scope(name))

    def launch(self, *names: str) -> None:
        """Start masters without waiting, because a rejoining master opens its store only after it has a copy."""
        for name in names or list(self.members):
            if name not in self._scopes:
                self._nursery.start_soon(self._run, name, self._scope(name))

    def _scope(self, name: str) -> trio.CancelScope:
        scope = self._scopes[name] = trio.CancelScope()
        return scope

    async def _run(
        self, name: str, scope: trio.CancelScope, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        host = self.network.host(name, [MASTERS], self.members[name], f"system:master:{name}")
        settings = RaftSettings(name, self.members)
        started = False

        async def live() -> None:
            nonlocal started
            service = RpcService()
            disk = self.encrypted[name] = self.decrypted(name)
            async with open_store(settings, host, disk, self.random, service) as store:
                async with trio.open_nursery() as nursery:
                    await nursery.start(server.serve, host, host.address, service)
                    self.stores[name] = store
                    if not started:
                        started = True
                        task_status.started()
                    try:
                        await trio.sleep_forever()
                    finally:
                        if self.stores.get(name) is store:
                            del self.stores[name]

        with scope:
            try:
                await run_and_reopen(live)
            except* (OSError, Forbidden) as failed:
                self.cannot_start(name, failed.exceptions[0])
        if self._scopes.get(name) is scope:  # it exited without being killed
            del self._scopes[name]
            self.network.kill(name)
            self.disks[name].crash()
        if not started:
            task_status.started()

    async def kill(self, *names: str, tear: bool = True) -> None:
        """Simulate a simultaneous power loss on the running masters in ``names``."""
        killed = [name for name in names if name in self._scopes]
        for name in killed:
            self._scopes.pop(name).cancel()
            self.stores.pop(name, None)
            self.network.kill(name)
        await trio.testing.wait_all_tasks_blocked()
        for name in killed:
            self.disks[name].crash(tear=tear)

    def runs(self, name: str) -> bool:
        """Return whether the master's process is running, even if its store is not open yet."""
        return name in self._scopes

    def leader(self) -> str | None:
        """Return the leader with the highest term."""
        leading = [(store.status().term, name) for name, store in self.stores.items() if store.leads]
        return max(leading)[1] if leading else None

    async def wait_leader(self, seconds: float = 10.0) -> str:
        with trio.fail_after(seconds):
            while (leader := self.leader()) is None:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.01)
        return leader

    async def propose(self, name: str, txn: Txn, seconds: float = 5.0) -> int:
        with trio.fail_after(seconds):
            return (await self.stores[name].propose(txn)).revision

    async def converge(self, seconds: float = 20.0) -> str:
        """Wait until all masters have the same digest, and return it."""
        with trio.fail_after(seconds):
            while True:
                stores = list(self.stores.values())
                places = {store.status().applied_index for store in stores}
                ends = {store.status().last_index for store in stores}
                if len(self.stores) == len(self.members) and self.leader() and places == ends and len(places) == 1:
                    break
                await trio.sleep(0.05)
        digests = {store.digest() for store in self.stores.values()}
        assert len(digests) == 1, f"replicas differ at index {places}: {digests}"
        return digests.pop()


def _one_key() -> EncryptionKeys:
    """Return keys that do not use the run's random generator, so that encryption does not change the run."""
    with tempfile.TemporaryDirectory() as directory:
        keys = EncryptionKeys(Path(directory), Random(0))
        keys.ensure_generation(1)
        return keys


def _raise(name: str, error: BaseException) -> None:
    raise error


@asynccontextmanager
async def running(
    size: int = 3, seed: int = 0, random: Random | None = None, keys: EncryptionKeys | None = None, **network: object
) -> AsyncIterator[Cluster]:
    random = random or Random(seed)
    simulated = SimNetwork(random, reports_tcp=True, **network)  # type: ignore[arg-type]
    async with trio.open_nursery() as nursery:
        cluster = Cluster(size, random, nursery, simulated, keys)
        await cluster.start()
        yield cluster
        nursery.cancel_scope.cancel()


EXPECTED = (Unavailable, OutcomeUnknown, StorageFull, trio.TooSlowError)
