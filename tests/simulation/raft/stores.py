"""Store-level simulation: real RPC, links, driver, files and leadership on a simulated network, disks and clock.

It is slower than tests/simulation/replica and therefore runs fewer seeds. It checks the layers above the replica:
retried requests are applied once, each key is linearizable across all masters, watches have no gaps, only one leader
writes at a time, and the files are recoverable after a crash at any fault point. Replay a seed with `.venv/bin/python
-m tests.simulation store SEED --story`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import trio

from orchestr8 import limits
from orchestr8.raft import faultpoints
from tests.simulation import steady
from tests.simulation.faultpoints import Plan
from tests.simulation.raft.clients import Client, Seen, lead, watch
from tests.simulation.raft.cluster import Cluster, running
from tests.simulation.raft.fault_injection import FaultInjector
from tests.simulation.story import Story, Violation

CLIENTS = 4
_FAULTY_SECONDS = 15.0
_POLL_SECONDS = 0.2
_LIFE_SECONDS = 600.0  # virtual seconds; a longer run counts as a hang


class Life:
    """One seeded run, with the clients' observations and the injected faults."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = Random(seed)
        self.story = Story()
        self.seen = Seen(self.story)
        self.happened: Counter[str] = Counter()
        self.points: Counter[str] = Counter()
        self.digests: dict[int, str] = {}  # applied index -> digest
        self.trace = 0

    def figures(self) -> Counter[str]:
        return self.seen.figures() + Counter(
            {
                **{f"faults: {sort}": count for sort, count in self.happened.items()},
                **{f"points: {point}": count for point, count in self.points.items()},
            }
        )

    async def run(self) -> None:
        with _small_files(self.random):
            async with running(random=self.random, delay_seconds=(0.0005, 0.02)) as cluster:
                async with trio.open_nursery() as nursery:
                    with trio.fail_after(_LIFE_SECONDS):
                        await self._live(cluster, nursery)
                    nursery.cancel_scope.cancel()
                faultpoints.arm(None)
                await cluster.converge(60.0)
                wrongly = {each.name for store in cluster.stores.values() for each in store.status().stale_disks}
                assert not wrongly, f"no disk was put back, and yet these have forgotten something: {wrongly}"
                if not self.seen.judge(cluster.stores["m1"].view(), trio.current_time()).holds:
                    self.happened["gave up"] += 1
                self.trace = cluster.network.trace

    async def _live(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        seen, random = self.seen, self.random
        plan = Plan(cluster.kill, nursery, lambda: random.uniform(0.05, 2.0), seen.record)
        faultpoints.arm(plan.reached)
        for number in range(CLIENTS):
            nursery.start_soon(Client(cluster, number, seen).run)
        for name in cluster.members:
            nursery.start_soon(watch, cluster, name, seen)
            nursery.start_soon(lead, cluster, name, seen)
        nursery.start_soon(watch, cluster, "", seen)
        nursery.start_soon(self._compare_digests, cluster)
        mischief = FaultInjector(cluster, plan, seen)
        cluster.cannot_start = mischief.cannot_start
        await mischief.run(trio.current_time() + _FAULTY_SECONDS)
        mischief.heal()
        await mischief.roster.settle()
        await trio.sleep(3.0)
        self.happened, self.points = mischief.happened, plan.hit

    async def _compare_digests(self, cluster: Cluster) -> None:
        while True:
            for name, store in cluster.stores.items():
                index, digest = store.status().applied_index, store.digest()
                if self.digests.setdefault(index, digest) != digest:
                    raise Violation(f"{name} has another state at index {index} than others had")
            await trio.sleep(_POLL_SECONDS)


@contextmanager
def _small_files(random: Random) -> Iterator[None]:
    """Shrink the snapshot, segment and chunk limits, so that all of them are reached within seconds."""
    small = {
        "LOG_ENTRIES_BEFORE_SNAPSHOT": random.choice((15, 60, 200)),
        "LOG_ENTRIES_KEPT_AFTER_SNAPSHOT": random.choice((0, 5, 20)),
        "JOURNAL_SEGMENT_BYTES": random.choice((1_000, 4_000, 20_000)),
        "SNAPSHOT_CHUNK_BYTES": random.choice((100, 1_000)),
    }
    before = {name: getattr(limits, name) for name in small}
    for name, value in small.items():
        setattr(limits, name, value)
    try:
        yield
    finally:
        for name, value in before.items():
            setattr(limits, name, value)


def run(seed: int) -> Life:
    """Run one seed. Add the event log and the replay command to any exception, including Violation."""
    life = Life(seed)
    try:
        steady.run(life.run, seed)
    except BaseException as error:
        error.add_note(life.story.text())
        error.add_note(f"replay: .venv/bin/python -m tests.simulation store {seed} --story")
        raise
    finally:
        faultpoints.arm(None)
    return life
