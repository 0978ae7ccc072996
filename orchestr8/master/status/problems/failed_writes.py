"""Detect objects whose controllers cannot write, because a quota, webhook, policy or the store rejects them. Pure.

Conditions are the best evidence. Most kinds have none for this, and status updates can be denied too, so the
controllers' events fill the gap. Events are not subject to admission.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterator
from shlex import quote
from typing import Any

from orchestr8.api.core.events import Event
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import Object
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.state import events
from orchestr8.master.state.event_summaries import events_about, events_with_reason
from orchestr8.master.status.problems.outages import mark_outages
from orchestr8.master.status.problems.owners import owner_chain, top_owner
from orchestr8.master.status.problems.workloads import newest_event, object_arguments, patch_command
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View
from orchestr8.util.clock import past_time

WRITE_FAILURE_REASONS = ("QuotaRefuses", "FailedCreate", "FailedDelete", "FailedReconcile")
# A new leader does not know of the old one's failures, so it records no recovery.
_FAILURE_EXPIRES_AFTER = dt.timedelta(seconds=2.5 * events.FAILED_RECONCILE_INTERVAL_SECONDS)
_SERVING_KINDS = (Deployment, ReplicaSet, ReplicationController, StatefulSet, DaemonSet)
_EXCEEDED_QUOTA = re.compile(r"exceeded quota: ([a-z0-9][a-z0-9.-]*), requested: (\S+), used:")
_POLICY = re.compile(r"\b(\w+AdmissionPolicy) '([a-z0-9][a-z0-9.-]*)'")
_WEBHOOK = re.compile(r'(admission|calling) webhook "')
_LONG_AGO = dt.datetime.min.replace(tzinfo=dt.UTC)

_Failure = tuple[Object, Problem]


def failed_writes(view: View, now: dt.datetime, within: Object | None = None) -> list[Problem]:
    """Return the current failures, as problems of the top-level owners.

    With ``within``, return only those of this object and of the objects that it controls.
    """

    def select(failures: Iterator[_Failure]) -> list[_Failure]:
        if within is None:
            return list(failures)
        subject = owner_chain(view, within)[0]
        return [(obj, problem) for obj, problem in failures if subject in owner_chain(view, obj)]

    found = select(_rejected_pods(view)) + select(_undeletable_content(view))
    explained = {problem.hurts for _, problem in found}
    for obj, problem in select(_failed_reconciles(view, now)):
        if problem.hurts not in explained:
            explained.add(problem.hurts)
            found.append((obj, problem))
    serving = mark_outages(view, (problem for obj, problem in found if _wants_pods(obj)), now)
    return serving + [problem for obj, problem in found if not _wants_pods(obj)]


def _wants_pods(obj: Any) -> bool:
    return isinstance(obj, _SERVING_KINDS) and getattr(obj.spec, "replicas", None) != 0


def _rejected_pods(view: View) -> Iterator[_Failure]:
    pod_sets: list[Object] = [*view.list(ReplicaSet), *view.list(ReplicationController)]
    for each in pod_sets:
        failure = find_condition(each, "ReplicaFailure")
        if failure is None or failure.status != "True":
            continue
        why, since = failure.message or "", failure.last_transition_time
        if failure.reason == "FailedDelete":
            yield _failure(view, each, "FailedDelete", f"cannot delete pods: {why}", since)
        else:
            yield _create_failure(view, each, why, since)
    # These kinds have no condition for a failed create. Their event outlives the failure, so it counts only while pods
    # are missing.
    missing_pods: list[Object] = [
        *(each for each in view.list(StatefulSet) if each.status.replicas < (each.spec.replicas or 0)),
        *(e for e in view.list(DaemonSet) if e.status.current_number_scheduled < e.status.desired_number_scheduled),
        *(each for each in view.list(Job) if _has_no_pods(each)),
    ]
    for each in missing_pods:
        event = newest_event(view, each)
        if event is not None and event.reason == "FailedCreate":
            why = (event.message or "").removeprefix("Error creating: ")
            yield _create_failure(view, each, why, event.first_timestamp)


def _has_no_pods(job: Job) -> bool:
    has_finished = any(each.type in ("Complete", "Failed") and each.status == "True" for each in job.status.conditions)
    return not (has_finished or job.spec.suspend or job.status.active)


def _undeletable_content(view: View) -> Iterator[_Failure]:
    for namespace in view.list(Namespace):
        failure = find_condition(namespace, "NamespaceDeletionContentFailure")
        if failure is not None and failure.status == "True":
            why = (failure.message or "").removeprefix("Failed to delete all content: ")
            cause = f"cannot delete its content: {why}"
            yield _failure(view, namespace, "FailedDelete", cause, failure.last_transition_time)


def _failed_reconciles(view: View, now: dt.datetime) -> Iterator[_Failure]:
    """Yield the failures that are recent and that their controller has not recovered from, the newest first."""
    for event in sorted(events_with_reason(view, events.FAILED_RECONCILE), key=_last_seen, reverse=True):
        if now - past_time(_last_seen(event), now) > _FAILURE_EXPIRES_AFTER:
            return
        about = event.involved_object
        stored = view.stored(about.kind or "", about.namespace or "", about.name or "")
        if stored is None or stored.obj.metadata.uid != about.uid:
            continue
        if event.metadata.namespace != (about.namespace or "default"):
            continue  # users can write events, but must not report problems in other namespaces
        recovered_at = max(
            (
                _last_seen(each)
                for each in events_about(view, stored.obj)
                if each.reason == events.RECONCILED and each.reporting_component == event.reporting_component
            ),
            default=_LONG_AGO,
        )
        if recovered_at < _last_seen(event):
            why = (event.message or "").removeprefix(events.FAILED_RECONCILE_PREFIX)
            # A failure that returns is counted in the same event, so its start is unknown.
            since = event.first_timestamp if recovered_at < (event.first_timestamp or _LONG_AGO) else None
            yield _failure(view, stored.obj, "FailedReconcile", f"cannot apply changes: {why}", since)


def _last_seen(event: Event) -> dt.datetime:
    return event.last_timestamp or _LONG_AGO


def _create_failure(view: View, workload: Object, why: str, since: dt.datetime | None) -> _Failure:
    cause = f"cannot create pods: {why}"
    if "quota" in why and not _admission_remedy(why):
        return _failure(view, workload, "QuotaRefuses", cause, since, quota_remedy(workload.metadata.namespace, why))
    return _failure(view, workload, "FailedCreate", cause, since)


def _failure(view: View, obj: Object, reason: str, cause: str, since: dt.datetime | None, remedy: str = "") -> _Failure:
    kind, name = obj.kind.lower(), obj.metadata.name
    if obj.metadata.namespace:
        hurts, arguments = top_owner(view, obj), object_arguments(obj)
    else:
        hurts = affected_object(kind, name, name) if isinstance(obj, Namespace) else f"{kind} {name}"
        arguments = f"{quote(kind)}/{quote(name)}"
    remedy = remedy or _admission_remedy(cause) or f"orchestr8 describe {arguments}"
    return obj, Problem(reason=reason, cause=cause, hurts=hurts, remedy=remedy, since=since, lasting=True)


def _admission_remedy(why: str) -> str:
    if policy := _POLICY.search(why):
        return (
            f"orchestr8 describe {quote(policy[1].lower())}/{quote(policy[2])}  # comply with the policy, or change it"
        )
    if _WEBHOOK.search(why):
        return (
            "orchestr8 get validatingwebhookconfigurations,mutatingwebhookconfigurations"
            "  # comply with the webhook, or repair it"
        )
    return ""


def quota_remedy(namespace: str, why: str) -> str:
    exceeded = _EXCEEDED_QUOTA.search(why)
    if exceeded is None:
        return "set the requests and limits that the quota requires, and apply the manifest again"
    hard = {each.partition("=")[0]: "LIMIT" for each in exceeded[2].split(",")}
    return f"{patch_command(f'resourcequota/{exceeded[1]} -n {namespace}', hard=hard)}  # or request less"
