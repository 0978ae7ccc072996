"""Runs an upgrade on the leader: observes the hosts, decides (decide.py), stores the record, then acts."""

from __future__ import annotations

from collections.abc import Hashable

import trio
from msgspec.structs import replace

from orchestr8.errors import DeadlineExceeded, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.state import object_watch
from orchestr8.master.state.record_keys import UPGRADE_KEY
from orchestr8.master.upgrade import record
from orchestr8.master.upgrade.decide import Copy, NextSteps, Observation, after_restore, decide
from orchestr8.master.upgrade.hosts import ClusterHosts
from orchestr8.master.upgrade.record import AWAY, DONE, Target, Upgrade
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.upgrade.messages import MASTER, RootRequest
from orchestr8.util.names import NameGenerator

_POLL_SECONDS = 1.0
_AWAY_POLL_SECONDS = 5.0  # poll interval when only unreachable hosts remain


class Stopwatches:
    """Measures how long each value has been unchanged since this leader first observed it."""

    def __init__(self) -> None:
        self._since: dict[Hashable, tuple[object, float]] = {}

    def seconds(self, key: Hashable, value: object, now: float) -> float:
        if key not in self._since or self._since[key][0] != value:
            self._since[key] = (value, now)
        return now - self._since[key][1]

    def timed(self, observation: Observation, upgrade: Upgrade, now: float) -> Observation:
        """Return the observation with its durations filled in."""
        steps = {step.target: (step.state, step.request) for step in upgrade.steps}
        hosts = {
            target: replace(
                host,
                steady_seconds=self.seconds((target, "host"), (host.healthy, host.report and host.report.version), now),
                step_seconds=self.seconds((target, "step"), steps.get(target), now),
            )
            for target, host in observation.hosts.items()
        }
        return replace(observation, hosts=hosts)


async def drive_upgrades(store: ReplicatedStore, hosts: ClusterHosts, names: NameGenerator) -> None:
    """Drive upgrades whenever this master is the leader. Never returns."""
    await store.while_leading(lambda leadership: _Driver(leadership, store, hosts, names).run())


class _Driver:
    """Drives upgrades for one term of leadership. When idle, it only waits for the record to change."""

    def __init__(
        self, leadership: Leadership, store: ReplicatedStore, hosts: ClusterHosts, names: NameGenerator
    ) -> None:
        self._leadership = leadership
        self._store = store
        self._hosts = hosts
        self._names = names
        self._stopwatches = Stopwatches()
        self._in_flight: set[Target] = set()
        self._refusals: dict[Target, tuple[str, str]] = {}  # the id of the rejected request, and the reason

    async def run(self) -> None:
        """Drive each upgrade that is started. Never returns."""
        newest = 0
        async with trio.open_nursery() as nursery:
            while True:
                upgrade, revision = record.read(self._store.view())
                checked_revision = self._store.revision
                if upgrade is None or not (upgrade.is_busy or (upgrade.state == DONE and upgrade.having(AWAY))):
                    newest = revision
                    self._stopwatches, self._refusals = Stopwatches(), {}
                    await object_watch.wait_changed(self._store, UPGRADE_KEY, checked_revision)
                    continue
                try:
                    if revision < newest and upgrade.is_busy:  # only a restore can lower a revision
                        await self._store_record(after_restore(upgrade), revision)
                        continue
                    newest = revision
                    await self._step(upgrade, revision, nursery)
                except Orchestr8Error as error:
                    get_logger().info("retrying a step of the upgrade", why=error.message)
                with trio.move_on_after(_POLL_SECONDS if upgrade.is_busy else _AWAY_POLL_SECONDS):
                    await object_watch.wait_changed(self._store, UPGRADE_KEY, checked_revision)

    async def _step(self, upgrade: Upgrade, revision: int, nursery: trio.Nursery) -> None:
        in_flight = set(self._in_flight)  # the reports of these targets may predate their actions
        decision = decide(upgrade, await self._observe(upgrade))
        if decision.upgrade != upgrade:
            await self._store_record(decision.upgrade, revision)
        elif record.read(self._store.view())[1] == revision:
            await self._act(decision, in_flight, nursery)

    async def _observe(self, upgrade: Upgrade) -> Observation:
        done = {step.target for step in upgrade.having(DONE)}
        observation = await self._hosts.observe(
            lambda target: target not in done or (target.role == MASTER and upgrade.is_busy)
        )
        observation = self._stopwatches.timed(observation, upgrade, trio.current_time())
        hosts = dict(observation.hosts)
        for step in upgrade.steps:
            request, why = self._refusals.get(step.target, ("", ""))
            if request == step.request and step.target in hosts:
                hosts[step.target] = replace(hosts[step.target], refusal=why)
        return replace(observation, hosts=hosts)

    async def _act(self, decision: NextSteps, in_flight: set[Target], nursery: trio.Nursery) -> None:
        for step in decision.upgrade.steps:
            if step.target in decision.actions and step.target not in in_flight:
                self._in_flight.add(step.target)
                nursery.start_soon(self._perform_action, step.target, step.request, decision.actions[step.target])
        if decision.hand_over:
            await self._store.transfer_leadership()

    async def _perform_action(self, target: Target, request: str, action: Copy | RootRequest) -> None:
        try:
            await (self._hosts.copy(target, action) if isinstance(action, Copy) else self._hosts.ask(target, action))
        except (Unavailable, OutcomeUnknown, DeadlineExceeded) as error:
            get_logger().info("retrying a request to a host", host=str(target), why=error.message)
        except Orchestr8Error as error:
            self._refusals[target] = (request, error.message)
        finally:
            self._in_flight.discard(target)

    async def _store_record(self, upgrade: Upgrade, revision: int) -> None:
        await self._leadership.propose(record.write(self._store.view(), upgrade, revision, self._names.uid()))
        get_logger().info("upgrade", progress=record.summary(upgrade))
