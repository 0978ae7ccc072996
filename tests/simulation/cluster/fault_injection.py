"""Random faults (masters, workers, links, disks, clocks) and user actions for a simulated cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from orchestr8.api.workloads.stateful import StatefulSet
from tests.simulation.cluster import checks
from tests.simulation.cluster.client import Client
from tests.simulation.cluster.world import SimMaster, World

_USER_SECONDS = 10


class ClusterFaults:
    def __init__(self, world: World, client: Client) -> None:
        self.world = world
        self.client = client
        self.random = world.random
        self.losing: tuple[SimMaster, str] | None = None  # the master that lost its data, and its previous member ID
        self._sorts: dict[str, Callable[[], Awaitable[None]]] = {
            "kill a master": self._kill_master,
            "kill a master at once and start it": self._restart_master,
            "start the masters that are down": self._start_masters,
            "all masters lose power": self._all_masters_lose_power,
            "cut somebody off": self._cut_somebody_off,
            "cut one way": self._cut_one_way,
            "swizzle the masters' links": self._swizzle,
            "slow link": self._slow_link,
            "heal the network": self._heal_network,
            "full disk": self._fill_disk,
            "slow disk": self._slow_disk,
            "an fsync fails": self._fail_sync,
            "a master's disk is lost": self._lose_disk,
            "a clock is set an hour wrong": self._step_clock,
            "restart a worker's process": self._restart_worker,
            "a worker loses power": self._worker_loses_power,
            "a worker is starved of the processor": self._starve_worker,
            "kill a container": self._kill_container,
            "delete a pod": self._delete_pod,
            "scale": self._scale,
            "roll to another image": self._roll,
            "scale the stateful set": self._scale_ordered,
            "roll the stateful set": self._roll_ordered,
        }

    async def one(self) -> None:
        sort = self.random.choice(list(self._sorts))
        self.world.happened[sort] += 1
        self.world.record(sort)
        await self._sorts[sort]()

    async def repair(self) -> None:
        world = self.world
        world.record("everything is mended")
        world.heal()
        for master in world.masters.values():
            master.disk.heal()
            master.clock.step_seconds = 0.0
        await self._start_masters()
        for worker in world.workers.values():
            if not worker.running:
                await worker.start()

    # -- masters -----------------------------------------------------------------------------------------------
    def _some_master(self) -> SimMaster:
        master = self.random.choice(list(self.world.masters.values()))
        self.world.record(f"  {master.name}")
        return master

    async def _kill_master(self) -> None:
        running = [master for master in self.world.masters.values() if master.running]
        if len(running) == len(self.world.masters):
            victim = self.random.choice(running)
            self.world.record(f"  {victim.name}")
            await victim.kill()

    async def _restart_master(self) -> None:
        master = self._some_master()
        if master.running:
            await master.kill()
        master.launch()

    async def _start_masters(self) -> None:
        for master in self.world.masters.values():
            if not master.running:
                self.world.record(f"  {master.name} starts")
                master.launch()

    async def _all_masters_lose_power(self) -> None:
        for master in self.world.masters.values():
            if master.running:
                await master.kill()
        await trio.sleep(self.random.uniform(0.1, 20.0))
        await self._start_masters()

    async def _fill_disk(self) -> None:
        disk = self._some_master().disk
        disk.full = True
        await trio.sleep(self.random.uniform(0.5, 10.0))
        disk.full = False

    async def _slow_disk(self) -> None:
        self._some_master().disk.slow_until = trio.current_time() + self.random.uniform(0.5, 3.0)

    async def _fail_sync(self) -> None:
        master = self._some_master()
        if self._may_lose(master):
            master.disk.fail_next_sync = True

    async def _lose_disk(self) -> None:
        master = self._some_master()
        if self._may_lose(master):
            if master.running:
                await master.kill()
            master.disk.lose()
            master.launch()

    def _may_lose(self, master: SimMaster) -> bool:
        """Return whether a master may lose its data now.

        No cluster survives data loss on a majority, so the previously affected master must be a voter again first.
        """
        members = next((store.members() for store in self.world.stores() if store.leads), None)
        if members is None or len(members.voters) < len(self.world.masters):
            return False
        if self.losing is not None and members.members[self.losing[0].name].id == self.losing[1]:
            return False
        self.losing = (master, members.members[master.name].id)
        return True

    async def _step_clock(self) -> None:
        self._some_master().clock.step_seconds = self.random.choice((-3600.0, 3600.0))

    # -- links -------------------------------------------------------------------------------------------------
    async def _cut_somebody_off(self) -> None:
        everybody = [*self.world.masters, *self.world.workers]
        victim = self.random.choice(everybody)
        self.world.record(f"  {victim}")
        self.world.network.isolate(victim, everybody)

    async def _cut_one_way(self) -> None:
        one, other = self.random.sample([*self.world.masters, *self.world.workers], 2)
        self.world.record(f"  {one} -> {other}")
        self.world.network.cut_one_way(one, other)

    async def _swizzle(self) -> None:
        """Cut random one-way links one at a time, then restore them in a different order."""
        names = list(self.world.masters)
        ways = [(one, other) for one in names for other in names if one != other]
        ways = self.random.sample(ways, self.random.randint(2, len(ways)))
        for way in ways:
            self.world.network.cut_one_way(*way)
            await trio.sleep(self.random.uniform(0.05, 1.0))
        for way in self.random.sample(ways, len(ways)):
            self.world.network.repair_one_way(*way)
            await trio.sleep(self.random.uniform(0.05, 1.0))

    async def _slow_link(self) -> None:
        one, other = self.random.sample([*self.world.masters, *self.world.workers], 2)
        self.world.record(f"  {one} -> {other}")
        self.world.network.slow(one, other, self.random.uniform(0.05, 1.0), self.random.uniform(1.0, 5.0))

    async def _heal_network(self) -> None:
        self.world.heal()

    # -- workers and user actions ------------------------------------------------------------------------------
    async def _restart_worker(self) -> None:
        worker = self.random.choice([*self.world.workers.values()])
        self.world.record(f"  {worker.name}")
        if worker.running:
            await worker.kill()
        await trio.sleep(self.random.uniform(0.0, 2.0))
        await worker.start()

    async def _worker_loses_power(self) -> None:
        worker = self.random.choice([*self.world.workers.values()])
        self.world.record(f"  {worker.name}")
        await worker.lose_power()

    async def _starve_worker(self) -> None:
        worker = self.random.choice([*self.world.workers.values()])
        self.world.record(f"  {worker.name}")
        worker.starve()

    async def _kill_container(self) -> None:
        for worker in self.world.workers.values():
            for sandbox in await checks.live_sandboxes(worker):
                self.world.record(f"  {sandbox.containers[0].name} of {sandbox.pod_uid} on {worker.name}")
                worker.runtime.kill(sandbox.containers[0].id)
                return

    async def _delete_pod(self) -> None:
        self.world.record(f"  {await self.client.delete_a_pod()}")

    async def _scale(self) -> None:
        replicas = self.random.randint(1, 8)
        self.world.record(f"  to {replicas}")
        with trio.move_on_after(_USER_SECONDS):
            await self.client.scale("web", replicas)

    async def _roll(self) -> None:
        with trio.move_on_after(_USER_SECONDS):
            await self.client.set_image("web", f"registry/web:{self.random.randint(2, 9)}")

    async def _scale_ordered(self) -> None:
        replicas = self.random.randint(0, 3)
        self.world.record(f"  to {replicas}")
        with trio.move_on_after(_USER_SECONDS):
            await self.client.scale(checks.ORDERED, replicas, StatefulSet)

    async def _roll_ordered(self) -> None:
        with trio.move_on_after(_USER_SECONDS):
            image = f"registry/web:{self.random.randint(2, 9)}"
            await self.client.set_image(checks.ORDERED, image, StatefulSet)
