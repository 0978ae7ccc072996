"""Decide whether the proxies hold a Service's requests, because its last ready pod is being replaced. Pure.

A hold begins only at the moment when the Service loses that pod to a deletion or a node's failure. It ends when a pod
is ready, when none is expected any more, or after a time limit, and cannot begin again before a pod has been ready. An
application that crashes, is scaled to zero or has never worked is therefore not held.

The sites that depend on the Service are held with it (state/site_dependencies.py). The Service of a sleeping Deployment
is held until that has woken.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence

from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import controller_of
from orchestr8.api.network.request_holds import (
    DEPENDENTS,
    DORMANT,
    HELD_SINCE,
    HOLD_MARKS,
    HOLD_SECONDS_MAX,
    HOLDS_SITES,
    SITES_HELD,
    SLEEP,
    UNSCHEDULED_SECONDS_MAX,
    WATCHED,
    can_serve,
    waiting_since,
)
from orchestr8.api.network.service import Endpoint, EndpointSlice, Service
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.volume import BUSY
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment, DeploymentCondition, ReplicaSet
from orchestr8.api.workloads.sleep import CANNOT_SLEEP, REASONS_WITHOUT_PODS, WAKING
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.state.proxy_pods import proxy_nodes
from orchestr8.master.state.site_dependencies import services_calling
from orchestr8.master.state.sites import site_services
from orchestr8.master.state.sleep import sleep_condition
from orchestr8.master.volume_rules.pod_volumes import is_pinned, volumes_of_pod
from orchestr8.store.view import View

RECHECK = dt.timedelta(seconds=1)  # a hold also depends on objects that the controller does not watch
_NO_DEADLINE = "true"
_DEPENDENTS_MAX = 500  # if there are more, the mark covers the whole namespace
_FAILURES = ("CrashLoopBackOff", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")


def hold_marks(
    view: View, service: Service, slices: Sequence[EndpointSlice], desired: Sequence[Endpoint], now: dt.datetime
) -> dict[str, str]:
    """Return the annotations for the Service's slices. ``slices`` are the stored ones."""
    conditions = _sleep_conditions(view, service)
    reasons = {each.reason for each in conditions}
    if reasons.isdisjoint((*REASONS_WITHOUT_PODS, WAKING)) or any(map(can_serve, desired)):
        marks = {} if any(each.is_ready for each in desired) else _replacement_marks(view, service, slices, now)
        return marks | ({SLEEP: WATCHED} if reasons else {})
    # A site waits for its waking database. Its own connection would be dropped, and repeated only after a second.
    woken_at = max(filter(None, (each.last_update_time for each in conditions if each.reason == WAKING)), default=None)
    marks = _replacement_marks(view, service, (), now, woken_at.isoformat()) if woken_at else {}
    return (marks if SITES_HELD in marks else {}) | {SLEEP: DORMANT}


def _sleep_conditions(view: View, service: Service) -> list[DeploymentCondition]:
    namespace, selector = service.metadata.namespace, service.spec.selector.items()
    deployments = view.list(Deployment, namespace) if view.count(APPLICATION_KIND, namespace) else ()
    own = (
        each for each in deployments if each.spec.replicas and selector <= each.spec.template.metadata.labels.items()
    )
    return [each for each in map(sleep_condition, own) if each and each.reason != CANNOT_SLEEP]


def _replacement_marks(
    view: View, service: Service, slices: Sequence[EndpointSlice], now: dt.datetime, since: str = ""
) -> dict[str, str]:
    stored = {key: text for part in slices for key, text in part.metadata.annotations.items() if key in HOLD_MARKS}
    since = since or stored.get(HELD_SINCE) or _hold_start(view, service, slices, now)
    if abs(_seconds_since(since, now)) >= HOLD_SECONDS_MAX or not expects_pod(view, service):
        return {}
    before = stored.get(SITES_HELD) if HELD_SINCE in stored else _NO_DEADLINE
    if before and (dependents := _find_dependents(view, service)) and (mark := _sites_mark(view, service, before, now)):
        listed = {DEPENDENTS: ",".join(sorted(dependents))} if len(dependents) <= _DEPENDENTS_MAX else {}
        return {HELD_SINCE: since, SITES_HELD: mark, **listed}
    return {} if service.spec.is_headless else {HELD_SINCE: since}


def _hold_start(view: View, service: Service, slices: Sequence[EndpointSlice], now: dt.datetime) -> str:
    """Return the start of a new hold, or "" if the Service has not just lost its last ready pod or is not held."""
    were_ready = [each for part in slices for each in part.endpoints if each.is_ready]
    if not were_ready or not proxy_nodes(view):
        return ""
    if any(_was_taken_away(view, service, each) for each in were_ready):
        return now.isoformat(timespec="milliseconds")
    # A readiness probe may fail while the database is away. With the same start, failing pods cannot renew the hold.
    return waiting_since(view.list(EndpointSlice, service.metadata.namespace), service.metadata.name)


def _sites_mark(view: View, service: Service, before: str, now: dt.datetime) -> str:
    """Return the value of SITES_HELD, or "" if the sites would wait in vain."""
    pods = unfinished_pods(view, service)
    if any(_has_locked_volume(view, pod) for pod in pods):  # where the pod fits is known only after the operation
        return _NO_DEADLINE
    if any(_is_stranded(view, pod) for pod in pods):
        return ""
    if not pods or any(pod.spec.node_name for pod in pods):
        return _NO_DEADLINE
    if before == _NO_DEADLINE:
        return (now + dt.timedelta(seconds=UNSCHEDULED_SECONDS_MAX)).isoformat(timespec="milliseconds")
    return before if _seconds_since(before, now) < 0 else ""


def may_hold_sites(service: Service) -> bool:
    return service.metadata.annotations.get(HOLDS_SITES) != "false"


def _find_dependents(view: View, service: Service) -> set[str]:
    """Return the Services that depend on this one, if a site is among them.

    A second Service for the pods of a site, such as one for its metrics, is not a dependency.
    """
    namespace, pods = service.metadata.namespace, unfinished_pods(view, service)
    sites = site_services(view, namespace)
    related = [service, *(each for pod in pods for each in view.services_selecting(namespace, pod.metadata.labels))]
    if not may_hold_sites(service) or not sites.isdisjoint(each.metadata.name for each in related):
        return set()
    dependents = services_calling(view, service)
    return set() if sites.isdisjoint(dependents) else dependents


def _has_locked_volume(view: View, pod: Pod) -> bool:
    return any(BUSY in each.metadata.annotations for each in filter(None, volumes_of_pod(view, pod)))


def _is_stranded(view: View, pod: Pod) -> bool:
    """Return whether the pod was lost with a cordoned or failed node that has the only copy of its volume."""
    node = view.get(Node, "", pod.spec.node_name or "")
    is_evicted = bool(node and node.spec.unschedulable and pod.metadata.deletion_timestamp)
    return node is not None and (is_evicted or not node.is_ready) and is_pinned(view, pod, [node])


def _seconds_since(text: str, now: dt.datetime) -> float:
    """Return infinity unless ``text`` is a time. Users can edit the annotations."""
    try:
        return (now - dt.datetime.fromisoformat(text)).total_seconds()
    except (TypeError, ValueError):
        return math.inf


def _was_taken_away(view: View, service: Service, endpoint: Endpoint) -> bool:
    """Return whether the endpoint's pod was deleted, evicted or lost with its node, rather than failing by itself."""
    if (target := endpoint.target_ref) is None:
        return False
    pod = view.get(Pod, service.metadata.namespace, target.name or "")
    if pod is None or pod.metadata.uid != target.uid or pod.metadata.deletion_timestamp is not None:
        return True
    node = view.get(Node, "", pod.spec.node_name or "")
    return pod.has_finished or node is None or not node.is_ready


def expects_pod(view: View, service: Service) -> bool:
    """Return whether a pod of the Service is starting without failing, or will be created."""
    namespace, selector = service.metadata.namespace, service.spec.selector
    successors = [pod for pod in unfinished_pods(view, service) if pod.metadata.deletion_timestamp is None]
    if successors:
        return not all(map(is_failing, successors))
    workloads: list[Deployment | StatefulSet | DaemonSet | ReplicaSet] = [
        *view.list(Deployment, namespace),
        *view.list(StatefulSet, namespace),
        *view.list(DaemonSet, namespace),
        *(each for each in view.list(ReplicaSet, namespace) if controller_of(each) is None),
    ]
    return any(
        selector.items() <= each.spec.template.metadata.labels.items() and _wants_pods(view, each) for each in workloads
    )


def unfinished_pods(view: View, service: Service) -> list[Pod]:
    """Include terminating pods, because a replacement cannot be scheduled while its predecessor has the volume."""
    pods = view.matching(Pod, service.metadata.namespace, selectors.from_labels(service.spec.selector))
    return [pod for pod in pods if not pod.has_finished]


def _wants_pods(view: View, workload: Deployment | StatefulSet | DaemonSet | ReplicaSet) -> bool:
    meta = workload.metadata
    if meta.deletion_timestamp is not None:
        return False
    if isinstance(workload, DaemonSet) or workload.spec.replicas:
        return True
    # A release scales its Deployment to zero while the release command uses the volume.
    return isinstance(workload, Deployment) and any(
        each.stopped_deployment == meta.name for each in unfinished_requests(view, meta.namespace)
    )


def is_failing(pod: Pod) -> bool:
    states = (each.state for each in (*pod.status.init_container_statuses, *pod.status.container_statuses))
    return any(
        state is not None and state.waiting is not None and state.waiting.reason in _FAILURES for state in states
    )
