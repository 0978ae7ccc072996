"""The task of one CSI volume: runs the steps of steps.py one at a time, with backoff, and notifies pods.

Pods never wait inside a driver's call, so a slow driver delays nothing but its own volumes.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumePending
from orchestr8.worker.agent.outbox import pod_event_recorder
from orchestr8.worker.agent.plugins.csi import messages
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount
from orchestr8.worker.agent.plugins.csi.operations import CsiContext, CsiOperations
from orchestr8.worker.agent.plugins.csi.steps import (
    CsiMethod,
    CsiRecord,
    CsiStep,
    needs_expansion,
    pending_steps,
    storage_bytes,
)
from orchestr8.worker.grpc.client import ConnectFailed
from orchestr8.worker.grpc.protocol import GrpcError

_REPUBLISH_SECONDS = 60.0
_DRIVER_BACKOFF = Backoff(0.25, 120.0)  # as in Kubernetes, because a call can be expensive
_OTHER_BACKOFF = Backoff(0.25, 4.0)
_EVENT_SECONDS = 60.0  # how often an unchanged failure is reported again
_EVENT_REASONS = {
    CsiMethod.PUBLISH: "FailedMount",
    CsiMethod.EXPAND: "VolumeResizeFailed",
    CsiMethod.UNPUBLISH: "FailedUnmount",
    CsiMethod.UNSTAGE: "FailedUnmount",
}


class _Failure(NamedTuple):
    message: str = ""
    is_normal_wait: bool = False
    is_from_driver: bool = False
    delay: float = 0.0
    retry_at: float = -math.inf
    reported_at: float = -math.inf


class CsiVolumeTask:
    """``notify_pod(uid)`` is called when the result of ``check`` or ``pod_uids`` may have changed for a pod."""

    def __init__(self, context: CsiContext, record: CsiRecord, notify_pod: Callable[[str], None]) -> None:
        self.operations = CsiOperations(context, record)
        self.woken = Wakeup()
        self._context = context
        self._notify_pod = notify_pod
        self._wanted: dict[str, CsiMount] = {}  # by target path
        self._released: dict[str, str] = {}  # pod UIDs by target path
        self._failures: dict[CsiStep, _Failure] = {}
        self._republish_at: dict[str, float] = {}

    def want(self, target: str, mount: CsiMount) -> None:
        self._released.pop(target, None)
        self._wanted[target] = mount
        self.woken.set()

    def check(self, target: str) -> None:
        """Raise VolumePending or VolumeFailed unless a wanted target is ready for containers."""
        subject, driver = f'volume "{self._wanted[target].volume_name}"', self.operations.source.driver
        if self.operations.record.is_published(target):
            expansion = CsiStep(CsiMethod.EXPAND, target)  # an application may not start on a volume that is full
            if expansion in self._failures or not self._new_size_bytes(target):
                return
        calling = self.operations.calling
        for step, failure in self._failures.items():
            if step.target == target and (failure.is_from_driver or calling is None):
                raise (VolumePending if failure.is_normal_wait else VolumeFailed)(f"{subject}: {failure.message}")
        if calling is not None:
            raise VolumePending(f"{subject}: waiting for CSI driver {driver} to finish {calling}")
        task = "unmount it from the previous pod" if self._released else "mount it"
        raise VolumePending(f"{subject}: waiting for CSI driver {driver} to {task}")

    def target_of(self, pod_uid: str, volume_name: str) -> str:
        """Return the path at which the pod wants this volume, or ""."""
        wanted = {
            (each.pod.metadata.uid, each.volume_name): target for target, each in self._wanted.items() if each.volume
        }
        return wanted.get((pod_uid, volume_name), "")

    def release(self, pod_uid: str) -> None:
        for target, uid in self._users().items():
            if uid == pod_uid and target not in self._released:
                self._wanted.pop(target, None)
                self._republish_at.pop(target, None)
                self._released[target] = uid
                self.woken.set()

    def pod_uids(self) -> set[str]:
        return set(self._users().values())

    def problems_without_pod(self) -> list[str]:
        """Return the failures whose pods were deleted by force or have finished."""
        handle = self.operations.source.volume_handle
        return [
            f"volume {handle} cannot be unmounted: {failure.message}"
            for step, failure in self._failures.items()
            if all(pod.has_finished and pod.metadata.deletion_timestamp is None for pod in self._pods_of(step))
        ]

    def retry_now(self) -> None:
        self._failures.clear()
        self.woken.set()

    async def run(self) -> None:
        """Reconcile the volume until it is neither wanted nor mounted."""
        while True:
            self._finish_releases()
            if self.operations.record.is_empty and not self._wanted:
                return
            due = self._schedule()
            self._failures = {step: failure for step, failure in self._failures.items() if step in due}
            step = min(due, key=due.__getitem__, default=None)
            if step is not None and due[step] <= trio.current_time():
                await self._run_step(step)
                await trio.lowlevel.checkpoint()
            else:
                with trio.move_on_at(math.inf if step is None else due[step]):
                    await self.woken.wait()

    def _users(self) -> dict[str, str]:
        recorded = {target: each.pod_uid for target, each in self.operations.record.targets.items()}
        users = recorded | self._released | {target: each.pod.metadata.uid for target, each in self._wanted.items()}
        record = self.operations.record
        return {"": record.last_pod_uid} if record.staging_path and not users else users

    def _finish_releases(self) -> None:
        """Let released pods go. The last waits for unstaging, so that a drain or shutdown keeps the driver alive."""
        record = self.operations.record
        if record.targets or self._wanted or not record.staging_path:
            for target in self._released.keys() - record.targets.keys():
                self._notify_pod(self._released.pop(target))

    def _schedule(self) -> dict[CsiStep, float]:
        """Return the pending steps, each with the time from which it may run."""
        record, driver = self.operations.record, self._context.drivers.find(self.operations.source.driver)
        stages = not record.is_inline and (driver is None or messages.CAN_STAGE in driver.capabilities)
        single_pod = any("ReadWriteOncePod" in mount.access_modes for mount in self._wanted.values())
        due = dict.fromkeys(
            pending_steps(record, self._wanted, self._released, stages=stages, single_pod=single_pod), -math.inf
        )
        for target in filter(record.is_published, self._wanted):
            if self._new_size_bytes(target):
                due[CsiStep(CsiMethod.EXPAND, target)] = -math.inf
            if record.requires_republish:
                later = trio.current_time() + _REPUBLISH_SECONDS
                due[CsiStep(CsiMethod.PUBLISH, target)] = self._republish_at.setdefault(target, later)
        return {step: max(at, self._failures.get(step, _Failure()).retry_at) for step, at in due.items()}

    def _new_size_bytes(self, target: str) -> int:
        """Return the size to which this node must expand the volume, or 0."""
        mount, assignments = self._wanted[target], self._context.agent.assignments()
        volume = assignments.volume(mount.volume_name) if mount.volume is not None and not mount.read_only else None
        if volume is None or (claim := assignments.claim_of(volume)) is None:
            return 0
        return storage_bytes(volume.spec.capacity) if needs_expansion(self.operations.record, claim, volume) else 0

    async def _run_step(self, step: CsiStep) -> None:
        try:
            with raising(VolumeFailed, "a CSI step", volume=self.operations.record.unique_name):
                await self._execute(step)
        except Orchestr8Error as error:
            self._record_failure(step, error)
        else:
            self._failures.pop(step, None)
            for mount in self._wanted.values():
                self._notify_pod(mount.pod.metadata.uid)

    async def _execute(self, step: CsiStep) -> None:
        match step.method:
            case CsiMethod.STAGE:
                await self.operations.stage(self._wanted[step.target])
            case CsiMethod.PUBLISH:
                await self.operations.publish(self._wanted[step.target])
                self._republish_at.pop(step.target, None)
            case CsiMethod.EXPAND:
                await self.operations.expand(self._wanted[step.target], self._new_size_bytes(step.target))
            case CsiMethod.UNPUBLISH:
                await self.operations.unpublish(step.target)
            case CsiMethod.UNSTAGE:
                await self.operations.unstage()

    def _record_failure(self, step: CsiStep, error: Orchestr8Error) -> None:
        before, now, message = self._failures.get(step, _Failure()), trio.current_time(), error.message
        if isinstance(error, GrpcError):
            message = f"CSI driver {self.operations.source.driver} failed in {step.method}: {message}"
        reached_driver = isinstance(error, GrpcError) and not isinstance(error, ConnectFailed)
        delay = (_DRIVER_BACKOFF if reached_driver else _OTHER_BACKOFF).following(before.delay)
        is_news = message != before.message or now - before.reported_at >= _EVENT_SECONDS
        reported_at = now if is_news else before.reported_at
        self._failures[step] = _Failure(
            message, isinstance(error, Unavailable), reached_driver, delay, now + delay, reported_at
        )
        if is_news:
            self._report_failure(step, message)

    def _report_failure(self, step: CsiStep, message: str) -> None:
        agent, record = self._context.agent, self.operations.record
        get_logger().info("a CSI step must be retried", volume=record.unique_name, step=step.method.value, why=message)
        is_first_mount = step.method in (CsiMethod.STAGE, CsiMethod.PUBLISH) and not record.is_published(step.target)
        for pod in self._pods_of(step):
            if is_first_mount:
                self._notify_pod(pod.metadata.uid)  # a pod that is starting reports the failure itself
            else:
                pod_event_recorder(agent.outbox)(pod, "Warning", _EVENT_REASONS[step.method], message)

    def _pods_of(self, step: CsiStep) -> list[Pod]:
        pods = self._context.agent.assignments().pods()
        return [pods[uid] for target, uid in self._users().items() if step.target in (target, "") and uid in pods]
