"""The task of one copy: observes it, runs the steps that steps.py chooses, and reports to the masters."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import msgspec
import trio

from orchestr8.api.storage import replication
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.replication import CopyReport, CopyReportParams, Replication
from orchestr8.api.storage.trash_entry import MOVED, origin_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import NODE_VOLUME_COPY
from orchestr8.util.clock import to_seconds
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.replicas import PAUSE_AFTER_SECONDS, Link, ObservedCopy
from orchestr8.worker.agent.storage.replication import comparison, rewinds, steps
from orchestr8.worker.agent.storage.replication.steps import CopyDecision, CopyStep, Desired
from orchestr8.worker.network import families
from orchestr8.worker.network.ipam import node_address

_RESYNC_SECONDS = 5.0  # state changes wake the task at once; this only catches the progress of a rebuild
_BACKOFF = Backoff(0.25, 8.0)
# These steps can succeed and be needed again at once: the peer rejects the secret, or the disk fails again.
_REPEAT_SECONDS = {
    CopyStep.CONNECT: 1.0,
    CopyStep.RESERVE: 10.0,
    CopyStep.ATTACH: 10.0,
    CopyStep.COUNT: rewinds.COUNT_SECONDS,
}
_MIN_REPEAT_SECONDS = 0.02
_REPORT_SECONDS, _REPORT_RETRY_SECONDS = 5.0, 1.0


class _Failure(NamedTuple):
    message: str
    retry_seconds: float


@dataclass
class ComparisonPace:
    """The time on trio's clock at which any volume of the node may compare its next range."""

    next_at: float = -math.inf


class CopyTask:
    """Reconciles one volume's copy until the node has none and should have none.

    ``is_confirmed()`` returns whether a master has sent the assignments since the worker started. ``on_mounted``
    receives the volume's name when pods can start.
    """

    def __init__(
        self,
        context: AgentContext,
        name: str,
        connection: Callable[[], RpcConnection | None],
        is_confirmed: Callable[[], bool],
        on_mounted: Callable[[str], None],
        pace: ComparisonPace,
    ) -> None:
        self._context = context
        self._host = context.host.volumes.replicas
        self._name = name
        self._connection = connection
        self._is_confirmed = is_confirmed
        self._on_mounted = on_mounted
        self._pace = pace
        self._counted_bytes: int | None = None  # how much the device had written when the counter was last raised
        self.woken, self._report_due = Wakeup(), Wakeup()
        self._report: CopyReport | None = None
        self._waiting_since: int | None = None
        self._failures: dict[CopyStep, _Failure] = {}
        self._not_before: dict[CopyStep, float] = {}
        self._is_blocked = False  # one of BLOCKING_STEPS is running
        self._pause_at = math.inf
        self._is_paused: bool | None = None  # an earlier run of the worker may have paused the pods

    async def run(self) -> None:
        self._is_blocked = False  # a restart has cancelled the step
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_reports)
            while (wake_at := await self._reconcile(nursery)) is not None:
                with trio.move_on_at(wake_at):
                    await self.woken.wait()
            nursery.cancel_scope.cancel()

    async def _reconcile(self, nursery: trio.Nursery) -> float | None:
        """Run at most one step. Return when to decide again, or None if the task is finished."""
        assignments, is_confirmed = self._context.assignments(), self._is_confirmed()
        volume = assignments.volume(self._name)
        try:
            with raising(VolumeFailed, "the inspection of a copy", VolumeFailed, volume=self._name):
                observed = await self._host.observe(self._name)
        except VolumeFailed as error:
            self._report_unreadable(volume, error.message)
            return trio.current_time() + _RESYNC_SECONDS
        desired = desired_state(assignments, self._context.settings.node_name, volume, observed, is_confirmed)
        if observed.copy is None and (desired.record is None or desired.node not in desired.record.nodes):
            return None
        if observed.device is not None and observed.device.written_bytes not in (0, self._counted_bytes):
            desired = msgspec.structs.replace(desired, count_at=to_seconds(self._context.clock.now()))
        decision = steps.decide(desired, observed, self._waiting_since, frozenset(self._failures))
        decision = self._with_comparison(decision, volume, desired, observed)
        self._waiting_since = decision.waiting_since
        if CopyStep.SAVE not in decision.steps:  # a pending SAVE hides the other steps
            self._failures = {step: failure for step, failure in self._failures.items() if step in decision.steps}
        if decision.report is not None:
            problem = next((failure.message for failure in self._failures.values()), decision.report.problem)
            self._publish(msgspec.structs.replace(decision.report, problem=problem[: replication.PROBLEM_CHARS_MAX]))
        await self._pause_if_frozen(observed)
        now = trio.current_time()
        possible = [step for step in decision.steps if not (self._is_blocked and step in steps.BLOCKING_STEPS)]
        step = next((step for step in possible if self._not_before.get(step, now) <= now), None)
        if step is None:
            return min(now + _RESYNC_SECONDS, self._pause_at, *(self._not_before[step] for step in possible))
        if step in steps.BLOCKING_STEPS:
            self._is_blocked = True
            nursery.start_soon(self._attempt, step, volume, desired, observed, decision)
        else:
            await self._attempt(step, volume, desired, observed, decision)
        return now

    def _with_comparison(
        self, decision: CopyDecision, volume: PersistentVolume | None, desired: Desired, observed: ObservedCopy
    ) -> CopyDecision:
        """Continue the comparison of the copies if no other step is ready."""
        is_count_ready = self._not_before.get(CopyStep.COUNT, -math.inf) <= trio.current_time()
        is_idle = not decision.steps or (decision.steps == (CopyStep.COUNT,) and not is_count_ready)
        if not is_idle or not desired.is_trusted or volume is None or observed.copy is None:
            return decision
        status, now = replication.read_status(volume), to_seconds(self._context.clock.now())
        if status is None or not _uses_checksums(volume):
            return decision
        previous = comparison.latest(observed.copy, status, volume.metadata.creation_timestamp or now)
        copy = comparison.advanced(observed, previous, now, is_turn=self._pace.next_at <= trio.current_time())
        if copy is None:
            return decision
        self._pace.next_at = trio.current_time() + comparison.RANGE_SECONDS
        return msgspec.structs.replace(decision, steps=(CopyStep.COMPARE,), copy=copy)

    async def _attempt(
        self,
        step: CopyStep,
        volume: PersistentVolume | None,
        desired: Desired,
        observed: ObservedCopy,
        decision: CopyDecision,
    ) -> None:
        try:
            with raising(VolumeFailed, "a replication step", VolumeFailed, volume=self._name):
                await self._execute(step, volume, desired, observed, decision)
        except VolumeFailed as error:
            before = self._failures.get(step)
            seconds = _BACKOFF.following(before.retry_seconds if before else 0)
            self._failures[step] = _Failure(f"cannot {step.value}: {error.message}", seconds)
            if before is None or before.message != self._failures[step].message:
                get_logger().warning("a replication step failed", volume=self._name, step=step.name, why=error.message)
        else:
            seconds = _REPEAT_SECONDS.get(step, _MIN_REPEAT_SECONDS)
            self._failures.pop(step, None)
            if step not in (CopyStep.COUNT, CopyStep.COMPARE):  # these repeat for as long as the volume is used
                get_logger().info("finished a replication step", volume=self._name, step=step.name)
        self._not_before[step] = trio.current_time() + seconds
        if step in steps.BLOCKING_STEPS:
            self._is_blocked = False
            self.woken.set()

    async def _execute(
        self,
        step: CopyStep,
        volume: PersistentVolume | None,
        desired: Desired,
        observed: ObservedCopy,
        decision: CopyDecision,
    ) -> None:
        host, name = self._host, self._name
        record = steps.followed_record(desired.record, desired.is_trusted, observed)
        match step:
            case CopyStep.CREATE if volume is not None and record is not None:
                await host.create(name, record, layout_of(volume), origin_of(volume, MOVED))
            case CopyStep.ADOPT if record is not None:
                await host.adopt(name, record)
            case CopyStep.FORGET_GENERATION:
                await host.forget_generation(name)
            case CopyStep.INVALIDATE_PEER:
                await host.invalidate_peer(name)
            case CopyStep.COMPARE if decision.copy is not None and (part := decision.copy.compared_range) is not None:
                await host.compare(name, part.start_bytes, part.end_bytes)
            case CopyStep.RESERVE if record is not None:
                await host.reserve(name, record.size_bytes)
            case CopyStep.CONNECT if record is not None and desired.link is not None:
                is_stale, use_checksums = desired.node not in record.current, _uses_checksums(volume)
                await host.connect(name, desired.link, discard_own_data=is_stale, use_checksums=use_checksums)
            case CopyStep.PROMOTE | CopyStep.PROMOTE_ALONE:
                await host.promote(name, alone=step is CopyStep.PROMOTE_ALONE)
            case CopyStep.MOUNT if record is not None:
                await host.mount(name, may_format=record.stage == "Creating")
                self._on_mounted(name)
            case CopyStep.RETIRE:
                await host.retire(name)
            case CopyStep.ATTACH:
                await host.attach(name)
            case CopyStep.TAKE_DOWN:
                await host.take_down(name)
            case CopyStep.DISCONNECT:
                await host.disconnect(name)
            case CopyStep.SKIP_FIRST_SYNC:
                await host.skip_first_sync(name)
            case CopyStep.RESUME:
                await host.resume(name)
            case CopyStep.DEMOTE:
                await host.demote(name)
        if step in steps.RECORDING_STEPS and decision.copy is not None:
            await host.save(name, decision.copy)
        if step is CopyStep.COUNT and observed.device is not None:
            self._counted_bytes = observed.device.written_bytes

    async def _pause_if_frozen(self, observed: ObservedCopy) -> None:
        now, is_frozen = trio.current_time(), observed.device is not None and observed.device.is_frozen
        self._pause_at = min(self._pause_at, now + PAUSE_AFTER_SECONDS) if is_frozen else math.inf
        is_due = self._pause_at <= now
        if is_due:
            self._pause_at = now + PAUSE_AFTER_SECONDS  # again later, because a container may be restarted
        if is_due or (not is_frozen and observed.copy is not None and self._is_paused is not False):
            try:
                await self._host.pause_users(self._name, paused=is_due)
                self._is_paused = is_due
            except VolumeFailed as error:
                self._is_paused = None
                get_logger().warning(
                    "failed to pause or continue a volume's pods", volume=self._name, why=error.message
                )

    def _report_unreadable(self, volume: PersistentVolume | None, why: str) -> None:
        get_logger().warning("failed to inspect a replicated volume", volume=self._name, why=why)
        if volume is not None and (record := replication.read_replication(volume)) is not None:
            problem = f"cannot read its copy: {why}"[: replication.PROBLEM_CHARS_MAX]
            self._publish(CopyReport(epoch=record.epoch, disk="Unavailable", problem=problem))

    def _publish(self, report: CopyReport) -> None:
        if report != self._report:
            self._report = report
            self._report_due.set()

    async def _send_reports(self) -> None:
        """Send the newest report until the assignments show it. An older call may overtake a newer one."""
        while True:
            volume, connection = self._context.assignments().volume(self._name), self._connection()
            stored = replication.read_reports(volume).get(self._context.settings.node_name) if volume else None
            is_due = self._report is not None and self._report.merged_into(stored) != stored
            if is_due and self._report is not None and volume is not None and connection is not None:
                params = CopyReportParams(self._name, volume.metadata.uid, self._report)
                with trio.move_on_after(_REPORT_SECONDS):
                    try:
                        await NODE_VOLUME_COPY.call(connection, params)
                    except Orchestr8Error as error:
                        get_logger().debug("failed to report a volume's copy", volume=self._name, why=error.message)
            with trio.move_on_after(_REPORT_RETRY_SECONDS if is_due else _RESYNC_SECONDS):
                await self._report_due.wait()


def desired_state(
    assignments: Assignments, node: str, volume: PersistentVolume | None, observed: ObservedCopy, is_confirmed: bool
) -> Desired:
    if volume is None:
        return Desired(node=node, record=None, is_trusted=is_confirmed)
    record = replication.read_replication(volume)
    is_trusted = is_confirmed and record is not None and record.is_verified(assignments.revision)
    followed = steps.followed_record(record, is_trusted, observed)
    return Desired(
        node=node,
        record=record,
        is_trusted=is_trusted,
        is_locked=storage.BUSY in volume.metadata.annotations,
        link=_link(assignments, node, volume, followed) if followed is not None else None,
        stored=replication.read_reports(volume).get(node),
    )


def _uses_checksums(volume: PersistentVolume | None) -> bool:
    """Return whether both nodes run a release with checksums. Both read the same reports, so they come to agree."""
    reports = replication.read_reports(volume).values() if volume is not None else ()
    return sum(report.since > 0 for report in reports) == 2


def _link(assignments: Assignments, node: str, volume: PersistentVolume, record: Replication) -> Link | None:
    """Link the nodes' addresses in their pod CIDRs, so that the traffic takes the overlay and its encryption."""
    peer = record.peer_of(node)
    cidrs = [families.first(4, each.spec.pod_ranges) if each else "" for each in map(assignments.node, (node, peer))]
    secret = assignments.secret(replication.SECRET_NAMESPACE, replication.secret_name(volume.metadata.name))
    key = secret.data.get(replication.SECRET_KEY) if secret is not None else None
    report = replication.read_reports(volume).get(peer)
    if not all(cidrs) or not key or report is None or report.slot is None:
        return None
    return Link(
        own_address=node_address(cidrs[0]),
        peer_address=node_address(cidrs[1]),
        peer_slot=report.slot,
        secret=hashlib.blake2b(b"%d " % record.link + key, digest_size=24).hexdigest(),
    )
