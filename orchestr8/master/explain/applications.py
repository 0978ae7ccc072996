"""Explain the state of a namespace, or of a workload, Service or Ingress by following it to its pods. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from shlex import quote
from typing import Any

import msgspec

from orchestr8.api.application import DEGRADED, DOWN, SITE_DOWN, STARTING, STOPPED, Application, FollowedImage
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery.conditions import find_condition, has_condition
from orchestr8.api.meta import Object
from orchestr8.api.network.dns_service import DNS_SERVICE
from orchestr8.api.network.ingress import OLD_CLASS, Ingress
from orchestr8.api.network.request_holds import DORMANT, sleep_marks
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service
from orchestr8.api.operation import FAILED, operation_command
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.access.updaters import find_updater
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.state.application_members import find_application, used_databases
from orchestr8.master.state.lost_databases import recreation_command
from orchestr8.master.state.object_state import is_active
from orchestr8.master.state.service_ports import port_mismatch
from orchestr8.master.state.sleep import is_asleep, sleep_condition
from orchestr8.master.status.problems.applications import is_health_problem
from orchestr8.master.status.problems.cluster import workload_problems
from orchestr8.master.status.problems.failed_writes import WRITE_FAILURE_REASONS, failed_writes
from orchestr8.master.status.problems.owners import owner_chain, top_owner
from orchestr8.master.status.problems.pod_remedies import memory_remedy, scale_up_remedy
from orchestr8.master.status.problems.pods import last_memory_kill
from orchestr8.master.status.problems.releases import STOPPED_BY_RELEASE, stopped_applications
from orchestr8.master.status.update_waits import update_waits
from orchestr8.master.storage.health.deleted_claims import CLAIM_DELETED, CLAIM_TERMINATING
from orchestr8.master.storage.health.failover import FAILOVER_REASONS, protected_claims
from orchestr8.master.storage.health.replication import pod_replication_warnings
from orchestr8.master.storage.health.superseded import WRITES_SUPERSEDED
from orchestr8.problems import Problem, affected_object, by_id, problem_json, worst_first
from orchestr8.store.view import View

KINDS = (
    *("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"),
    *("Service", "Ingress", "Namespace"),
)
_MAX_SERVICES = 20  # per Ingress; each takes a pass over the namespace's pods
_MAX_PROBLEMS = 10
_CLAIM_REASONS = (CLAIM_TERMINATING, CLAIM_DELETED, WRITES_SUPERSEDED)  # the pods' own problems do not show these


class _Findings(msgspec.Struct):
    """The lines that describe an object, and the pods and ``subjects`` whose problems affect it.

    ``stopped`` has the problems of the namespace's Deployments that a release has stopped, by subject.
    """

    lines: list[str] = []
    subjects: set[str] = set()
    pods: dict[str, Pod] = {}
    stopped: dict[str, Problem] = {}


def explain_application(
    view: View, obj: Object, known: Iterable[Problem], now: dt.datetime, members: Sequence[Object] | None = None
) -> dict[str, Any]:
    """Return the response of `orchestr8 why KIND/NAME`. ``known`` has the listed problems that the caller may see.

    ``members`` are the workloads and Ingresses of an Application.
    """
    stopped = {each.hurts: each for each in stopped_applications(view, now, obj.metadata.namespace)}
    found = _Findings(subjects={_subject(obj)}, stopped=stopped)
    updates: dict[str, str] = {}
    if members is not None and (app := find_application(view, obj.metadata.namespace, obj.metadata.name)):
        is_explained = app.status.health in (DOWN, DEGRADED, STARTING) or any(map(sleep_condition, members))
        reason = f": {app.status.message}" if is_explained and app.status.message else ""
        found.lines.append(f"Application {obj.metadata.name} is {app.status.health.lower() or 'new'}{reason}.")
        for image in (each for each in app.status.images if each.waiting and app.updates.every_seconds):
            updates[image.name] = _describe_update(view, app, image, now)
            found.lines.append(f"An update of {image.name} {updates[image.name]}.")
    for part in (parts := [obj] if members is None else members):
        found.subjects.add(_subject(part))
        if isinstance(part, Ingress):
            _inspect_ingress(view, part, found)
        elif isinstance(part, Service):
            _inspect_service(view, part, found)
        elif isinstance(part, Namespace):
            _inspect_namespace(part, found)
        else:
            _inspect_workload(view, part, found)
    # Pod problems are computed afresh, because the cluster's list omits those that have only just started.
    pods = found.pods.values()
    claims = {each.subject for each in protected_claims(view, pods)}
    namespace = obj.metadata.namespace
    used = {affected_object("PersistentVolumeClaim", namespace, use.claim) for pod in pods for use in claims_of(pod)}
    subjects = dict.fromkeys(FAILOVER_REASONS, claims) | dict.fromkeys(_CLAIM_REASONS, used)
    subjects |= {reason: set() for reason in (STOPPED_BY_RELEASE, *WRITE_FAILURE_REASONS)}  # the cluster's list may lag
    subjects[SITE_DOWN] = found.subjects | set(map(_subject, ingresses_of(view, namespace, parts)))
    rejected = (problem for part in parts for problem in failed_writes(view, now, within=part))
    listed = (each for each in known if each.hurts in subjects.get(each.reason, found.subjects) and not each.pods)
    current = (*workload_problems(view, pods, now), *pod_replication_warnings(view, pods, now))
    outages = (each for subject, each in stopped.items() if subject in found.subjects)
    problems = worst_first([*outages, *rejected, *current, *map(_without_referral, listed)])
    found.lines += _describe_databases(view, namespace, pods, {each.remedy for each in problems[:_MAX_PROBLEMS]})
    if (kill := last_memory_kill(pods)) and not any(each.log for each in problems):
        remedy = memory_remedy(kill.pod, top_owner(view, kill.pod), kill.container)
        found.lines += [f"The {kill.description}.", f"next:  {remedy}"]
    if len(problems) > _MAX_PROBLEMS:
        found.lines.append(f"Showing {_MAX_PROBLEMS} of {len(problems)} problems.")
    shown, state = by_id(problems[:_MAX_PROBLEMS]), "\n".join(found.lines)
    return {
        "text": "\n".join((state, *(f"{each.severity}: {each.text(now)}" for each in shown.values()))),
        "state": state,
        "problems": [problem_json(id_, each) for id_, each in shown.items()],
        **({"updates": updates} if updates else {}),
    }


def _describe_update(view: View, app: Application, image: FollowedImage, now: dt.datetime) -> str:
    if image.is_monitored:
        return "is available, but a monitor-only label keeps it from being released"
    waits = update_waits(view, app, image, now, (now - (image.since or now)).total_seconds())
    if app.status.health == STOPPED:
        waits.append("a running pod")
    if (updater := find_updater(view, app)) and updater.is_login_expired(now):
        waits.append("the next login of the user who last deployed or edited the application")
    return f"is waiting for {', and for '.join(waits)}" if waits else "is due, and starts with the next check"


def ingresses_of(view: View, namespace: str, workloads: Iterable[Object]) -> list[Ingress]:
    """Return the Ingresses that lead to the pods of these workloads."""
    pods = [
        each.spec.template.metadata.labels
        for each in workloads
        if isinstance(each, Deployment | StatefulSet | DaemonSet)
    ]
    selectors = {each.metadata.name: each.spec.selector.items() for each in view.list(Service, namespace)}
    services = {name for name, wanted in selectors.items() if wanted and any(wanted <= each.items() for each in pods)}
    return [each for each in view.list(Ingress, namespace) if services.intersection(_backends(each))][:_MAX_SERVICES]


def failed_release(view: View, obj: Object, application: str, known: Iterable[Problem]) -> list[Problem]:
    """Return the failure of the application's newest release, as a problem of ``obj``, unless it is ``known``."""
    namespace = obj.metadata.namespace
    app = find_application(view, namespace, application)
    release = app.status.current_release if app else None
    if release is None or release.phase != FAILED:
        return []
    if any(each.hurts == _subject(obj) and release.message in each.cause for each in known):
        return []
    remedy = f"orchestr8 edit app/{quote(application)} -n {namespace}"
    if release.operation:
        remedy = f"{operation_command('follow', release.operation, namespace)}  # shows its log"
    cause = f"the last release failed: {release.message}"
    operation = find_operation(view, namespace, release.operation)  # it is deleted after two days
    since = operation.status.updated_at if operation else release.started_at
    return [Problem(reason="ReleaseFailed", cause=cause, hurts=_subject(obj), remedy=remedy, since=since)]


def _backends(ingress: Ingress) -> list[str]:
    spec = ingress.spec
    backends = (spec.default_backend, *(path.backend for rule in spec.rules if rule.http for path in rule.http.paths))
    return list(dict.fromkeys(each.service.name for each in backends if each is not None and each.service is not None))


def _without_referral(problem: Problem) -> Problem:
    """Replace the advice to run `why`, which the reader has just done. An application refers to one of its parts."""
    if is_health_problem(problem) or not problem.remedy.startswith("orchestr8 why "):
        return problem
    alternative = problem.remedy.partition("  # ")[2]
    return msgspec.structs.replace(problem, remedy=", ".join(filter(None, ("fix the new pods", alternative))))


def _inspect_workload(view: View, workload: Any, found: _Findings) -> None:
    name, namespace = f"{workload.kind} {workload.metadata.name}", workload.metadata.namespace
    if isinstance(workload, CronJob):
        runs = [job for job in view.list(Job, namespace) if _subject(workload) in owner_chain(view, job)]
        state = "is suspended" if workload.spec.suspend else f"has the schedule {workload.spec.schedule}"
        found.lines.append(f"{name} {state}{'' if runs else ', and has no recent runs'}.")
        if runs:
            _inspect_workload(view, max(runs, key=lambda job: str(job.metadata.creation_timestamp)), found)
        return
    subject = _subject(workload)
    pods = [pod for pod in view.list(Pod, namespace) if subject in owner_chain(view, pod)]
    if isinstance(workload, Job):
        found.lines.append(f"{name} {_describe_job(workload)}.")
        pods = [] if has_condition(workload, "Complete") else pods
    else:
        pods = list(filter(is_active, pods))
        wanted = workload.status.desired_number_scheduled if isinstance(workload, DaemonSet) else workload.spec.replicas
        state = f"has {sum(pod.is_ready for pod in pods)} of {wanted} pods ready"
        if subject in found.stopped:
            state = "is stopped for a release"
        elif is_asleep(workload):
            state = "is asleep"
        elif not wanted:
            state = "matches no node" if isinstance(workload, DaemonSet) else "is scaled to 0 replicas"
        paused = ", and its rollout is paused" if getattr(workload.spec, "paused", False) else ""
        found.lines.append(f"{name} {state}{paused}.")
    found.subjects.update(owner_chain(view, workload)[: 2 if workload.kind == "ReplicaSet" else 1])
    found.pods.update((pod.metadata.name, pod) for pod in pods)


def _describe_databases(view: View, namespace: str, pods: Iterable[Pod], advised: set[str]) -> Iterator[str]:
    """Name the pods' databases that do not serve, unless a problem does. A pod often stays ready without one."""
    for name in used_databases(view, namespace, (pod.spec for pod in pods)):
        server = view.get(Deployment, namespace, name)
        if server is None:
            if (command := recreation_command(view, namespace, name)) not in advised:
                yield f"The pods use the database {name}, which does not exist. If it was deleted, bring it back:"
                yield f"next:  {command}"
        elif DATABASE_LABEL in server.metadata.labels and not server.status.ready_replicas:
            is_stopped = not server.spec.replicas and not unfinished_requests(view, namespace)
            command = scale_up_remedy(server) if is_stopped else f"orchestr8 why deploy/{quote(name)} -n {namespace}"
            if command not in advised:
                state = "scaled to 0 replicas" if is_stopped else "not ready"
                yield f"The pods use the database {name}, which is {state}."
                yield f"next:  {command}"


def _inspect_namespace(namespace: Namespace, found: _Findings) -> None:
    name = namespace.metadata.name
    found.subjects.add(affected_object("Namespace", name, name))
    found.lines.append(f"Namespace {name} is {'terminating' if namespace.metadata.deletion_timestamp else 'active'}.")
    for type_ in ("NamespaceContentRemaining", "NamespaceFinalizersRemaining"):
        if (condition := find_condition(namespace, type_)) is not None and condition.status == "True":
            found.lines.append(f"{condition.message}.")


def _describe_job(job: Job) -> str:
    if has_condition(job, "Complete"):
        return "has completed"
    if has_condition(job, "Failed"):
        return "has failed"
    return "is suspended" if job.spec.suspend else f"is running ({job.status.active or 0} active)"


def _inspect_service(view: View, service: Service, found: _Findings) -> None:
    name, namespace, selector = service.metadata.name, service.metadata.namespace, service.spec.selector
    found.subjects.add(_subject(service))
    slices = [each for each in view.list(EndpointSlice, namespace) if each.metadata.labels.get(SERVICE_NAME) == name]
    if service.spec.type == "ExternalName":
        found.lines.append(f"Service {name} is a DNS alias of {service.spec.external_name}.")
    elif (owner := affected_object("Deployment", namespace, selector.get(APPLICATION_LABEL, ""))) in found.stopped:
        found.lines.append(f"Service {name} has no pods, because its Deployment is stopped for a release.")
        found.subjects.add(owner)
    elif sleep_marks(slices).get((namespace, name)) == DORMANT:
        found.lines.append(f"Service {name} has no pods until a request or connection wakes them.")
    elif selector:
        pods = [pod for pod in view.list(Pod, namespace) if selector.items() <= pod.metadata.labels.items()]
        found.lines += _describe_selection(service, pods := list(filter(is_active, pods)))
        found.pods.update((pod.metadata.name, pod) for pod in pods)
    elif (namespace, name) == DNS_SERVICE:
        found.lines.append(f"Service {name} needs no pods, because each node answers DNS queries itself.")
    else:
        has_endpoints = any(each.conditions.ready is not False for part in slices for each in part.endpoints)
        state = "uses the addresses in its EndpointSlices" if has_endpoints else "no ready endpoints: set spec.selector"
        found.lines.append(f"Service {name} has no selector and {state}.")


def _describe_selection(service: Service, pods: Sequence[Pod]) -> list[str]:
    name = f"Service {service.metadata.name}"
    if not pods:
        labels = ",".join(f"{key}={value}" for key, value in service.spec.selector.items())
        return [
            f"{name} has no pods: none has the labels {labels}.",
            f"next:  orchestr8 get pods -n {service.metadata.namespace} --show-labels",
        ]
    containers = (each for pod in pods for each in (*pod.spec.containers, *pod.spec.init_containers))
    port_names = {port.name for each in containers for port in each.ports}
    return [
        f"{name} has {sum(pod.is_ready for pod in pods)} of {len(pods)} pods ready.",
        *(
            f"Port {port.port} has no endpoints: no pod has a port named {port.target_port}. Fix its targetPort."
            for port in service.spec.ports
            if isinstance(port.target_port, str) and port.target_port not in port_names
        ),
        *(
            f"Port {port.port} may lead nowhere: {wrong.cause}."
            for port in service.spec.ports
            if isinstance(port.target_port, int) and (wrong := port_mismatch(service, port, pods))
        ),
    ]


def _inspect_ingress(view: View, ingress: Ingress, found: _Findings) -> None:
    spec, namespace, balancer = ingress.spec, ingress.metadata.namespace, ingress.status.load_balancer
    addresses = ", ".join(each.ip or each.hostname or "" for each in (balancer.ingress if balancer else ()))
    state = f"is served at {addresses}" if addresses else "has no address, because no ingress proxy serves it"
    found.lines.append(f"Ingress {ingress.metadata.name} {state}.")
    wanted = spec.ingress_class_name or ingress.metadata.annotations.get(OLD_CLASS)
    if wanted and not addresses and view.stored("IngressClass", "", wanted) is None:
        found.lines.append(f"Its IngressClass {wanted} does not exist: create it, or change spec.ingressClassName.")
    found.subjects.update(affected_object("Secret", namespace, each.secret_name or "") for each in spec.tls)
    names = _backends(ingress)
    for name in islice(names, _MAX_SERVICES):
        if (service := view.get(Service, namespace, name)) is None:
            found.lines.append(f"Service {name} does not exist: create it, or fix the backend of the Ingress.")
        else:
            _inspect_service(view, service, found)
    if len(names) > _MAX_SERVICES:
        found.lines.append(f"Only the first {_MAX_SERVICES} of its {len(names)} Services were checked.")


def _subject(obj: Object) -> str:
    return affected_object(obj.kind.partition(".")[0], obj.metadata.namespace, obj.metadata.name)
