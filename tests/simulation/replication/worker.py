"""A simulated worker: the loop around the real ``steps.decide``. A killed worker is replaced by a new instance."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.storage.replication import CopyReport, Replication
from orchestr8.worker.agent.host.volumes.replicas import Link
from orchestr8.worker.agent.storage.replication import steps
from orchestr8.worker.agent.storage.replication.steps import BLOCKING_STEPS, CopyDecision, CopyStep, Desired
from tests.simulation.replication.device import Refused
from tests.simulation.replication.host import Host
from tests.simulation.replication.masters import Stored

_BACKOFF_ROUNDS = _RESEND_ROUNDS = 3
_COUNT_ROUNDS, _COUNT_TIME = 12, dt.datetime(2026, 1, 1, tzinfo=dt.UTC)  # the time is only shown to users


class Worker:
    """``assignments`` is the last state that a master delivered. A new worker may begin with a cached one."""

    def __init__(self, host: Host, cached: Stored | None = None) -> None:
        self.host, self.world, self.name = host, host.world, host.name
        self.assignments = cached
        self._is_confirmed = False
        self._waiting_since: int | None = None
        self._retry_at: dict[CopyStep, int] = {}
        self._sent: tuple[CopyReport | None, int] = (None, 0)
        self._counted: tuple[int | None, int] = (None, -_COUNT_ROUNDS)  # the writes on the disk, and the round
        self._background: Iterator[None] | None = None
        self._loop = self._run()

    def receive_assignments(self) -> None:
        """Receive a later state. The first one after a start is the masters' newest."""
        history = self.world.masters.history
        index = len(history) - 1
        if self._is_confirmed and self.assignments is not None and self.assignments.index < index:
            index = self.world.random.choice((self.assignments.index + 1, index))
        self.assignments, self._is_confirmed = history[index], True

    def resume(self, assignments: Stored | None) -> None:
        """Continue from a snapshot with memory, unaware that any time has passed."""
        self.assignments, self._is_confirmed = assignments, True

    def advance(self) -> None:
        next(self._loop)

    def advance_background(self) -> None:
        if self._background is not None and next(self._background, "done"):
            self._background = None

    def manage_pod(self) -> None:
        """Start or stop the pod, and move a copy that is no longer needed to the trash."""
        stored, host = self.assignments, self.host
        if stored is None:
            return
        if stored.pod_node != self.name:
            host.stop_pod()
        elif stored.record.stage == "Active" and stored.record.primary == self.name:
            host.start_pod()
        is_replaced = self._is_confirmed and stored.is_verified and self.name not in stored.record.nodes
        if is_replaced and host.copy is not None and host.device is None:
            self.world.note("trash", self.name)
            host.erase()

    def _run(self) -> Iterator[None]:
        while True:
            stored, is_confirmed = self.assignments, self._is_confirmed
            yield
            record = stored.record if stored is not None and self.name in stored.record.nodes else None
            is_trusted = is_confirmed and stored is not None and (record is None or stored.is_verified)
            observed = self.host.observe()
            followed = steps.followed_record(record, is_trusted, observed)
            desired = Desired(
                node=self.name,
                record=record,
                is_trusted=is_trusted,
                link=self._link(followed, stored),
                stored=stored.reports.get(self.name) if stored is not None else None,
                count_at=_COUNT_TIME if self._is_count_due() else None,
            )
            decision = steps.decide(desired, observed, self._waiting_since, frozenset(self._retry_at))
            self._waiting_since = decision.waiting_since
            if CopyStep.SAVE not in decision.steps:
                self._retry_at = {step: at for step, at in self._retry_at.items() if step in decision.steps}
            self._send(decision.report)
            if (step := self._choose(decision)) is None:
                continue
            yield
            running = self._run_step(step, followed, decision, desired.link)
            if step in BLOCKING_STEPS:
                self._background = running
            else:
                yield from running

    def _is_count_due(self) -> bool:
        (writes, at), disk = self._counted, self.host.disk
        return disk is not None and disk.writes != writes and self.world.now >= at + _COUNT_ROUNDS

    def _link(self, record: Replication | None, stored: Stored | None) -> Link | None:
        if record is None or stored is None:
            return None
        peer = record.peer_of(self.name)
        report = stored.reports.get(peer)
        if report is None or report.slot is None:
            return None
        return Link(own_address=self.name, peer_address=peer, peer_slot=report.slot, secret=str(record.link))

    def _send(self, report: CopyReport | None) -> None:
        if report is None or self.assignments is None:
            return
        if report.merged_into(stored := self.assignments.reports.get(self.name)) == stored:
            return
        if report != self._sent[0] or self.world.now >= self._sent[1] + _RESEND_ROUNDS:
            self._sent = report, self.world.now
            self.world.masters.send_report(self.name, report)

    def _choose(self, decision: CopyDecision) -> CopyStep | None:
        for step in decision.steps:
            is_busy = step in BLOCKING_STEPS and self._background is not None
            if not is_busy and self._retry_at.get(step, 0) <= self.world.now:
                return step
        return None

    def _run_step(
        self, step: CopyStep, record: Replication, decision: CopyDecision, link: Link | None
    ) -> Iterator[None]:
        try:
            yield from self.host.run(step, record, decision.copy, link)
        except Refused as error:
            self.world.note("failed steps", self.name, step.name, error)
            self._retry_at[step] = self.world.now + _BACKOFF_ROUNDS
        else:
            self.world.note(
                step.name, self.name, record and record.epoch, self.host.device and self.host.device.status()
            )
            self._retry_at.pop(step, None)
            if step is CopyStep.COUNT:
                self._counted = self.host.disk.writes, self.world.now
