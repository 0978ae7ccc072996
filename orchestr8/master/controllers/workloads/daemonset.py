"""Reconcile a DaemonSet: decide on which nodes to create, delete or replace its pod. Pure.

A node has one pod, and the replacement is created only after the old Pod object is gone. Only an update with maxSurge
briefly runs two. maxUnavailable and maxSurge limit how many nodes are updated at once; nodes that should not get a pod,
such as unreachable ones, do not count. An outdated pod that is unavailable is replaced immediately, because it may
never become available.

Source: Kubernetes, "DaemonSet", "Perform a Rolling Update on a DaemonSet".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.daemon_set import DaemonSet, DaemonSetStatus
from orchestr8.api.workloads.percentages import resolve_percentage
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.workloads import daemonset_nodes, revisions, workload_pods
from orchestr8.master.controllers.workloads.daemonset_nodes import NodeFit
from orchestr8.master.policy import pod_admission
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import earliest, is_active, is_available, next_available
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import past_time
from orchestr8.util.names import NameGenerator

_REJECTED_RETRY_SECONDS = 30  # delay before retrying a pod that admission rejected
_FAILED_BACKOFF_SECONDS = 10  # minimum interval between pods on a node, if they fail immediately


def decide(view: View, key: Key, now: Moment, names: NameGenerator) -> Plan:
    """Reconcile one DaemonSet."""
    daemon_set = view.get(DaemonSet, key.namespace, key.name)
    if daemon_set is None or daemon_set.metadata.deletion_timestamp is not None:
        return NOTHING
    selector = selectors.from_object(daemon_set.spec.selector)
    adoptions, pods = workload_pods.claim(
        view, daemon_set, selector, may_adopt=lambda pod: bool(daemonset_nodes.node_of(pod))
    )
    history = revisions.read_history(view, daemon_set, pods)
    reconciler = _Reconciler(view, daemon_set, revisions.revision_of(history.update), pods, now.wall, names)
    reconciler.decide()
    status_writes = tuple(_status_writes(daemon_set, history, reconciler.node_states, now.wall))
    return Plan(
        writes=(*adoptions, *history.writes, *reconciler.writes, *status_writes),
        fallback=(*adoptions, *history.writes, *status_writes),
        events=reconciler.events,
        wake_at=earliest(next_available(pods, daemon_set.spec.min_ready_seconds, now.wall), reconciler.requeue_at),
    )


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the DaemonSets that own or may adopt a changed pod or revision.

    Yield all DaemonSets when a node is added or removed, or when its labels or taints change.
    """
    if change.key.kind == "Node":
        before, after = (
            _scheduling_inputs(each.obj) if each is not None else None for each in (change.before, change.after)
        )
        if before != after:
            yield from all_keys(view)
        return
    yield from workload_pods.affected(change, "DaemonSet", lambda orphan: _potential_owners(view, orphan))


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("DaemonSet"))


def _scheduling_inputs(node: Object) -> object:
    return (node.metadata.labels, node.spec.taints) if isinstance(node, Node) else None


def _potential_owners(view: View, orphan: Object) -> Iterator[Key]:
    if orphan.metadata.labels:
        for daemon_set in view.list(DaemonSet, orphan.metadata.namespace):
            if selectors.from_object(daemon_set.spec.selector).matches(orphan.metadata.labels):
                yield key_of(daemon_set)


class _NodeState(msgspec.Struct, frozen=True):
    """One node and its daemon pods. ``pods`` holds the unfinished pods, oldest first."""

    node: str
    fit: NodeFit
    pods: tuple[Pod, ...]
    finished: tuple[Pod, ...]


class _Reconciler:
    """One reconcile of a DaemonSet. ``revision`` is the label value of pods with the current template."""

    def __init__(
        self, view: View, daemon_set: DaemonSet, revision: str, pods: list[Pod], now: datetime, names: NameGenerator
    ) -> None:
        self.writes: list[Write] = []
        self.requeue_at: datetime | None = None
        self._view = view
        self._set = daemon_set
        self._revision = revision
        self._now = now
        self._names = names
        self._template = daemonset_nodes.with_daemon_tolerations(daemon_set.spec.template)
        self._created: list[Pod] = []
        self._removed: list[Pod] = []
        self._events: list[PlannedEvent] = []
        strategy = daemon_set.spec.update_strategy
        self._is_rolling = strategy is None or strategy.type != "OnDelete"
        rolling = strategy.rolling_update if strategy is not None else None
        self.node_states = self._collect_node_states(pods)
        desired = sum(state.fit is NodeFit.RUN for state in self.node_states)
        self._surge = (
            resolve_percentage(rolling.max_surge, desired, up=True) if self._is_rolling and rolling is not None else 0
        )
        unavailable = resolve_percentage(rolling.max_unavailable, desired, up=True) if rolling is not None else 1
        self._max_unavailable = unavailable if self._surge else max(1, unavailable)

    @property
    def events(self) -> tuple[PlannedEvent, ...]:
        return (
            *self._events,
            *workload_pods.pod_events(self._set, self._created, "SuccessfulCreate", "Created"),
            *workload_pods.pod_events(self._set, self._removed, "SuccessfulDelete", "Deleted"),
        )

    def decide(self) -> None:
        outdated = [state for state in self.node_states if self._sync_node(state)]
        if self._is_rolling:
            self._update(outdated)
        if self._created and (
            rejection := pod_admission.rejection_reason(self._template, self._set.metadata.namespace, self._view)
        ):
            self._events.append(PlannedEvent(self._set, "Warning", "FailedCreate", f"Error creating: {rejection}"))
            self._requeue_by(self._now + timedelta(seconds=_REJECTED_RETRY_SECONDS))
            self._created = []
        self.writes = [*map(Remove, self._removed), *map(Create, self._created)]

    def _collect_node_states(self, pods: list[Pod]) -> list[_NodeState]:
        """Return every node, plus deleted nodes with a pending pod. node_lifecycle deletes the pods bound to those."""
        pods_by_node: dict[str, list[Pod]] = {node.metadata.name: [] for node in self._view.list(Node)}
        for pod in sorted(pods, key=_age):
            pods_by_node.setdefault(daemonset_nodes.node_of(pod), []).append(pod)
        node_states = []
        for name, node_pods in pods_by_node.items():
            node = self._view.get(Node, "", name)
            if node is None:
                node_pods = [pod for pod in node_pods if not pod.spec.node_name]
            finished = tuple(pod for pod in node_pods if pod.has_finished)
            running = tuple(pod for pod in node_pods if not pod.has_finished)
            fit = daemonset_nodes.node_fit(self._template.spec, node) if node is not None else NodeFit.REMOVE
            node_states.append(_NodeState(name, fit, running, finished))
        return node_states

    def _sync_node(self, state: _NodeState) -> bool:
        """Ensure that the node has exactly one pod, or none. Return whether it has an outdated pod to replace."""
        running = [pod for pod in state.pods if is_active(pod)]
        if state.fit is NodeFit.REMOVE:
            for pod in (*running, *state.finished):
                self._remove(pod)
            return False
        for pod in state.finished:
            self._delete_finished_pod(state, pod)
        new = [pod for pod in running if self._is_new(pod)]
        old = [pod for pod in running if not self._is_new(pod)]
        for pod in (*new[1:], *old[1:]):
            self._remove(pod)
        if new and old:
            if self._is_available(new[0]) or not self._is_available(old[0]):
                self._remove(old[0])
            elif not self._surge:
                self._remove(new[0])
        elif state.fit is NodeFit.RUN and not state.pods and not state.finished:
            self._create(state)
        return state.fit is NodeFit.RUN and bool(old) and not new

    def _update(self, outdated: list[_NodeState]) -> None:
        """Replace outdated pods within the update limits. On each of these nodes the oldest pod is outdated."""
        desired = [state for state in self.node_states if state.fit is NodeFit.RUN]
        if self._surge:
            budget = self._surge - sum(len(state.pods) > 1 for state in desired)
        else:
            budget = self._max_unavailable - sum(not any(map(self._is_available, state.pods)) for state in desired)
        for state in outdated:
            if self._surge and len(state.pods) > 1:
                continue  # do not add a third pod while one is still terminating
            if self._is_available(pod := next(filter(is_active, state.pods))):
                if budget <= 0:
                    continue
                budget -= 1
            if self._surge:
                self._create(state)
            else:
                self._remove(pod)

    def _delete_finished_pod(self, state: _NodeState, pod: Pod) -> None:
        """Delete a finished pod so that it can be replaced, after a delay if it was short-lived."""
        at = past_time(pod.metadata.creation_timestamp, self._now) + timedelta(seconds=_FAILED_BACKOFF_SECONDS)
        if at > self._now:
            self._requeue_by(at)
            return
        failed = pod.status.phase == "Failed"
        reason, kind = ("FailedDaemonPod", "Warning") if failed else ("SucceededDaemonPod", "Normal")
        message = (
            f"Found {'failed' if failed else 'finished'} pod {pod.metadata.name} on node {state.node}: replacing it"
        )
        self._events.append(PlannedEvent(self._set, kind, reason, message))
        self._remove(pod)

    def _create(self, state: _NodeState) -> None:
        labels = {**self._template.metadata.labels, revisions.REVISION_LABEL: self._revision}
        pod = daemonset_nodes.pinned_to(workload_pods.pod_from_template(self._set, self._template), state.node)
        self._created.append(workload_pods.with_generated_name(with_metadata(pod, labels=labels), self._names))

    def _remove(self, pod: Pod) -> None:
        if pod.metadata.deletion_timestamp is None:
            self._removed.append(pod)

    def _requeue_by(self, until: datetime) -> None:
        self.requeue_at = earliest(self.requeue_at, until)

    def _is_new(self, pod: Pod) -> bool:
        """Return whether the pod has the current template. Always False with OnDelete, which never compares them."""
        return self._is_rolling and revisions.revision_of(pod) == self._revision

    def _is_available(self, pod: Pod) -> bool:
        return is_active(pod) and is_available(pod, self._set.spec.min_ready_seconds or 0, self._now)


def _age(pod: Pod) -> tuple[bool, float, str]:
    """Return a sort key that puts scheduled pods before pending ones, then the oldest first."""
    return (not pod.spec.node_name, pod.metadata.created_seconds, pod.metadata.name)


def _status_writes(
    daemon_set: DaemonSet, history: revisions.TemplateHistory, node_states: list[_NodeState], now: datetime
) -> Iterator[Write]:
    seconds = daemon_set.spec.min_ready_seconds or 0
    desired = [state.pods for state in node_states if state.fit is NodeFit.RUN]
    available = sum(any(is_available(pod, seconds, now) for pod in pods) for pods in desired)
    revision = revisions.revision_of(history.update)
    status = DaemonSetStatus(
        collision_count=history.collision_count or None,
        conditions=daemon_set.status.conditions,
        current_number_scheduled=sum(bool(pods) for pods in desired),
        desired_number_scheduled=len(desired),
        number_available=available or None,
        number_misscheduled=sum(bool(state.pods) and state.fit is not NodeFit.RUN for state in node_states),
        number_ready=sum(any(pod.is_ready for pod in pods) for pods in desired),
        number_unavailable=len(desired) - available or None,
        observed_generation=daemon_set.metadata.generation,
        updated_number_scheduled=sum(bool(pods) and revisions.revision_of(pods[0]) == revision for pods in desired)
        or None,
    )
    if status != daemon_set.status:
        yield UpdateStatus(msgspec.structs.replace(daemon_set, status=status))
