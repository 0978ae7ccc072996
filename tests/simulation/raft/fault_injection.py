"""Fault injection for simulated stores: processes, links, disks, and crashes at named fault points."""

from __future__ import annotations

from collections import Counter
from typing import Literal

import trio

from tests.simulation.faultpoints import POINTS, Plan
from tests.simulation.raft.clients import Seen
from tests.simulation.raft.cluster import Cluster
from tests.simulation.raft.roster import CHANGES, LOSSES, Roster

SORTS = {
    "kill": 4,
    "kill all": 2,
    "fault point": 8,
    "cut": 2,
    "one way": 2,
    "isolate": 3,
    "swizzle": 2,
    "reset": 2,
    "slow link": 2,
    "slow disk": 2,
    "full disk": 2,
    "hand over": 2,
}
_ON_DISK = frozenset({"before_journal_sync", "before_segment_switch", "before_snapshot_write", "mid_install"})
_CLAIM_POINTS = ("before_claim", "after_claim")
_PLANNED_AT_ONCE = 4
# before_rename exists only in the real disk; SimDisk.crash covers that case
_PLANNED_POINTS = [point for point in POINTS if point != "before_rename"]


class FaultInjector:
    """Injector of bursts of faults until ``until``. Most bursts first wait for a leader."""

    def __init__(self, cluster: Cluster, plan: Plan, seen: Seen) -> None:
        self.cluster = cluster
        self.plan = plan
        self.record = seen.record
        self.roster = Roster(cluster, seen.record)
        self.happened: Counter[str] = Counter()
        random = cluster.random
        self._sorts = {sort: weight for sort, weight in SORTS.items() if random.random() < 0.7} or {"kill": 1}
        self._sorts |= random.choice((LOSSES, CHANGES, {}))

    async def run(self, until: float) -> None:
        random = self.cluster.random
        while trio.current_time() < until:
            with trio.move_on_after(4.0 if random.random() < 0.8 else 0.0):
                await self.cluster.wait_leader(60.0)
            await trio.sleep(random.uniform(0.1, 1.5))
            for _ in range(random.choice((1, 1, 2, 3))):
                sort = random.choices(list(self._sorts), list(self._sorts.values()))[0]
                await self._one(sort)
                await trio.sleep(random.uniform(0.0, 0.5))
            await trio.sleep(random.uniform(0.0, 2.0))
            if random.random() < 0.8:
                self.heal()
                self.cluster.launch()

    def heal(self) -> None:
        self.record("links and disks are mended")
        self.cluster.network.heal()
        self.plan.planned.clear()
        for name, disk in self.cluster.disks.items():
            if disk.fail_next_sync:
                self.roster.not_lost_after_all(name)
            disk.heal()

    def cannot_start(self, name: str, error: BaseException) -> None:
        """Record that a master exited because of a full disk, an early failed sync, or not being a member."""
        self.record("the process of {} ends: {}", name, error)
        self.happened["process ended"] += 1
        self.roster.not_lost_after_all(name)

    async def _one(self, sort: str) -> None:
        cluster, network, random = self.cluster, self.cluster.network, self.cluster.random
        names = list(cluster.members)
        leader = cluster.leader()
        name = leader if leader is not None and random.random() < 0.5 else random.choice(names)
        other = random.choice([each for each in names if each != name])
        disk = cluster.disks[name]
        if sort in LOSSES or sort in CHANGES:
            self.record("{}: {}", sort, name)
            self.happened[sort] += await self.roster.happen(sort, name)
            return
        self.happened[sort] += 1
        if sort not in ("fault point", "kill all", "swizzle"):
            self.record("{}: {}", sort, f"{name} {other}" if sort in ("cut", "one way", "reset", "slow link") else name)
        match sort:
            case "kill":
                await cluster.kill(name)
                if random.random() < 0.5:
                    await trio.sleep(random.uniform(0.05, 1.0))
                    cluster.launch(name)
            case "kill all":
                self.record("all masters lose power")
                await cluster.kill(*names)
            case "fault point":
                self._plan(name)
                await self._provoke_claim(name)
            case "cut":
                network.cut(name, other)
            case "one way":
                network.cut_one_way(name, other)
            case "isolate":
                network.isolate(name, names)
            case "swizzle":
                await self._swizzle(names)
            case "reset":
                network.reset(name, other)
            case "slow link":
                network.slow(name, other, random.uniform(0.05, 1.0), random.uniform(0.5, 3.0))
            case "slow disk":
                disk.slow_until = trio.current_time() + random.uniform(0.1, 1.5)
            case "full disk":
                disk.full = True
            case "hand over" if name in cluster.stores:
                with trio.move_on_after(2.0):
                    await cluster.stores[name].transfer_leadership()

    def _plan(self, name: str) -> None:
        """Plan faults at several points at once, so that a few runs cover all points although most are rarely hit."""
        for point in self.cluster.random.sample(_PLANNED_POINTS, _PLANNED_AT_ONCE):
            actions: tuple[Literal["crash", "wait", "full"], ...] = ("crash", "crash", "wait")
            if point in _ON_DISK:
                actions += ("full",)
            self.plan.planned[point, name] = self.cluster.random.choice(actions)

    async def _provoke_claim(self, name: str) -> None:
        """Make ``name`` the leader if a fault awaits its claim, because it would rarely win an election in time."""
        leader = self.cluster.leader()
        if leader not in (None, name) and any((point, name) in self.plan.planned for point in _CLAIM_POINTS):
            with trio.move_on_after(2.0):
                await self.cluster.stores[leader].transfer_leadership(avoid=self.cluster.members.keys() - {name})

    async def _swizzle(self, names: list[str]) -> None:
        """Cut random one-way links one at a time, then restore them in a different order."""
        network, random = self.cluster.network, self.cluster.random
        ways = [(one, other) for one in names for other in names if one != other]
        ways = random.sample(ways, random.randint(2, len(ways)))
        for way in ways:
            self.record("swizzle: {} -> {} down", *way)
            network.cut_one_way(*way)
            await trio.sleep(random.uniform(0.02, 0.3))
        for way in random.sample(ways, len(ways)):
            self.record("swizzle: {} -> {} up", *way)
            network.repair_one_way(*way)
            await trio.sleep(random.uniform(0.02, 0.5))
