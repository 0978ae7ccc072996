"""Reconcile a StatefulSet: decide which of its pods to create, delete or replace next. Pure.

Ordered sets act on one pod at a time. Pods start from the lowest ordinal, each once all lower ones are available, and
terminate from the highest. An update proceeds from the highest ordinal down to the partition, within maxUnavailable. An
ordered set waits for a pod that is pending, crashing or unready. Unlike Kubernetes, it replaces such a pod if the pod
is outdated and its template may be broken, so that correcting the template is enough to repair the set.

Source: Kubernetes, "StatefulSets" (deployment and scaling guarantees, update strategies).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

import msgspec

from orchestr8.api.machinery import selectors
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.percentages import resolve_percentage
from orchestr8.api.workloads.stateful import StatefulSet, StatefulSetStatus
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.workloads import revisions, statefulset_pods, workload_pods
from orchestr8.master.policy import pod_admission
from orchestr8.master.policy.namespace_limits.quota_enforcement import limit_violation
from orchestr8.master.state.object_state import earliest, is_active, is_available, next_available
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View

_CREATE_BATCH_SIZE = 100  # the rest are created by the next reconcile
_REJECTED_RETRY_SECONDS = 30  # delay before retrying a pod that admission rejected


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one StatefulSet."""
    stateful_set = view.get(StatefulSet, key.namespace, key.name)
    if stateful_set is None or stateful_set.metadata.deletion_timestamp is not None:
        return NOTHING
    selector = selectors.from_object(stateful_set.spec.selector)
    adoptions, pods = workload_pods.claim(
        view, stateful_set, selector, is_member=lambda pod: statefulset_pods.ordinal(stateful_set, pod) is not None
    )
    history = revisions.read_history(view, stateful_set, pods, stateful_set.status.current_revision or "")
    reconciler = _Reconciler(view, stateful_set, history, pods, now.wall)
    reconciler.decide()
    retention = statefulset_pods.retention_writes(view, stateful_set, pods)
    status_writes = tuple(_status_writes(stateful_set, history, reconciler.pods, now.wall))
    return Plan(
        writes=(*adoptions, *history.writes, *retention, *reconciler.writes, *status_writes),
        fallback=(*adoptions, *history.writes, *status_writes),
        events=tuple(reconciler.events),
        wake_at=earliest(next_available(pods, stateful_set.spec.min_ready_seconds, now.wall), reconciler.requeue_at),
    )


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed set, the owner of a changed pod, revision or claim, and the set that its name refers to.

    That set may adopt the object, or be waiting for its name.
    """
    yield from workload_pods.affected(change, "StatefulSet", lambda orphan: ())
    if change.key.kind in ("Pod", "ControllerRevision"):
        named = Key("StatefulSet", change.key.namespace, change.key.name.rpartition("-")[0])
        if view.stored(*named) is not None:
            yield named


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("StatefulSet"))


class _Reconciler:
    """One reconcile of a StatefulSet. ``pods`` holds its pods by ordinal."""

    def __init__(
        self, view: View, stateful_set: StatefulSet, history: revisions.TemplateHistory, pods: list[Pod], now: datetime
    ) -> None:
        numbered = ((statefulset_pods.ordinal(stateful_set, pod), pod) for pod in pods)
        self.pods = {number: pod for number, pod in numbered if number is not None}
        self.writes: list[Write] = []
        self.events: list[PlannedEvent] = []
        self.requeue_at: datetime | None = None
        self._deleted_uids: set[str] = set()
        self._view = view
        self._set = stateful_set
        self._history = history
        self._now = now
        self._ordinals = statefulset_pods.numbers(stateful_set)
        self._ordered = stateful_set.spec.pod_management_policy != "Parallel"

    def decide(self) -> None:
        if self._scale_up() and self._scale_down():
            self._update()

    def _scale_up(self) -> bool:
        """Create missing pods, and return whether the next stage can start."""
        creatable = min(_CREATE_BATCH_SIZE, workload_pods.creatable_pods(self.pods.values()))
        for number in self._ordinals:
            pod = self.pods.get(number)
            if pod is None:
                if not creatable:
                    return False
                self._create(number)
                creatable -= 1
            elif pod.has_finished and pod.metadata.deletion_timestamp is None:
                self._remove(pod)
            elif self._is_available(pod):
                continue
            elif self._is_stuck(number, pod):
                self._remove(pod)
            if self._ordered:
                return False
        return True

    def _scale_down(self) -> bool:
        """Delete surplus pods, highest ordinal first, and return whether the next stage can start."""
        surplus = sorted((number for number in self.pods if number not in self._ordinals), reverse=True)
        for number in surplus:
            pod = self.pods[number]
            # If several pods are unready, wait for the lowest to recover first.
            if self._is_awaited(pod) and not all(self._is_available(self.pods[each]) for each in surplus[1:]):
                break
            if pod.metadata.deletion_timestamp is None:
                self._remove(pod)
            if self._ordered:
                break
        return not (surplus and self._ordered)

    def _update(self) -> None:
        if self._strategy_type == "OnDelete":
            return
        present = [self.pods.get(number) for number in self._ordinals]
        missing = sum(pod is None or not self._is_available(pod) for pod in present)
        budget = self._max_unavailable - missing
        for number in reversed(self._ordinals):
            pod = self.pods.get(number)
            if pod is None or self._is_terminating(pod) or not self._is_outdated(number, pod):
                continue
            if budget <= 0:
                return
            self._remove(pod)
            budget -= 1

    @property
    def _strategy_type(self) -> str:
        strategy = self._set.spec.update_strategy
        return (strategy.type if strategy is not None else None) or "RollingUpdate"

    @property
    def _max_unavailable(self) -> int:
        rolling = self._set.spec.update_strategy.rolling_update if self._set.spec.update_strategy else None
        configured = rolling.max_unavailable if rolling is not None else None
        return max(1, resolve_percentage(configured, len(self._ordinals), up=True))

    def _revision_for(self, number: int) -> str:
        """Return the revision for an ordinal: the current one below the partition, otherwise the update revision."""
        strategy = self._set.spec.update_strategy
        rolling = strategy.rolling_update if strategy is not None else None
        partition = (rolling.partition or 0) if rolling is not None else 0
        below = self._strategy_type == "RollingUpdate" and number - self._ordinals.start < partition
        return (self._history.current if below else self._history.update).metadata.name

    def _is_outdated(self, number: int, pod: Pod) -> bool:
        return (
            self._revision_for(number) == self._history.update.metadata.name
            and revisions.revision_of(pod) != self._history.update.metadata.name
        )

    def _is_stuck(self, number: int, pod: Pod) -> bool:
        """Return whether an unavailable pod should be replaced out of order."""
        if self._strategy_type != "RollingUpdate" or self._is_terminating(pod) or not self._is_outdated(number, pod):
            return False
        return not (self._is_awaited(pod) and self._has_proven_template(pod))

    def _is_awaited(self, pod: Pod) -> bool:
        """Return whether the set is ordered and the pod may still become available."""
        return self._ordered and not pod.has_finished and not self._is_available(pod)

    def _has_proven_template(self, pod: Pod) -> bool:
        """Return whether the pod has the pre-update template and another pod is available with that template."""
        current = self._history.current.metadata.name
        return revisions.revision_of(pod) == current and any(
            revisions.revision_of(each) == current and self._is_available(each) for each in self.pods.values()
        )

    def _is_terminating(self, pod: Pod) -> bool:
        return pod.metadata.deletion_timestamp is not None or pod.metadata.uid in self._deleted_uids

    def _is_available(self, pod: Pod) -> bool:
        return is_active(pod) and is_available(pod, self._set.spec.min_ready_seconds or 0, self._now)

    def _create(self, number: int) -> None:
        other = self._view.get(Pod, self._set.metadata.namespace, statefulset_pods.pod_name(self._set, number))
        if other is not None:
            if other.metadata.deletion_timestamp is None:
                self._reject(self._describe_name_conflict(other))
            return
        revision = self._revision_for(number)
        template = self._history.template(revision)
        pod = statefulset_pods.new_pod(self._set, number, template, revision)
        claim_writes, pod = statefulset_pods.claims_for_pod(self._view, self._set, number, pod)
        rejection = pod_admission.rejection_reason(template, self._set.metadata.namespace, self._view)
        if rejection := rejection or next(
            filter(None, (limit_violation(self._view, write.obj) for write in claim_writes)), ""
        ):
            self._reject(rejection)
            return
        self.writes += [*claim_writes, Create(pod)]
        self._record_event("SuccessfulCreate", "create", pod.metadata.name)

    def _reject(self, why: str) -> None:
        self.events.append(PlannedEvent(self._set, "Warning", "FailedCreate", f"Error creating: {why}"))
        self.requeue_at = self._now + timedelta(seconds=_REJECTED_RETRY_SECONDS)

    def _describe_name_conflict(self, pod: Pod) -> str:
        selector = selectors.from_object(self._set.spec.selector)
        exists = f'pod "{pod.metadata.name}" already exists'
        if selector.matches(pod.metadata.labels):
            return f"{exists} and belongs to another controller: delete the pod"
        return f"{exists} and does not match the selector {selector}: restore its labels, or delete it"

    def _remove(self, pod: Pod) -> None:
        self.writes.append(Remove(pod))
        self._deleted_uids.add(pod.metadata.uid)
        self._record_event("SuccessfulDelete", "delete", pod.metadata.name)

    def _record_event(self, reason: str, verb: str, name: str) -> None:
        message = f"{verb} Pod {name} in StatefulSet {self._set.metadata.name} successful"
        self.events.append(PlannedEvent(self._set, "Normal", reason, message))


def _status_writes(
    stateful_set: StatefulSet, history: revisions.TemplateHistory, pods: dict[int, Pod], now: datetime
) -> Iterator[Write]:
    active = [pod for pod in pods.values() if is_active(pod)]
    current, update = history.current.metadata.name, history.update.metadata.name
    ready = [pod for pod in active if pod.is_ready]
    updated = [pod for pod in active if revisions.revision_of(pod) == update]
    numbers = statefulset_pods.numbers(stateful_set)
    is_updated = all(number in pods and revisions.revision_of(pods[number]) == update for number in numbers)
    if is_updated and len(active) == len(ready) == len(numbers):
        current = update  # the update is complete
    status = StatefulSetStatus(
        available_replicas=sum(is_available(pod, stateful_set.spec.min_ready_seconds or 0, now) for pod in active),
        collision_count=history.collision_count,
        conditions=stateful_set.status.conditions,
        current_replicas=sum(revisions.revision_of(pod) == current for pod in active) or None,
        current_revision=current,
        observed_generation=stateful_set.metadata.generation,
        ready_replicas=len(ready) or None,
        replicas=len(pods),
        update_revision=update,
        updated_replicas=len(updated) or None,
    )
    if status != stateful_set.status:
        yield UpdateStatus(msgspec.structs.replace(stateful_set, status=status))
