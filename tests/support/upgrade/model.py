"""A model that runs the upgrade logic against in-memory hosts and checks its invariants after each second."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable

from msgspec.structs import replace

from orchestr8.api.storage.redundancy import replicated_volumes
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import StorageFull
from orchestr8.master.upgrade import checks
from orchestr8.master.upgrade.decide import Copy, HostState, Observation, decide
from orchestr8.master.upgrade.driver import Stopwatches
from orchestr8.master.upgrade.record import RUNNING, SWITCHING, Target, Upgrade
from orchestr8.upgrade.messages import MASTER, WORKER, WritePiece
from tests.fakes.upgrade_host import FakeUpgradeHost

OLD, NEW = "1.0", "2.0"
RESTART_SECONDS = 3


class Model:
    """A model cluster. Hosts in ``off`` do nothing, and hosts in ``sick`` respond but are unhealthy under NEW."""

    def __init__(self, masters: str = "m1 m2 m3", workers: str = "m1 w1 w2 w3 w4 w5", **options: object) -> None:
        self.masters, self.workers = masters.split(), workers.split()
        self.now, self.level, self.leader = 0, 1, self.masters[0]
        self.off: set[str] = set()
        self.sick: set[str] = set()
        self.volumes: list[PersistentVolume] = []
        self.restarts: list[tuple[int, str]] = []
        self.hosts = {name: self._host(name) for name in (*self.masters, *self.workers)}
        self.hosts[self.leader].received[MASTER] = NEW
        self._stopwatches = Stopwatches()
        self._refusals: dict[Target, str] = {}
        started_at = dt.datetime(2027, 1, 1, tzinfo=dt.UTC)
        self.upgrade = Upgrade(id="", version=NEW, from_version=OLD, old_level=1, started_at=started_at)
        self.begin(**{"workers_at_once": 3, "timeout_seconds": 60, **options})

    def _host(self, name: str) -> FakeUpgradeHost:
        return FakeUpgradeHost(name, OLD, lambda: self.restarts.append((self.now, name)))

    def begin(self, **changes: object) -> None:
        """Start or resume the upgrade, as the API does."""
        self._refusals.clear()
        upgrade = replace(self.upgrade, id=f"at-{self.now}", state=RUNNING, message="", **changes)
        self.upgrade = checks.with_steps(upgrade, self.observe())

    def roll_back(self) -> None:
        self.begin(rollback=True, version=OLD, from_version=NEW)

    def is_up(self, name: str) -> bool:
        recent = any(each == name and self.now < at + RESTART_SECONDS for at, each in self.restarts[-20:])
        return name not in self.off and not recent

    def is_healthy(self, name: str) -> bool:
        return self.is_up(name) and not (name in self.sick and self.hosts[name].version == NEW)

    def observe(self) -> Observation:
        targets = [*(Target(MASTER, name) for name in self.masters), *(Target(WORKER, name) for name in self.workers)]
        hosts = {
            target: HostState(
                healthy=self.is_healthy(target.name),
                report=self.hosts[target.name].report(target.role) if self.is_up(target.name) else None,
                refusal=self._refusals.get(target, ""),
            )
            for target in targets
        }
        version = self.hosts[self.leader].version
        return Observation(
            leader=self.leader,
            leader_version=version,
            voters=tuple(self.masters),
            level=self.level,
            hosts=hosts,
            volumes=replicated_volumes(self.volumes),
        )

    def elect(self) -> None:
        """Elect another leader, which knows only the stored upgrade record."""
        others = [name for name in self.masters if name != self.leader and self.is_healthy(name)]
        self.leader = others[0] if others else self.leader
        self._stopwatches, self._refusals = Stopwatches(), {}

    def switch_on(self, name: str) -> None:
        self.off.discard(name)
        self.hosts[name].boot()

    def tick(self, *, messages_arrive: bool = True) -> None:
        self.now += 1
        for name, host in self.hosts.items():
            if name not in self.off:
                host.tick(self.now)
        if not self.is_healthy(self.leader):
            self.elect()
        if 2 * sum(map(self.is_healthy, self.masters)) <= len(self.masters) or not self.is_healthy(self.leader):
            return
        seen = self._stopwatches.timed(self.observe(), self.upgrade, self.now)
        before, decision = self.upgrade, decide(self.upgrade, seen)
        self.upgrade = decision.upgrade
        self._check(before)
        for target, action in decision.actions.items() if messages_arrive else ():
            if isinstance(action, Copy):
                assert self.hosts[action.source.name].report(MASTER).has_file(action.version)
            elif action.action == "confirm":
                assert self.is_healthy(target.name), f"{target} is confirmed while it is not healthy"
            try:
                question = WritePiece(action.version, 0, b"") if isinstance(action, Copy) else action
                self.hosts[target.name].answer(target.role, question)
            except StorageFull as error:
                self._refusals[target] = error.message
        if decision.hand_over:
            self.elect()

    def _check(self, before: Upgrade) -> None:
        switching = self.upgrade.having(SWITCHING)
        assert len(switching) <= (1 if any(step.role == MASTER for step in switching) else self.upgrade.workers_at_once)
        begun = {step.target for step in switching} - {step.target for step in before.having(SWITCHING)}
        assert not begun or self.upgrade.state == RUNNING
        for role, name in begun:
            assert self.is_healthy(name)
            if name in self.masters and len(self.masters) > 1:
                left = [each for each in self.masters if each != name and self.is_healthy(each)]
                assert role == MASTER and name != self.leader
                assert 2 * len(left) > len(self.masters) or len(left) == len(self.masters) - 1

    def run_until(self, holds: Callable[[], object], seconds: int = 1000) -> None:
        for _ in range(seconds):
            if holds():
                return
            self.tick()
        raise AssertionError(f"not within {seconds} s: {self.upgrade}")

    def run(self, seconds: int = 0) -> str:
        """Run for ``seconds`` and then until the upgrade is idle, and return its state."""
        for _ in range(seconds):
            self.tick()
        self.run_until(lambda: not self.upgrade.is_busy)
        return self.upgrade.state

    def versions(self) -> dict[str, str]:
        return {name: host.version for name, host in self.hosts.items()}

    def order(self) -> list[list[str]]:
        """Return the hosts in the order of their restarts, grouped by second."""
        return [[name for at, name in self.restarts if at == second] for second in sorted(dict(self.restarts))]
