"""Simulation of a backup restore on three masters that are killed and partitioned at random times.

Clients write throughout. The restore must be atomic: either it completed (every object comes from the backup or was
written after the swap) or it had no effect (every acknowledged write is present). An acknowledged restore must have
completed, and a rejected one must have had no effect. Writes acknowledged before the swap must be in the pre-restore
backup. The masters must agree, and every watch must see consecutive revisions until it expires.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from dataclasses import dataclass, field
from random import Random

import trio

from orchestr8 import limits
from orchestr8.backup.directory import BackupEntry
from orchestr8.backup.restore import SWAPPING, RestoreStep, VerifiedDump, put_in_place
from orchestr8.errors import Conflict, Expired, OutcomeUnknown, Unavailable
from orchestr8.store.command import Key
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator
from tests.simulation import steady
from tests.simulation.raft.cluster import EXPECTED, Cluster, put, running
from tests.simulation.story import Violation

_CHUNK_BYTES = 400
_OBJECTS = 30


@dataclass(slots=True)
class Seen:
    """Observations of one run. ``outcome`` is the result reported to the user: done, refused or unknown."""

    outcome: str = ""
    complete: bool = False
    kills: int = 0
    expired: int = 0
    acknowledged: dict[str, int] = field(default_factory=dict)  # object -> revision
    saved: list[dict[str, int]] = field(default_factory=list)  # the same, for each pre-restore backup
    tried: set[str] = field(default_factory=set)


async def _write(cluster: Cluster, number: int, seen: Seen) -> None:
    for step in range(10_000):
        await trio.sleep(cluster.random.uniform(0.01, 0.1))
        if not cluster.stores:
            continue
        name = f"w{number}-{step}"
        seen.tried.add(name)
        store = cluster.random.choice(list(cluster.stores.values()))
        try:
            with trio.fail_after(cluster.random.uniform(0.5, 4.0)):
                result = await store.propose(put(name))
        except EXPECTED:
            continue
        seen.acknowledged[name] = result.revision


async def _watch(cluster: Cluster, name: str, seen: Seen) -> None:
    revision = -1
    while True:
        store = cluster.stores.get(name)
        if store is None:
            await trio.sleep(0.1)
            continue
        revision = store.revision if revision < 0 else revision
        with trio.move_on_after(3.0):
            try:
                async with store.watch(revision) as changes:
                    async for batch in changes:
                        for change in batch:
                            if change.revision != revision + 1:
                                raise Violation(f"a watch on {name} went from {revision} to {change.revision}")
                            revision = change.revision
            except Expired:
                seen.expired += 1
                revision = store.revision


async def _disturb(cluster: Cluster, seen: Seen, restoring: str) -> None:
    """Inject faults. The master ``restoring``, which runs the restore, is killed only in some runs."""
    random = cluster.random
    spared = restoring if random.random() < 0.7 else ""
    while True:
        await trio.sleep(random.uniform(0.01, 0.6))
        leader = cluster.leader()
        victims = [name for name in cluster.stores if name != spared]
        if leader in victims and random.random() < 0.6:
            victims = [leader]
        match random.choice(["kill", "kill", "hand over", "cut", "none"]):
            case "kill" if victims:
                name = random.choice(victims)
                await cluster.kill(name)
                seen.kills += 1
                await trio.sleep(random.uniform(0.05, 2.5))
                await cluster.start()
            case "hand over" if leader is not None:
                await cluster.stores[leader].transfer_leadership()
            case "cut" if victims:
                cluster.network.cut(*random.sample(list(cluster.members), 2))
                await trio.sleep(random.uniform(0.1, 2.0))
                cluster.network.heal()
            case _:
                pass


def _objects(store_view: object) -> dict[str, int]:
    return {each.key.name: each.revision for each in store_view.stored_list("ConfigMap")}  # type: ignore[attr-defined]


async def _life(seed: int) -> Seen:
    seen = Seen()
    random = Random(seed)
    async with running(seed=seed, delay_seconds=(0.0005, 0.02)) as cluster:
        leader = await cluster.wait_leader()
        for number in range(_OBJECTS):
            await cluster.propose(leader, put(f"old-{number}", "x" * random.randint(0, 200), f"old-{number}"))
        source = cluster.stores[leader].dump()
        kept, chunk_bytes = State.load(source.chunks), limits.SNAPSHOT_CHUNK_BYTES
        limits.SNAPSHOT_CHUNK_BYTES = _CHUNK_BYTES  # small chunks give many chances to interrupt
        chunks = list(kept.dump_for_backup())
        limits.SNAPSHOT_CHUNK_BYTES = chunk_bytes

        async def read() -> AsyncGenerator[bytes, None]:
            for chunk in chunks:
                await trio.sleep(random.uniform(0.0, 0.15))
                yield chunk

        async def save() -> BackupEntry:
            with trio.fail_after(5.0):
                await store.read_barrier()  # like BackupManager.create, because a follower may lag
            seen.saved.append(_objects(store.view()))
            await trio.sleep(random.uniform(0.0, 0.3))
            return BackupEntry(name="before", bytes=0)

        async def tell(step: RestoreStep) -> None:
            if step.doing == SWAPPING and random.random() < 0.5:
                await trio.sleep(random.uniform(0.0, 0.5))

        restoring = random.choice(list(cluster.members))
        async with trio.open_nursery() as nursery:
            for number in range(4):
                nursery.start_soon(_write, cluster, number, seen)
            for name in cluster.members:
                nursery.start_soon(_watch, cluster, name, seen)
            await trio.sleep(random.uniform(0.2, 1.0))
            nursery.start_soon(_disturb, cluster, seen, restoring)
            try:
                dump = VerifiedDump(len(chunks), kept.digest(), read)
                store = cluster.stores[restoring]
                await put_in_place(store, dump, save, NameGenerator(random), tell)
                seen.outcome = "done"
            except (Conflict, Unavailable):
                seen.outcome = "refused"
            except OutcomeUnknown:
                seen.outcome = "unknown"
            await trio.sleep(random.uniform(0.0, 2.0))
            nursery.cancel_scope.cancel()
        cluster.network.heal()
        await cluster.start()
        await cluster.converge()
        view = cluster.stores["m1"].view()
        judge(seen, _objects(view), _objects(kept.view()), view.revision)
        if any(view.stored(*Key("ConfigMap", "default", name)) is None for name in _objects(kept.view())):
            raise Violation("an object of the backup, which nobody deleted, is missing")
    return seen


def judge(seen: Seen, restored: dict[str, int], kept: dict[str, int], revision: int) -> None:
    seen.complete = revision >= limits.RESTORE_REVISIONS
    if seen.complete != {"done": True, "refused": False}.get(seen.outcome, seen.complete):
        raise Violation(f"the restore was {seen.outcome}, but the masters stand at revision {revision}")
    for name, written in seen.acknowledged.items():
        lost = name not in restored or restored[name] != written
        if seen.complete and written < limits.RESTORE_REVISIONS:
            if not lost:
                raise Violation(f"{name} of revision {written} is neither in the backup nor of after it")
            if seen.saved[-1].get(name) != written:
                raise Violation(f"{name} was acknowledged at {written}, before the swap, and no backup has it")
        elif lost:
            raise Violation(f"{name} was acknowledged at {written} and is at {restored.get(name)}")
    if any(restored.get(name) != written for name, written in kept.items()):
        raise Violation("an object of the backup is not as it was")
    if strays := restored.keys() - kept.keys() - seen.tried:
        raise Violation(f"nobody wrote {sorted(strays)}")


def run(seed: int) -> Seen:
    """Run one seed. Raise Violation or whatever the code under test raised."""
    return steady.run(lambda: _life(seed), seed)
