"""The one definition of an application's health. Pure.

It is stored in the Application's status, from which `get apps`, `status`, `why`, alerts, metrics and the dashboard read
it. What only a request can show comes from site_checks.py. See design/health.md.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Sequence
from shlex import quote
from typing import NamedTuple

from orchestr8.api.application import (
    CANNOT_WAKE,
    CERTIFICATE_INVALID,
    CLAIM_MISSING,
    DATABASE_MISSING,
    DATABASE_UNAVAILABLE,
    DEGRADED,
    DOWN,
    FALLING_ASLEEP,
    HEALTHY,
    HIGH_ERROR_RATE,
    NOT_SERVED,
    PODS_UNAVAILABLE,
    RELEASING,
    SITE_DOWN,
    SLEEPING,
    STARTING,
    STOPPED,
    VOLUME_FULL,
    ApplicationStatus,
    SiteFailure,
)
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import Object
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.api.network.service import Service
from orchestr8.api.operation import FAILED, NEEDS, Operation
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import growth
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import CANNOT_SLEEP, STOPPING, WAKE_QUEUED, WAKING
from orchestr8.applications.hosts import ingress_hosts, redirected_hosts
from orchestr8.master.controllers.workloads.deployment_status import is_complete
from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.classic.rivals import describe_rival, winning_rival
from orchestr8.master.policy.host_names.records import read_records
from orchestr8.master.state.application_members import ApplicationMembers, Workload, used_databases
from orchestr8.master.state.lost_databases import recreation_command
from orchestr8.master.state.node_absence import is_rebooting
from orchestr8.master.state.object_state import is_active
from orchestr8.master.state.service_ports import backend_mismatches
from orchestr8.master.state.sleep import is_asleep, sleep_condition, sleep_reason
from orchestr8.master.status.problems.cluster import is_past_grace_period, workload_problems
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.status.problems.pod_remedies import scale_up_remedy
from orchestr8.master.status.problems.pods import is_crash, last_memory_kill
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.master.volume_rules.volume_backups import awaits_sleep_backup
from orchestr8.master.volume_rules.waking import find_wake_obstacle
from orchestr8.problems import Problem, affected_object
from orchestr8.util.clock import past_time

RECOVERING, AWAITING_CHECK = "Recovering", "AwaitingCheck"  # site_checks.py ends the second
_CHECK_SECONDS_MAX = 90  # a check that fails is stored sooner
_START_SECONDS = HOLD_SECONDS_MAX  # for as long as the proxies hold the requests of a pod that is replaced
_ROUTE_SECONDS = 10  # for a new Ingress, such as that of a clone, to get its address
_CRASH_SECONDS = 15  # without a readiness probe, a crashing container is ready for a moment after each restart
_QUEUE_SECONDS = 30  # a wake that has waited this long for memory is about to fail its requests
_CAUSE_CHARS = 300


class HealthVerdict(NamedTuple):
    """``reason`` is one word, for the Ready condition and the list of problems."""

    health: str
    reason: str
    message: str = ""
    remedy: str = ""


class HealthJudge:
    """Judges an application that has workloads, and no release at work. ``status`` is the stored one."""

    def __init__(
        self, members: ApplicationMembers, status: ApplicationStatus, operations: Sequence[Operation], now: dt.datetime
    ) -> None:
        self._members, self._status, self._operations, self._now = members, status, operations, now
        self._view, self._namespace = members.view, members.namespace
        release = status.current_release
        self._has_never_worked = bool(release and release.phase == FAILED and not status.last_good_release)
        self._was_unhealthy = (
            status.health in (DOWN, DEGRADED)
            or status.reason in (RECOVERING, AWAITING_CHECK)
            or (status.health == RELEASING and self._has_never_worked)
        )
        self._pods: list[Pod] = []  # those that _pod_findings has seen

    def verdict(self) -> HealthVerdict:
        """Return the worst health of all findings. The message names the likeliest cause first, and then its effect."""
        counts = [_pod_counts(each) for each in self._members.workloads if not isinstance(each, Job)]
        if counts and not any(wanted for _, wanted in counts):
            return HealthVerdict(STOPPED, STOPPED)
        main, has_slept = self._members.workloads[0], self._status.reason in (FALLING_ASLEEP, SLEEPING)
        if is_asleep(main) or (sleep_reason(main) == WAKING and has_slept):
            faults = (*self._wake_findings(), *self._data_findings(), *self._route_findings())
            return min(faults, key=lambda each: each.health != DOWN, default=self._asleep())
        pods = list(self._pod_findings())
        if pods and not self._was_unhealthy and (work := self._planned_work()):
            pods = [HealthVerdict(STARTING, "PlannedWork", work)]
        findings = [*self._data_findings(), *pods, *self._route_findings(), *self._site_findings()]
        starting = [each for each in findings if each.health == STARTING]
        found = [each for each in findings if each.health != STARTING]
        if not found:
            recovery = None if starting else self._recovery()
            if recovery and recovery.reason == AWAITING_CHECK and self._has_never_worked:
                return HealthVerdict(DOWN, AWAITING_CHECK)  # its message is the failure of the release
            return starting[0] if starting else recovery or self._healthy()
        cause, worst = found[0], min(found, key=lambda each: each.health != DOWN)
        message = cause.message if worst is cause else f"{cause.message}, and {worst.message}"
        return cause._replace(health=worst.health, message=message)

    def _healthy(self) -> HealthVerdict:
        kill = last_memory_kill(self._pods)
        return HealthVerdict(HEALTHY, HEALTHY, kill.description if kill else self._sleep_message(CANNOT_SLEEP))

    def _sleep_message(self, reason: str) -> str:
        condition = sleep_condition(self._members.workloads[0])
        return (condition.message or "") if condition and condition.reason == reason else ""

    def _asleep(self) -> HealthVerdict:
        """The application counts as asleep only once the backups have its last writes."""
        reason = sleep_reason(self._members.workloads[0])
        if reason in (WAKE_QUEUED, WAKING):
            why = self._sleep_message(WAKE_QUEUED)
            message = f"it is waiting to wake, because {why}" if why else self._planned_work() or "it is waking"
            return HealthVerdict(SLEEPING, SLEEPING, message)
        if reason == STOPPING:
            return HealthVerdict(HEALTHY, FALLING_ASLEEP, "it is falling asleep")
        for name, volume in self._volumes():
            if awaits_sleep_backup(self._view, volume):
                return HealthVerdict(HEALTHY, FALLING_ASLEEP, f"it falls asleep after a backup of claim {name}")
        return HealthVerdict(SLEEPING, SLEEPING, "the next request wakes it")

    def _wake_findings(self) -> Iterator[HealthVerdict]:
        workloads, prefix = (
            [*self._members.workloads, *self._members.databases],
            "it is asleep and cannot wake, because",
        )
        for server in self._members.databases:
            if not server.spec.replicas and not self._planned_work():
                cause = f"its database {server.metadata.name} is scaled to 0 replicas"
                yield HealthVerdict(DEGRADED, DATABASE_UNAVAILABLE, cause, scale_up_remedy(server))
        for each in workloads:
            if isinstance(each, Deployment) and is_asleep(each) and (obstacle := find_wake_obstacle(self._view, each)):
                name, state = obstacle
                message = f"{prefix} its volume is on node {name}, which is {state}"
                if (node := self._view.get(Node, "", name)) and is_rebooting(node, self._now):
                    yield HealthVerdict(SLEEPING, SLEEPING, f"it can wake after the reboot of node {name}")
                elif state == "drained":
                    yield HealthVerdict(DOWN, CANNOT_WAKE, message, f"orchestr8 uncordon {quote(name)}")
                else:
                    yield HealthVerdict(DOWN, CANNOT_WAKE, message, "orchestr8 status")
        condition, why = sleep_condition(workloads[0]), self._sleep_message(WAKE_QUEUED)
        if condition and why and self._seconds_since(condition.last_update_time) >= _QUEUE_SECONDS:
            yield HealthVerdict(DOWN, CANNOT_WAKE, f"{prefix} {why}", "orchestr8 top pods -A --sort-by memory")

    def _recovery(self) -> HealthVerdict | None:
        """The end of a cause does not prove that the site answers, and the repair may still restart the pods."""
        members, status = self._members, self._status
        if not self._was_unhealthy:
            return None
        if work := self._planned_work():
            return HealthVerdict(STARTING, RECOVERING, work)
        if restarting := next(filter(_is_rolling_out, (*members.databases, *members.workloads)), None):
            return HealthVerdict(STARTING, RECOVERING, f"{title_of(restarting)} is rolling out")
        is_checked = status.reason in (SITE_DOWN, CERTIFICATE_INVALID)  # only a passed check ends these
        is_overdue = status.reason == AWAITING_CHECK and self._seconds_since(status.since) >= _CHECK_SECONDS_MAX
        own = {each.metadata.uid for each in members.labelled(Ingress) if served_hosts(each)}
        if (
            is_checked
            or is_overdue
            or not any(each.ingress.metadata.uid in own for each in summaries.served(self._view))
        ):
            return None
        return HealthVerdict(STARTING, AWAITING_CHECK, "it is waiting for a check of its site")

    def _planned_work(self) -> str:
        members = self._members.boundary.members
        for each in (each for each in self._operations if not each.is_finished):
            if any(use.access != NEEDS and (use.kind, use.name) in members for use in each.status.uses or ()):
                return f"it is waiting for operation {each.name}"
        for _, volume in self._volumes():
            node = node_holding(volume, self._view.list(Node))
            if node is not None and is_rebooting(node, self._now):
                return f"it is waiting for the reboot of node {node.metadata.name}"
        return ""

    def _volumes(self) -> Iterator[tuple[str, PersistentVolume]]:
        for claim in self._members.claims:
            if volume := self._view.get(PersistentVolume, "", claim.spec.volume_name or ""):
                yield claim.metadata.name, volume

    def _data_findings(self) -> Iterator[HealthVerdict]:
        members, where = self._members, f"-n {self._namespace}"
        templates = (each.spec.template.spec for each in members.workloads)
        for name in used_databases(self._view, self._namespace, templates):
            if self._view.get(Deployment, self._namespace, name) is None:
                remedy = recreation_command(self._view, self._namespace, name)
                yield HealthVerdict(DEGRADED, DATABASE_MISSING, f"its database {name} does not exist", remedy)
        for name in members.boundary.claims:
            claim = self._view.get(PersistentVolumeClaim, self._namespace, name)
            if claim is None or claim.metadata.deletion_timestamp:
                remedy = f"orchestr8 revert pvc/{quote(name)} {where}  # keeps the data"
                yield HealthVerdict(DEGRADED, CLAIM_MISSING, f"its claim {name} was deleted", remedy)
        for name, volume in self._volumes():
            if (request := growth.read_request(volume)) and request.is_full:
                cause, fix = f"the volume of claim {name} is full", "enlarge the claim, or delete files"
                if request.is_disk_short:
                    cause, fix = f"{cause}, because its node has too little free disk space", "free space on the node"
                elif request.is_record:
                    fix = "raise the limit that it names, or delete files"
                remedy = f"orchestr8 why pvc/{quote(name)} {where}  # then {fix}"
                yield HealthVerdict(DEGRADED, VOLUME_FULL, cause, remedy)

    def _pod_findings(self) -> Iterator[HealthVerdict]:
        """Databases come first, because an application often fails without its database."""
        members = self._members
        workers = [each for each in members.followers if isinstance(each, Deployment)]
        everything: list[Workload] = [*members.databases, *members.workloads, *workers]
        for each in everything:
            is_main, is_database = each is members.workloads[0], each in members.databases
            (ready, wanted), pods = _pod_counts(each), [] if isinstance(each, Job) else self._pods_of(each)
            self._pods += pods
            failing = [pod for pod in pods if not pod.is_ready or self._has_just_crashed(pod)]
            ready = min(ready, len(pods) - len(failing)) if failing else ready
            if isinstance(each, Job):
                state = "" if ready else "has failed"
            elif ready < wanted or (not wanted and (is_main or is_database)):
                state = f"has {ready} of {wanted} pods available"
            else:
                is_stuck = isinstance(each, Deployment) and each.status.unavailable_replicas
                state = "has new pods that are not available" if is_stuck else ""
            if not state:
                continue
            subject = f"its database {each.metadata.name}" if is_database else title_of(each)
            reason = DATABASE_UNAVAILABLE if is_database else PODS_UNAVAILABLE
            health = DOWN if is_main and not ready else DEGRADED
            if isinstance(each, Deployment) and not wanted and not self._planned_work():
                yield HealthVerdict(health, reason, f"{subject} is scaled to 0 replicas", scale_up_remedy(each))
                continue
            problems = workload_problems(self._view, failing, self._now)
            if wanted and not isinstance(each, Job) and self._is_starting(failing, problems):
                yield HealthVerdict(STARTING, STARTING, f"{subject} {state}")
                continue
            cause = f": {problems[0].cause.partition('; ')[0][:_CAUSE_CHARS]}" if problems else ""
            remedy = problems[0].remedy if problems else f"orchestr8 why {quote(title_of(each))} -n {self._namespace}"
            yield HealthVerdict(health, reason, f"{subject} {state}{cause}", remedy)

    def _pods_of(self, workload: Deployment | DaemonSet) -> list[Pod]:
        labels = workload.spec.template.metadata.labels.items()
        wanted = workload.spec.selector.match_labels.items() if workload.spec.selector else labels
        subject = affected_object(workload.kind, self._namespace, workload.metadata.name)
        pods = (pod for pod in self._view.list(Pod, self._namespace) if wanted <= pod.metadata.labels.items())
        return [pod for pod in pods if is_active(pod) and top_owner(self._view, pod) == subject]

    def _has_just_crashed(self, pod: Pod) -> bool:
        return any(
            self._seconds_since(each.state.running.started_at) < _CRASH_SECONDS
            for each in pod.status.container_statuses
            if each.restart_count > 1 and each.state and each.state.running
            if each.last_state and each.last_state.terminated and is_crash(each.last_state.terminated)
        )

    def _is_starting(self, pods: Sequence[Pod], problems: Sequence[Problem]) -> bool:
        """Return whether new pods are merely on their way. Their probes fail until they have started."""
        is_early = self._status.reason != STARTING or self._seconds_since(self._status.since) < _START_SECONDS
        starts = (each.status.start_time or each.metadata.creation_timestamp for each in pods)
        are_new = all(self._seconds_since(each) < _START_SECONDS for each in starts)
        are_fine = not any(each.reason != "Unhealthy" and is_past_grace_period(each, self._now) for each in problems)
        return not self._was_unhealthy and is_early and are_new and are_fine

    def _seconds_since(self, time: dt.datetime | None) -> float:
        return (self._now - past_time(time, self._now)).total_seconds()

    def _route_findings(self) -> Iterator[HealthVerdict]:
        owners = read_records(self._view)
        for ingress in self._members.labelled(Ingress):
            hosts, why = served_hosts(ingress), f"orchestr8 why {quote(title_of(ingress))} -n {self._namespace}"
            if not (ingress.status.load_balancer and ingress.status.load_balancer.ingress):
                if self._was_unhealthy or self._seconds_since(ingress.metadata.creation_timestamp) >= _ROUTE_SECONDS:
                    yield HealthVerdict(DOWN, NOT_SERVED, f"no proxy serves {title_of(ingress)}", why)
                else:
                    yield HealthVerdict(STARTING, STARTING, f"{title_of(ingress)} is waiting for its address")
            for host in hosts:
                health = DOWN if host == hosts[0] else DEGRADED
                if (owner := owners.get(host)) and owner.namespace != self._namespace and not owner.shared:
                    yield HealthVerdict(health, NOT_SERVED, f"{host} belongs to another namespace", why)
                elif rival := winning_rival(self._view, ingress, host):
                    yield HealthVerdict(health, NOT_SERVED, describe_rival(rival, host, self._namespace), why)
            for path in (path for rule in ingress.spec.rules if rule.http for path in rule.http.paths):
                if (service := path.backend.service) and not self._view.get(Service, self._namespace, service.name):
                    yield HealthVerdict(DOWN, NOT_SERVED, f"service/{service.name} does not exist", why)

    def _site_findings(self) -> Iterator[HealthVerdict]:
        """An outage that an operation has recorded comes first, because it knows the repair."""
        ingresses = self._members.labelled(Ingress)
        hosts = {host for each in ingresses for host in served_hosts(each)}
        for outage in (each for operation in self._operations for each in operation.status.outages):
            if outage.host in hosts:
                yield HealthVerdict(DOWN, SITE_DOWN, f"{outage.host} is down: {outage.cause}", outage.remedy)
        yield from site_verdicts(self._members, self._status.site_failures)


def site_verdicts(members: ApplicationMembers, failures: Sequence[SiteFailure]) -> Iterator[HealthVerdict]:
    """The application is down only if the main name of one of its Ingresses fails entirely."""
    where = f"-n {members.namespace}"
    logs = f"orchestr8 logs app/{quote(members.name)} {where}"
    for ingress in members.labelled(Ingress) if failures else ():
        hosts = served_hosts(ingress)
        remedies = {
            CERTIFICATE_INVALID: f"orchestr8 describe {quote(title_of(ingress))} {where}"
            "  # then replace or delete its Secret",
            HIGH_ERROR_RATE: f"{logs} --requests --status 5xx  # without these options, it shows the application's log",
        }
        for each in (each for each in failures if each.host in hosts):
            health = DOWN if each.host == hosts[0] and not each.is_partial else DEGRADED
            message, remedy = f"the site {each.host} {each.cause}", remedies.get(each.reason, logs)
            if each.reason != CERTIFICATE_INVALID and (wrong := next(backend_mismatches(members.view, ingress), None)):
                message, remedy = f"{message}: {wrong.cause}", wrong.remedy
            yield HealthVerdict(health, each.reason, message, remedy)


def _is_rolling_out(workload: Workload) -> bool:
    if not isinstance(workload, Deployment) or workload.spec.paused:
        return False
    return workload.status.observed_generation != workload.metadata.generation or not is_complete(
        workload, workload.status
    )


def _pod_counts(workload: Workload) -> tuple[int, int]:
    """Return the available and the desired number."""
    if isinstance(workload, Job):
        return int(not has_condition(workload, "Failed")), 1
    if isinstance(workload, DaemonSet):
        return workload.status.number_available or 0, workload.status.desired_number_scheduled or 0
    return workload.status.available_replicas or 0, workload.spec.replicas or 0


def served_hosts(ingress: Ingress) -> tuple[str, ...]:
    document = codec.to_builtins(ingress)
    return tuple(each for each in ingress_hosts(document) if each not in redirected_hosts(document))


def title_of(obj: Object) -> str:
    return f"{type(obj).__name__.lower()}/{obj.metadata.name}"
