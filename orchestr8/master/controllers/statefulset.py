"""Decide the next safe step of a StatefulSet: which of its numbered pods to create, end or replace now. Pure.

Ordered sets act on one pod at a time: pods start from the lowest number, each when those below it are available, and
end from the highest. An update goes from the highest number down to the partition and never takes more than
maxUnavailable. A pod that runs and is not ready may be catching up with the others, so an ordered set waits for it. It
does not wait for a pod that cannot start, or whose template may be at fault: that could take for ever.

Source: Kubernetes, "StatefulSets" (deployment and scaling guarantees, update strategies).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

import msgspec

from orchestr8.api import selectors
from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.stateful import StatefulSet, StatefulSetStatus
from orchestr8.master import pod_admission
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import Moment, revisions, statefulset_pods, workload_pods
from orchestr8.master.controllers.object_state import earliest, is_active, is_available, next_available
from orchestr8.master.controllers.rollout import resolve_percentage
from orchestr8.master.namespace_limits.quota_enforcement import limit_violation
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View

_CREATED_AT_ONCE = 100  # the rest follows in the next plan
_REFUSED_PAUSE_SECONDS = 30  # until a pod that may not be made is tried again


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Plan one StatefulSet."""
    stateful_set = view.get(StatefulSet, key.namespace, key.name)
    if stateful_set is None or stateful_set.metadata.deletion_timestamp is not None:
        return NOTHING
    selector = selectors.from_object(stateful_set.spec.selector)
    adoptions, pods = workload_pods.claim(
        view, stateful_set, selector, lambda pod: statefulset_pods.ordinal(stateful_set, pod) is not None
    )
    known = revisions.read_history(view, stateful_set, pods, stateful_set.status.current_revision or "")
    step = _Step(view, stateful_set, known, pods, now.wall)
    step.decide()
    kept = statefulset_pods.retention_writes(view, stateful_set, pods)
    counted = _count(stateful_set, known, step.pods, now.wall)
    return Plan(
        writes=(*adoptions, *known.writes, *kept, *step.writes, *counted),
        events=tuple(step.notes),
        wake_at=earliest(next_available(pods, stateful_set.spec.min_ready_seconds, now.wall), step.held_until),
    )


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a set's own key; for a pod, revision or claim the set that owns it; for an orphan those that may adopt
    it."""
    return workload_pods.affected(change, "StatefulSet", lambda orphan: _may_adopt(view, orphan))


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("StatefulSet"))


def _may_adopt(view: View, orphan: Object) -> Iterator[Key]:
    if isinstance(orphan, Pod) and orphan.metadata.labels:
        for stateful_set in view.list(StatefulSet, orphan.metadata.namespace):
            if statefulset_pods.ordinal(stateful_set, orphan) is not None:
                yield key_of(stateful_set)


class _Step:
    """Collects what one look decides. ``pods``: the set's own, by number."""

    def __init__(
        self,
        view: View,
        stateful_set: StatefulSet,
        known: revisions.TemplateHistory,
        pods: list[Pod],
        now: datetime,
    ) -> None:
        numbered = ((statefulset_pods.ordinal(stateful_set, pod), pod) for pod in pods)
        self.pods = {number: pod for number, pod in numbered if number is not None}
        self.writes: list[Write] = []
        self.notes: list[PlannedEvent] = []
        self.held_until: datetime | None = None
        self._leaving: set[str] = set()
        self._view = view
        self._set = stateful_set
        self._known = known
        self._now = now
        self._wanted = statefulset_pods.numbers(stateful_set)
        self._ordered = stateful_set.spec.pod_management_policy != "Parallel"

    def decide(self) -> None:
        if self._fill() and self._shrink():
            self._update()

    def _fill(self) -> bool:
        """Create what is missing; return whether the next stage may begin."""
        creatable = min(_CREATED_AT_ONCE, workload_pods.creatable_pods(self.pods.values()))
        for number in self._wanted:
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

    def _shrink(self) -> bool:
        """End surplus pods, the highest number first; return whether none is left."""
        surplus = sorted((number for number in self.pods if number not in self._wanted), reverse=True)
        for number in surplus:
            pod = self.pods[number]
            # Of several that are not ready the lowest is to recover first.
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
        present = [self.pods.get(number) for number in self._wanted]
        missing = sum(pod is None or not self._is_available(pod) for pod in present)
        budget = self._max_unavailable - missing
        for number in reversed(self._wanted):
            pod = self.pods.get(number)
            if pod is None or self._is_leaving(pod) or not self._is_outdated(number, pod):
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
        wanted = rolling.max_unavailable if rolling is not None else None
        return max(1, resolve_percentage(wanted, len(self._wanted), up=True))

    def _revision_for(self, number: int) -> str:
        """Return the revision of a number: below the partition the one that is being left, else the newest."""
        strategy = self._set.spec.update_strategy
        rolling = strategy.rolling_update if strategy is not None else None
        partition = (rolling.partition or 0) if rolling is not None else 0
        below = self._strategy_type == "RollingUpdate" and number - self._wanted.start < partition
        return (self._known.current if below else self._known.update).metadata.name

    def _is_outdated(self, number: int, pod: Pod) -> bool:
        return (
            self._revision_for(number) == self._known.update.metadata.name
            and revisions.revision_of(pod) != self._known.update.metadata.name
        )

    def _is_stuck(self, number: int, pod: Pod) -> bool:
        """Return whether a pod that is not available is replaced out of turn."""
        if self._strategy_type != "RollingUpdate" or self._is_leaving(pod) or not self._is_outdated(number, pod):
            return False
        return not (self._is_awaited(pod) and self._has_proved_template(pod))

    def _is_awaited(self, pod: Pod) -> bool:
        """Return whether the set is ordered, and the pod runs without being available."""
        states = (each.state for each in pod.status.container_statuses)
        runs = pod.status.phase == "Running" and all(state is not None and state.running for state in states)
        return self._ordered and runs and not self._is_available(pod)

    def _has_proved_template(self, pod: Pod) -> bool:
        """Return whether the pod has the template from before the update, and some pod is available with that."""
        current = self._known.current.metadata.name
        return revisions.revision_of(pod) == current and any(
            revisions.revision_of(each) == current and self._is_available(each) for each in self.pods.values()
        )

    def _is_leaving(self, pod: Pod) -> bool:
        return pod.metadata.deletion_timestamp is not None or pod.metadata.uid in self._leaving

    def _is_available(self, pod: Pod) -> bool:
        return is_active(pod) and is_available(pod, self._set.spec.min_ready_seconds or 0, self._now)

    def _create(self, number: int) -> None:
        revision = self._revision_for(number)
        template = self._known.template(revision)
        pod = statefulset_pods.new_pod(self._set, number, template, revision)
        claim_writes, pod = statefulset_pods.claims_for_pod(self._view, self._set, number, pod)
        refused = pod_admission.refusal_reason(template, self._set.metadata.namespace, self._view)
        if refused := refused or next(
            filter(None, (limit_violation(self._view, write.obj) for write in claim_writes)), ""
        ):
            self.notes.append(PlannedEvent(self._set, "Warning", "FailedCreate", f"Error creating: {refused}"))
            self.held_until = self._now + timedelta(seconds=_REFUSED_PAUSE_SECONDS)
            return
        self.writes += [*claim_writes, Create(pod)]
        self._note("SuccessfulCreate", "create", pod.metadata.name)

    def _remove(self, pod: Pod) -> None:
        self.writes.append(Remove(pod))
        self._leaving.add(pod.metadata.uid)
        self._note("SuccessfulDelete", "delete", pod.metadata.name)

    def _note(self, reason: str, verb: str, name: str) -> None:
        message = f"{verb} Pod {name} in StatefulSet {self._set.metadata.name} successful"
        self.notes.append(PlannedEvent(self._set, "Normal", reason, message))


def _count(
    stateful_set: StatefulSet, known: revisions.TemplateHistory, pods: dict[int, Pod], now: datetime
) -> Iterator[Write]:
    active = [pod for pod in pods.values() if is_active(pod)]
    current, update = known.current.metadata.name, known.update.metadata.name
    ready = [pod for pod in active if pod.is_ready]
    updated = [pod for pod in active if revisions.revision_of(pod) == update]
    numbers = statefulset_pods.numbers(stateful_set)
    is_updated = all(number in pods and revisions.revision_of(pods[number]) == update for number in numbers)
    if is_updated and len(active) == len(ready) == len(numbers):
        current = update  # the update is complete
    status = StatefulSetStatus(
        available_replicas=sum(is_available(pod, stateful_set.spec.min_ready_seconds or 0, now) for pod in active),
        collision_count=known.collision_count,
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
