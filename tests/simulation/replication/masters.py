"""The simulated masters: the stored state, node readiness, the scheduler, and the loop around the real arbiter."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from orchestr8 import limits
from orchestr8.api.storage.replication import CopyReport, Replication
from orchestr8.master.storage.replication import arbiter
from tests.simulation.replication.host import SIZE_BYTES

if TYPE_CHECKING:
    from tests.simulation.replication.world import World

_NOT_READY_ROUNDS, REPLACE_ROUNDS, _IDLE_TAKEOVER_ROUNDS = 5, 8, 12


class Stored(NamedTuple):
    """One state of the store. ``index`` is its position in the history, and ``pod_node`` is where the pod is bound."""

    index: int
    revision: int
    record: Replication
    reports: Mapping[str, CopyReport]
    pod_node: str = ""

    @property
    def is_verified(self) -> bool:
        return self.record.is_verified(self.revision)


class Masters:
    def __init__(self, world: World, first_node: str, *, has_data: bool) -> None:
        self.world = world
        record = arbiter.started(Replication(epoch=1, checked_revision=0), first_node, has_data=has_data)
        self.history = [Stored(0, 0, record, {})]
        self.heard_at = dict.fromkeys(world.hosts, 0)
        self.size_bytes = SIZE_BYTES
        self.rebuild_rounds: int | None = world.random.choice((10, 25, 80))  # None: never replace a secondary
        self.replace_rounds = REPLACE_ROUNDS
        self._secondary_seen_at = 0
        self.in_flight: list[tuple[int, str, CopyReport]] = []

    @property
    def state(self) -> Stored:
        return self.history[-1]

    def send_report(self, node: str, report: CopyReport) -> None:
        if self.world.can_reach_masters(node) and (delay := self.world.faults.report_delay(node)) is not None:
            self.in_flight.append((self.world.now + delay, node, report))

    def receive_reports(self) -> None:
        due = [each for each in self.in_flight if each[0] <= self.world.now]
        self.in_flight = [each for each in self.in_flight if each[0] > self.world.now]
        for _, node, report in due:
            stored = self.state.reports.get(node)
            if node in self.state.record.nodes and (merged := report.merged_into(stored)) != stored:
                self.world.note("reports", node, report)
                self._commit(reports={**self.state.reports, node: merged})

    def schedule_pod(self) -> None:
        """Replace the pod of a silent or drained node, and bind a new pod to any current copy."""
        node, faults = self.state.pod_node, self.world.faults
        if node:
            is_silent = self.world.now - self.heard_at[node] > self.replace_rounds
            if is_silent or faults.has("drain", node) or node not in self.state.record.current:
                self.world.note("pod is replaced", node)
                self._commit(pod_node="")
            return
        nodes = [each for each in self.state.record.current if each in self._ready() and not faults.has("drain", each)]
        if nodes:
            self._commit(pod_node=self.world.random.choice(nodes))
            self.world.note("pod is bound", self.state.pod_node)

    def reconcile(self) -> None:
        """Decide and commit in one step, which is what a successful compare-and-write amounts to."""
        state, ready = self.state, self._ready()
        situation = arbiter.Situation(
            revision=state.revision,
            ready=ready,
            in_use_on=frozenset({state.pod_node} - {""}),
            is_primary_awaited=self.world.now - self.heard_at[state.record.primary] < _IDLE_TAKEOVER_ROUNDS,
            new_secondary=self._offer_secondary(ready),
            size_bytes=self.size_bytes,
        )
        record = arbiter.decide(state.record, state.reports, situation)
        if record != state.record:
            self._commit(record=record, reports={n: each for n, each in state.reports.items() if n in record.nodes})
            self.world.note_decision(state.record, record)

    def restore(self) -> None:
        """Restore an earlier state, usually a recent one, which is the hardest to distinguish from the present."""
        age = int(len(self.history) * self.world.random.random() ** 2)
        old = self.history[-1 - age]
        revision = self.state.revision + limits.RESTORE_REVISIONS
        self.history.append(old._replace(index=len(self.history), revision=revision))
        self.world.checker.note_cluster_restore()
        self.world.note("restored", old.record)

    def _ready(self) -> frozenset[str]:
        return frozenset(node for node, at in self.heard_at.items() if self.world.now - at <= _NOT_READY_ROUNDS)

    def _offer_secondary(self, ready: frozenset[str]) -> str:
        record, now = self.state.record, self.world.now
        report = self.state.reports.get(record.primary)
        is_working = report is not None and record.primary in ready and (report.is_mounted or record.stage != "Active")
        if not is_working or (record.secondary in ready and report.is_connected):
            self._secondary_seen_at = now
            return ""
        if record.secondary and (self.rebuild_rounds is None or now - self._secondary_seen_at < self.rebuild_rounds):
            return ""
        self._secondary_seen_at = now
        return self.world.random.choice(sorted(ready - set(record.nodes)) or [""])

    def _commit(self, **changes: Any) -> None:
        self.history.append(self.state._replace(index=len(self.history), revision=self.state.revision + 1, **changes))
