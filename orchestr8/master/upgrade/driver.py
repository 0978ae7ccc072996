"""Run an upgrade while this master leads: look, decide (decide.py), store the record, then tell the hosts."""

from __future__ import annotations

from collections.abc import Hashable

import trio
from msgspec.structs import replace

from orchestr8.errors import DeadlineExceeded, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master import watching
from orchestr8.master.upgrade import record
from orchestr8.master.upgrade.decide import Copy, NextSteps, Observation, after_restore, decide
from orchestr8.master.upgrade.hosts import ClusterHosts
from orchestr8.master.upgrade.record import AWAY, DONE, Target, Upgrade
from orchestr8.names import NameGenerator
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.upgrade.messages import MASTER, RootRequest

_LOOK_SECONDS = 1.0
_RETURN_SECONDS = 5.0  # while only hosts that are away are left


class Stopwatches:
    """Tells for how long a value has been the same, from when it was first seen here."""

    def __init__(self) -> None:
        self._since: dict[Hashable, tuple[object, float]] = {}

    def seconds(self, key: Hashable, value: object, now: float) -> float:
        if key not in self._since or self._since[key][0] != value:
            self._since[key] = (value, now)
        return now - self._since[key][1]

    def timed(self, seen: Observation, upgrade: Upgrade, now: float) -> Observation:
        """Return the observation with its durations."""
        steps = {step.target: (step.state, step.request) for step in upgrade.steps}
        hosts = {
            target: replace(
                host,
                steady_seconds=self.seconds((target, "host"), (host.healthy, host.report and host.report.version), now),
                step_seconds=self.seconds((target, "step"), steps.get(target), now),
            )
            for target, host in seen.hosts.items()
        }
        return replace(seen, hosts=hosts)


async def drive_upgrades(store: ReplicatedStore, hosts: ClusterHosts, names: NameGenerator) -> None:
    """Drive upgrades whenever this master leads; never returns."""
    await store.while_leading(lambda leadership: _Driver(leadership, store, hosts, names).run())


class _Driver:
    """Drives upgrades for one term of leadership. Without one under way it only waits for a change of the record."""

    def __init__(
        self, leadership: Leadership, store: ReplicatedStore, hosts: ClusterHosts, names: NameGenerator
    ) -> None:
        self._leadership = leadership
        self._store = store
        self._hosts = hosts
        self._names = names
        self._stopwatches = Stopwatches()
        self._being_told: set[Target] = set()
        self._refusals: dict[Target, tuple[str, str]] = {}  # the id of the request, and why

    async def run(self) -> None:
        """Drive every upgrade that is begun; never returns."""
        newest = 0
        async with trio.open_nursery() as nursery:
            while True:
                upgrade, revision = record.read(self._store.view())
                looked_at = self._store.revision
                if upgrade is None or not (upgrade.is_busy or (upgrade.state == DONE and upgrade.having(AWAY))):
                    newest = revision
                    self._stopwatches, self._refusals = Stopwatches(), {}
                    await watching.wait_changed(self._store, record.KEY, looked_at)
                    continue
                try:
                    if revision < newest and upgrade.is_busy:  # only a restore takes a revision back
                        await self._store_record(after_restore(upgrade), revision)
                        continue
                    newest = revision
                    await self._step(upgrade, revision, nursery)
                except Orchestr8Error as error:
                    get_logger().info("a step of the upgrade is repeated", why=error.message)
                with trio.move_on_after(_LOOK_SECONDS if upgrade.is_busy else _RETURN_SECONDS):
                    await watching.wait_changed(self._store, record.KEY, looked_at)

    async def _step(self, upgrade: Upgrade, revision: int, nursery: trio.Nursery) -> None:
        being_told = set(self._being_told)  # what these report may be from before they were told
        decision = decide(upgrade, await self._observe(upgrade))
        if decision.upgrade != upgrade:
            await self._store_record(decision.upgrade, revision)
        elif record.read(self._store.view())[1] == revision:
            await self._act(decision, being_told, nursery)

    async def _observe(self, upgrade: Upgrade) -> Observation:
        done = {step.target for step in upgrade.having(DONE)}
        seen = await self._hosts.observe(
            lambda target: target not in done or (target.role == MASTER and upgrade.is_busy)
        )
        seen = self._stopwatches.timed(seen, upgrade, trio.current_time())
        hosts = dict(seen.hosts)
        for step in upgrade.steps:
            request, why = self._refusals.get(step.target, ("", ""))
            if request == step.request and step.target in hosts:
                hosts[step.target] = replace(hosts[step.target], refusal=why)
        return replace(seen, hosts=hosts)

    async def _act(self, decision: NextSteps, being_told: set[Target], nursery: trio.Nursery) -> None:
        for step in decision.upgrade.steps:
            if step.target in decision.actions and step.target not in being_told:
                self._being_told.add(step.target)
                nursery.start_soon(self._tell, step.target, step.request, decision.actions[step.target])
        if decision.hand_over:
            await self._store.transfer_leadership()

    async def _tell(self, target: Target, request: str, action: Copy | RootRequest) -> None:
        try:
            await (self._hosts.copy(target, action) if isinstance(action, Copy) else self._hosts.ask(target, action))
        except (Unavailable, OutcomeUnknown, DeadlineExceeded) as error:
            get_logger().info("a host is told again", host=str(target), why=error.message)
        except Orchestr8Error as error:
            self._refusals[target] = (request, error.message)
        finally:
            self._being_told.discard(target)

    async def _store_record(self, upgrade: Upgrade, revision: int) -> None:
        await self._leadership.propose(record.write(self._store.view(), upgrade, revision, self._names.uid()))
        get_logger().info("upgrade", progress=record.summary(upgrade))
