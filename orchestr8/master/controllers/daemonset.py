"""Decide the next safe step of a DaemonSet: on which nodes to create, end or replace its pod now. Pure.

A node has one pod, and its next one is created when the object of the last is gone; only an update with maxSurge has
two there for a while. An update takes an available pod away, or doubles one, on no more nodes at once than its bounds
say; nodes that shall have none, such as silent ones, do not count. A pod that is not available and has an outdated
template is replaced at once: it may never become available.

Source: Kubernetes, "DaemonSet", "Perform a Rolling Update on a DaemonSet".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

import msgspec

from orchestr8.api import selectors
from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.daemon_set import DaemonSet, DaemonSetStatus
from orchestr8.master import pod_admission
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import Moment, daemonset_nodes, revisions, workload_pods
from orchestr8.master.controllers.daemonset_nodes import NodeFit
from orchestr8.master.controllers.object_state import earliest, is_active, is_available, next_available
from orchestr8.master.controllers.rollout import resolve_percentage
from orchestr8.names import NameGenerator
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, UpdateStatus, Write
from orchestr8.store.view import Change, View

_REFUSED_PAUSE_SECONDS = 30  # until a pod that may not be made is tried again
_FAILED_PAUSE_SECONDS = 10  # a node gets no more than one pod in so long when they fail at once


def decide(view: View, key: Key, now: Moment, names: NameGenerator) -> Plan:
    """Plan one DaemonSet."""
    daemon_set = view.get(DaemonSet, key.namespace, key.name)
    if daemon_set is None or daemon_set.metadata.deletion_timestamp is not None:
        return NOTHING
    selector = selectors.from_object(daemon_set.spec.selector)
    adoptions, pods = workload_pods.claim(view, daemon_set, selector, lambda pod: bool(daemonset_nodes.node_of(pod)))
    known = revisions.read_history(view, daemon_set, pods)
    step = _Step(view, daemon_set, revisions.revision_of(known.update), pods, now.wall, names)
    step.decide()
    counted = _count(daemon_set, known, step.sites, now.wall)
    return Plan(
        writes=(*adoptions, *known.writes, *step.writes, *counted),
        events=step.events,
        wake_at=earliest(next_available(pods, daemon_set.spec.min_ready_seconds, now.wall), step.held_until),
    )


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield all sets for a node that comes, goes, or gets other labels or taints; else those that own or may adopt
    the pod."""
    if change.key.kind == "Node":
        before, after = (_offer(each.obj) if each is not None else None for each in (change.before, change.after))
        if before != after:
            yield from all_keys(view)
        return
    yield from workload_pods.affected(change, "DaemonSet", lambda orphan: _may_adopt(view, orphan))


def all_keys(view: View) -> Iterable[Key]:
    return (stored.key for stored in view.stored_list("DaemonSet"))


def _offer(node: Object) -> object:
    return (node.metadata.labels, node.spec.taints) if isinstance(node, Node) else None


def _may_adopt(view: View, orphan: Object) -> Iterator[Key]:
    if isinstance(orphan, Pod) and orphan.metadata.labels:
        for daemon_set in view.list(DaemonSet, orphan.metadata.namespace):
            if selectors.from_object(daemon_set.spec.selector).matches(orphan.metadata.labels):
                yield key_of(daemon_set)


class _Site(msgspec.Struct, frozen=True):
    """Describes one node. ``pods``: those that have not finished, the oldest first."""

    node: str
    fit: NodeFit
    pods: tuple[Pod, ...]
    finished: tuple[Pod, ...]


class _Step:
    """Collects what one look decides. ``revision``: the label of pods that have the newest template."""

    def __init__(
        self, view: View, daemon_set: DaemonSet, revision: str, pods: list[Pod], now: datetime, names: NameGenerator
    ) -> None:
        self.writes: list[Write] = []
        self.held_until: datetime | None = None
        self._view = view
        self._set = daemon_set
        self._revision = revision
        self._now = now
        self._names = names
        self._template = daemonset_nodes.with_daemon_tolerations(daemon_set.spec.template)
        self._created: list[Pod] = []
        self._removed: list[Pod] = []
        self._notes: list[PlannedEvent] = []
        strategy = daemon_set.spec.update_strategy
        self._rolls = strategy is None or strategy.type != "OnDelete"
        rolling = strategy.rolling_update if strategy is not None else None
        self.sites = self._sites(pods)
        wanted = sum(site.fit is NodeFit.RUN for site in self.sites)
        self._surge = (
            resolve_percentage(rolling.max_surge, wanted, up=True) if self._rolls and rolling is not None else 0
        )
        unavailable = resolve_percentage(rolling.max_unavailable, wanted, up=True) if rolling is not None else 1
        self._max_unavailable = unavailable if self._surge else max(1, unavailable)

    @property
    def events(self) -> tuple[PlannedEvent, ...]:
        return (
            *self._notes,
            *workload_pods.pod_events(self._set, self._created, "SuccessfulCreate", "Created"),
            *workload_pods.pod_events(self._set, self._removed, "SuccessfulDelete", "Deleted"),
        )

    def decide(self) -> None:
        outdated = [site for site in self.sites if self._tend(site)]
        if self._rolls:
            self._update(outdated)
        if self._created and (
            refused := pod_admission.refusal_reason(self._template, self._set.metadata.namespace, self._view)
        ):
            self._notes.append(PlannedEvent(self._set, "Warning", "FailedCreate", f"Error creating: {refused}"))
            self._hold(self._now + timedelta(seconds=_REFUSED_PAUSE_SECONDS))
            self._created = []
        self.writes = [*map(Remove, self._removed), *map(Create, self._created)]

    def _sites(self, pods: list[Pod]) -> list[_Site]:
        """Return every node, and deleted nodes that a pod waits for; node_lifecycle ends what ran there."""
        pods_by_node: dict[str, list[Pod]] = {node.metadata.name: [] for node in self._view.list(Node)}
        for pod in sorted(pods, key=_age):
            pods_by_node.setdefault(daemonset_nodes.node_of(pod), []).append(pod)
        sites = []
        for name, node_pods in pods_by_node.items():
            node = self._view.get(Node, "", name)
            if node is None:
                node_pods = [pod for pod in node_pods if not pod.spec.node_name]
            finished = tuple(pod for pod in node_pods if pod.has_finished)
            running = tuple(pod for pod in node_pods if not pod.has_finished)
            fit = daemonset_nodes.node_fit(self._template.spec, node) if node is not None else NodeFit.REMOVE
            sites.append(_Site(name, fit, running, finished))
        return sites

    def _tend(self, site: _Site) -> bool:
        """Make sure that the node has one pod, or none; return whether it has an outdated one which may be replaced."""
        running = [pod for pod in site.pods if is_active(pod)]
        if site.fit is NodeFit.REMOVE:
            for pod in (*running, *site.finished):
                self._remove(pod)
            return False
        for pod in site.finished:
            self._clear(site, pod)
        new = [pod for pod in running if self._is_new(pod)]
        old = [pod for pod in running if not self._is_new(pod)]
        for pod in (*new[1:], *old[1:]):
            self._remove(pod)
        if new and old:
            if self._is_available(new[0]) or not self._is_available(old[0]):
                self._remove(old[0])
            elif not self._surge:
                self._remove(new[0])
        elif site.fit is NodeFit.RUN and not site.pods and not site.finished:
            self._create(site)
        return site.fit is NodeFit.RUN and bool(old) and not new

    def _update(self, outdated: list[_Site]) -> None:
        """Replace outdated pods as far as the bounds allow; of each of these nodes the oldest pod is outdated."""
        wanted = [site for site in self.sites if site.fit is NodeFit.RUN]
        if self._surge:
            budget = self._surge - sum(len(site.pods) > 1 for site in wanted)
        else:
            budget = self._max_unavailable - sum(not any(map(self._is_available, site.pods)) for site in wanted)
        for site in outdated:
            if self._surge and len(site.pods) > 1:
                continue  # no third one beside a pod that is still ending
            if self._is_available(pod := next(filter(is_active, site.pods))):
                if budget <= 0:
                    continue
                budget -= 1
            if self._surge:
                self._create(site)
            else:
                self._remove(pod)

    def _clear(self, site: _Site, pod: Pod) -> None:
        """Delete a finished pod so that the next can follow, after a pause when it did not live long."""
        at = (pod.metadata.creation_timestamp or self._now) + timedelta(seconds=_FAILED_PAUSE_SECONDS)
        if at > self._now:
            self._hold(at)
            return
        failed = pod.status.phase == "Failed"
        reason, kind = ("FailedDaemonPod", "Warning") if failed else ("SucceededDaemonPod", "Normal")
        message = (
            f"Found {'failed' if failed else 'finished'} pod {pod.metadata.name} on node {site.node}: replacing it"
        )
        self._notes.append(PlannedEvent(self._set, kind, reason, message))
        self._remove(pod)

    def _create(self, site: _Site) -> None:
        labels = {**self._template.metadata.labels, revisions.REVISION_LABEL: self._revision}
        pod = daemonset_nodes.pinned_to(workload_pods.pod_from_template(self._set, self._template), site.node)
        self._created.append(workload_pods.with_generated_name(with_metadata(pod, labels=labels), self._names))

    def _remove(self, pod: Pod) -> None:
        if pod.metadata.deletion_timestamp is None:
            self._removed.append(pod)

    def _hold(self, until: datetime) -> None:
        self.held_until = earliest(self.held_until, until)

    def _is_new(self, pod: Pod) -> bool:
        """Return whether the pod has the newest template; with OnDelete any template will do."""
        return self._rolls and revisions.revision_of(pod) == self._revision

    def _is_available(self, pod: Pod) -> bool:
        return is_active(pod) and is_available(pod, self._set.spec.min_ready_seconds or 0, self._now)


def _age(pod: Pod) -> tuple[bool, float, str]:
    """Return the sort key that puts pods on their node before those that wait, then the oldest first."""
    return (not pod.spec.node_name, pod.metadata.created_seconds, pod.metadata.name)


def _count(
    daemon_set: DaemonSet, known: revisions.TemplateHistory, sites: list[_Site], now: datetime
) -> Iterator[Write]:
    seconds = daemon_set.spec.min_ready_seconds or 0
    wanted = [site.pods for site in sites if site.fit is NodeFit.RUN]
    available = sum(any(is_available(pod, seconds, now) for pod in pods) for pods in wanted)
    revision = revisions.revision_of(known.update)
    status = DaemonSetStatus(
        collision_count=known.collision_count or None,
        conditions=daemon_set.status.conditions,
        current_number_scheduled=sum(bool(pods) for pods in wanted),
        desired_number_scheduled=len(wanted),
        number_available=available or None,
        number_misscheduled=sum(bool(site.pods) and site.fit is not NodeFit.RUN for site in sites),
        number_ready=sum(any(pod.is_ready for pod in pods) for pods in wanted),
        number_unavailable=len(wanted) - available or None,
        observed_generation=daemon_set.metadata.generation,
        updated_number_scheduled=sum(bool(pods) and revisions.revision_of(pods[0]) == revision for pods in wanted)
        or None,
    )
    if status != daemon_set.status:
        yield UpdateStatus(msgspec.structs.replace(daemon_set, status=status))
