"""Run procedures with the real command line, three masters with real Raft, and two workers with real agents.

    async with simulated_cluster(tmp_path) as cluster:
        cluster.push("registry.test/shop:1")
        for step in cluster.every_step():
            async with cluster.killing_leader_at(step):
                await cluster.run(f"deploy --image registry.test/shop:1 -e STEP={step}")

It needs a virtual clock and the fixture ``inline_threads``. Under ``steady.run``, the seed determines the whole run.
"""

from __future__ import annotations

import hashlib
import itertools
import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import click.testing
import msgspec
import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.pods.pod import Pod
from orchestr8.backup import key_sync, recovery_keys
from orchestr8.errors import Unavailable
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.operations.writes import FencedStore
from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY, BackupTarget
from orchestr8.store.command import Result, Txn
from orchestr8.store.view import View
from orchestr8.worker.runtime.image_store import Image
from tests.fakes.images import PublishedImage
from tests.simulation.cluster import queries
from tests.simulation.cluster.world import SimMaster, World
from tests.simulation.procedures.storage import SimStorage
from tests.support.problems.operator import Operator
from tests.support.seeds import FIRST_SEED

SERVER = "trap 'exit 0' TERM; serve"
_WAIT_SECONDS = 120


class SimulatedCluster(Operator):
    """An operator who can also publish images, read the volumes and kill the leader.

    A *step* is the moment after a write of an operation, whether to its own record or to another object.
    """

    def __init__(self, world: World, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(world, home, monkeypatch)
        self.storage = SimStorage(world, monkeypatch)
        self.kills = 0
        self.on_step: Callable[[], None] = lambda: None
        self._steps_left: int | None = None
        self._dead: list[SimMaster] = []
        propose = FencedStore.propose

        async def propose_and_count(store: FencedStore, txn: Txn) -> Result:
            result = await propose(store, txn)
            self.on_step()
            await self._count_step()
            return result

        monkeypatch.setattr(FencedStore, "propose", propose_and_count)

    @property
    def view(self) -> View:
        return queries.view_of(self.world)

    def pods(self, prefix: str = "", namespace: str | None = "default") -> list[Pod]:
        """Return the pods whose names have the prefix, unless they are terminating."""
        pods = self.view.list(Pod, namespace)
        return [each for each in pods if each.metadata.name.startswith(prefix) and not each.metadata.deletion_timestamp]

    def variables(self, workload: Any) -> dict[str, str]:
        """Return the variables of a workload's first container, with the values that its Secrets hold."""
        found = {}
        for each in workload.spec.template.spec.containers[0].env:
            key = each.value_from and each.value_from.secret_key_ref
            secret = key and self.view.get(Secret, workload.metadata.namespace, key.name)
            found[each.name] = secret.data[key.key].decode() if secret else each.value
        return found

    async def wait_for(self, what: str, find: Callable[[], Any]) -> Any:
        """Return the first true result of ``find``."""
        await queries.until(self.world, _WAIT_SECONDS, what, lambda _: find())
        return find()

    async def attempt(self, line: str, stdin: str = "") -> click.testing.Result:
        """Run a command. If its master dies before naming the operation, follow that if it exists, or else retry."""
        known, kills = {each.name for each in operations_in(self.view)}, self.kills
        result = await super().attempt(line, stdin)
        if self.kills == kills or not re.match(r"error: the connection to \S+ was lost", result.stderr):
            return result
        store = (await self.wait_for("another master leads", self._find_leader)).deps.store
        await store.read_barrier()
        for each in operations_in(store.view()):
            if each.name not in known and not each.is_automatic:
                line = f"rollout follow {each.name} -n {each.namespace}"
        return await super().attempt(line, stdin)

    async def attempt_once(self, line: str, stdin: str = "") -> click.testing.Result:
        """Run a command, and neither follow nor repeat it if its master dies."""
        return await super().attempt(line, stdin)

    async def fail(self, line: str, exit_code: int = 1) -> str:
        """Run a command that must fail, and return its output and errors on one line."""
        result = await self.attempt(line)
        assert result.exit_code == exit_code, f"{line}: {result.output}"
        return " ".join(result.output.split())

    def push(
        self, tag: str, script: str = SERVER, check: ImageHealthCheck | None = None, volumes: tuple[str, ...] = ()
    ) -> str:
        """Point a tag at an image that runs a script of tests/fakes/processes.py, and return the tag."""
        digest = f"sha256:{hashlib.sha256(repr((tag, script, check, volumes)).encode()).hexdigest()}"
        image = Image(id=digest[::-1][:64], names=(tag,), size_bytes=1_000_000, volumes=volumes, digest=digest)
        for worker, name in itertools.product(self.world.workers.values(), (tag, tag.rpartition(":")[0])):
            published = PublishedImage(image, ("sh", "-c", script), check)
            worker.runtime.images.published |= {tag: published, f"{name}@{digest}": published}
            worker.runtime.images.tags[tag] = digest
        return tag

    async def set_backup_target(self) -> None:
        """`backup target set` would also copy the masters' own backups, which the simulation does not have."""
        target = msgspec.json.encode(BackupTarget(address="file:///target", since=self.world.clock.now())).decode()
        metadata = {"name": TARGET_KEY.name, "namespace": TARGET_KEY.namespace}
        await self.apply(
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {TARGET_FIELD: target}}
        )

    # -- killing the leader --

    async def kill_leader(self) -> None:
        """Cut the power of the leader's host until ``restart_masters`` is called."""
        leader = await self.wait_for("a master leads", self._find_leader)
        self._dead.append(leader)
        self.kills += 1
        await leader.kill()

    async def restart_masters(self) -> None:
        """Start the killed masters, and wait until they have caught up."""
        while self._dead:
            if len(self.world.masters) > 1:
                await self.wait_for("another master leads", self._find_leader)
            await (master := self._dead.pop()).start()
            await master.deps.store.read_barrier()

    @asynccontextmanager
    async def killing_leader_at(self, step: int) -> AsyncIterator[None]:
        """Kill the leader at a step of the block, if it has that many, and restart the master afterwards."""
        self._steps_left = step
        try:
            yield
        except BaseException as error:
            error.add_note(f"the leader was to be killed at step {step}")
            raise
        finally:
            self._steps_left = None
        await self.restart_masters()

    def every_step(self) -> Iterator[int]:
        """Yield 1, 2, ... for ``killing_leader_at``, until a procedure ends before its step."""
        for step in itertools.count(1):
            kills = self.kills
            yield step
            if self.kills == kills:
                return

    def _find_leader(self) -> SimMaster | None:
        running = (each for each in self.world.masters.values() if each.running and each.deps is not None)
        return next((each for each in running if each.deps.store.leads), None)

    async def _count_step(self) -> None:
        if self._steps_left is None:
            return
        self._steps_left -= 1
        if self._steps_left == 0:
            self.world.nursery.start_soon(self.kill_leader)  # this task dies with the master
            await trio.sleep(0.001)
            raise Unavailable("this master is dead")  # only reached if the write is shielded from cancellation


@asynccontextmanager
async def simulated_cluster(
    home: Path,
    seed: int = FIRST_SEED + 1,
    masters: int = 3,
    prepare: Callable[[SimulatedCluster, pytest.MonkeyPatch], object] = lambda cluster, monkeypatch: None,
    workers: int = 2,
) -> AsyncIterator[SimulatedCluster]:
    """Run a cluster for the duration of the block.

    ``home`` receives the files of the command line. ``prepare`` is called before any host starts.
    """
    with pytest.MonkeyPatch.context() as monkeypatch:
        async with trio.open_nursery() as nursery:
            world = World(seed, nursery, masters=masters, workers=workers)
            cluster = SimulatedCluster(world, home, monkeypatch)
            prepare(cluster, monkeypatch)
            await world.start()
            await cluster.wait_for("a master has set up the cluster", lambda: key_sync.may_publish(cluster.view))
            await _publish_recovery_key(world)
            await cluster.wait_for("the workers have joined", lambda: len(cluster.view.stored_list("Node")) == workers)
            await cluster.run("wait node --all --for condition=Ready")
            yield cluster
            nursery.cancel_scope.cancel()


async def _publish_recovery_key(world: World) -> None:
    """Releases encrypt their state with this key. A real master publishes it from its backup directory."""
    deps, key = world.api()[0], recovery_keys.new(world.random)
    await deps.store.propose(key_sync.publish_key(queries.view_of(world), key, deps.names.uid(), deps.clock.now()))
