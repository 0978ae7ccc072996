"""Detect problems with rollouts, Jobs, volume claims, loaded images and external IPs. Pure."""

from __future__ import annotations

import datetime as dt
import json
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import Event
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.machinery.conditions import find_condition, has_condition
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.network import reservations
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.well_known import DEPLOYMENT_REVISION
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.event_summaries import events_about
from orchestr8.master.state.events import FAILED_RECONCILE
from orchestr8.master.status.problems.outages import mark_outages
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View
from orchestr8.util.clock import LONG_AGO, past_time

_CLAIM_SECONDS = 30  # a claim may be created before its class, and provisioning takes time
_REPORT_FAILED_JOB_FOR = dt.timedelta(days=1)
_WAITS_FOR_ITS_POD = ("WaitForFirstConsumer", "WaitForPodScheduled")


def stuck_rollouts(view: View, now: dt.datetime) -> list[Problem]:
    return mark_outages(view, _stuck_rollouts(view), now)


def _stuck_rollouts(view: View) -> Iterator[Problem]:
    for deployment in view.list(Deployment):
        progressing = find_condition(deployment, "Progressing")
        if progressing is not None and progressing.reason == "ProgressDeadlineExceeded":
            status = deployment.status
            counts = f"{status.updated_replicas or 0} of {deployment.spec.replicas} pods are updated"
            yield Problem(
                reason=progressing.reason,
                cause=f"the rollout is stuck: {counts}, {status.available_replicas or 0} are available",
                hurts=_subject(deployment),
                remedy=_rollout_remedy(view, deployment),
                since=progressing.last_transition_time,
                lasting=True,
            )


def _rollout_remedy(view: View, deployment: Deployment) -> str:
    """Suggest a rollback only to a revision that is known to work, which need not be the previous one."""
    arguments, current = object_arguments(deployment), _revision_of(deployment)
    owned = view.derived(frozenset({"ReplicaSet"}), _replica_sets_by_owner).get(deployment.metadata.uid, ())
    earlier = [each for each in owned if 0 < _revision_of(each) < current]
    working = [_revision_of(each) for each in earlier if each.status.available_replicas]
    if not working:
        choose = f"  # or choose an earlier revision: orchestr8 rollback {arguments}" if earlier else ""
        return f"orchestr8 why {arguments}" + choose
    resume = f"orchestr8 rollout resume {arguments} && " if deployment.spec.paused else ""
    return f"{resume}orchestr8 rollout undo {arguments} --to-revision {max(working):d}  # or fix the new pods"


def _replica_sets_by_owner(view: View) -> Mapping[str, list[ReplicaSet]]:
    owned: dict[str, list[ReplicaSet]] = {}
    for each in view.list(ReplicaSet):
        if (owner := controller_of(each)) is not None:
            owned.setdefault(owner.uid, []).append(each)
    return owned


def _revision_of(obj: Object) -> int:
    try:
        return int(obj.metadata.annotations.get(DEPLOYMENT_REVISION, ""))
    except ValueError:
        return 0


def failed_jobs(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield each CronJob whose last finished run failed, and each other Job that failed in the past day."""
    for job, failure in _last_failures(view, now):
        owner, since = controller_of(job), failure.last_transition_time
        is_run = owner is not None and owner.kind == "CronJob"
        if is_run or now - past_time(since, now) < _REPORT_FAILED_JOB_FOR:
            namespace, why = job.metadata.namespace, failure.message or failure.reason
            afterwards = (
                "the next successful run clears this" if is_run else f"then: orchestr8 delete {object_arguments(job)}"
            )
            yield Problem(
                reason="JobFailed",
                cause=f"{'the last run' if is_run else 'the Job'} failed: {why}",
                hurts=affected_object("CronJob", namespace, owner.name)
                if owner is not None and is_run
                else _subject(job),
                remedy=f"orchestr8 logs {object_arguments(job)} --deleted  # {afterwards}",
                since=since,
                lasting=True,
            )


def _finished_jobs(view: View) -> list[Job]:
    return [job for job in view.list(Job) if has_condition(job, "Complete") or has_condition(job, "Failed")]


def _last_failures(view: View, now: dt.datetime) -> list[tuple[Job, Any]]:
    last: dict[str | None, Job] = {}
    finished = view.derived(frozenset({"Job"}), _finished_jobs)
    for job in sorted(finished, key=lambda each: past_time(each.metadata.creation_timestamp, now)):
        owner = controller_of(job)
        last[owner.uid if owner is not None and owner.kind == "CronJob" else job.metadata.uid] = job
    return [(job, find_condition(job, "Failed")) for job in last.values() if has_condition(job, "Failed")]


def patch_command(arguments: str, **spec: Any) -> str:
    patch = json.dumps({"spec": spec}, separators=(",", ":"))
    return f"orchestr8 patch {arguments} --type merge -p {shlex.quote(patch)}"


def pending_claims(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the claims that lost their volume or cannot get one. Waiting for the first pod is not a problem."""
    for claim in view.list(PersistentVolumeClaim):
        created_at, phase = claim.metadata.creation_timestamp, claim.status.phase
        if phase == "Bound" or claim.metadata.deletion_timestamp is not None:
            continue
        remedy = f"orchestr8 describe {object_arguments(claim)}"
        if phase == "Lost":
            cause = f"its volume {claim.spec.volume_name} no longer exists"
            yield Problem(reason="ClaimLost", cause=cause, hurts=_subject(claim), remedy=remedy, lasting=True)
        elif created_at is not None and (now - created_at).total_seconds() >= _CLAIM_SECONDS:
            event = newest_event(view, claim)
            if event is not None and event.reason not in _WAITS_FOR_ITS_POD:
                remedy = (
                    "orchestr8 get storageclasses,persistentvolumes  # create a matching class or volume, or "
                    "re-create the claim"
                )
                cause = f"no volume is available: {event.message}"
                since = event.first_timestamp  # the claim may have waited for its first pod for a long time
                yield Problem(reason="ClaimWaits", cause=cause, hurts=_subject(claim), remedy=remedy, since=since)


def failed_images(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the loaded images that a node failed to import. Failed pulls are reported as pod problems."""
    for image in view.list(LoadedImage):
        if failed := [each for each in image.status.nodes if each.state == "Failed"]:
            yield Problem(
                reason="ImageNotLoaded",
                cause=f"failed to load on {', '.join(each.node for each in failed)}: {failed[0].message}",
                hurts=f"image {next(iter(image.spec.names), image.metadata.name)}",
                remedy="orchestr8 image load FILE",
            )


def unserved_addresses(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the Services with external IPs that an earlier version accepted but that nodes do not serve."""
    reserved = reservations.host_reservations(
        cluster_settings.cluster_settings(view), view.list(Node), view.get(EndpointSlice, *reservations.API_SERVICE)
    )
    for service in view.list(Service):
        faults = {
            ip: reserved.address_problem(ip) or reserved.external_ip_problem(ip) for ip in service.spec.external_ips
        }
        if why := "; ".join(filter(None, faults.values())):
            cause = f"{_subject(service)} is not reachable at one of its externalIPs: {why}"
            remedy = patch_command(object_arguments(service), externalIPs=[ip for ip in faults if not faults[ip]])
            yield Problem(reason="AddressNotServed", cause=cause, hurts=_subject(service), remedy=remedy)


def _subject(obj: Object) -> str:
    return affected_object(obj.kind, obj.metadata.namespace, obj.metadata.name)


def object_arguments(obj: Object) -> str:
    """Return the command-line arguments that select the object."""
    return f"{shlex.quote(obj.kind.lower())}/{shlex.quote(obj.metadata.name)} -n {obj.metadata.namespace}"


def newest_event(view: View, obj: Object) -> Event | None:
    """Return the newest event other than FailedReconcile, which only repeats the more specific ones."""
    events = (each for each in reversed(events_about(view, obj)) if each.reason != FAILED_RECONCILE)
    return max(events, key=lambda each: (each.last_timestamp or LONG_AGO, each.type == "Warning"), default=None)
