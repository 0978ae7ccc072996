"""Find the Deployments that sleep together, and what keeps them awake. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from orchestr8.api.application import STORED_KIND
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, describe_missing_upgrade, node_versions
from orchestr8.api.meta import Object
from orchestr8.api.network.service import Service
from orchestr8.api.operation import CHANGES, CLAIM
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import is_mount_pod
from orchestr8.api.well_known import RESOLVES_TO
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import NEEDED_BY_SITE, PREVIEW_SLEEP_AFTER, SLEEP_AFTER, sleep_seconds
from orchestr8.applications.boundary import application_of
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.master.state.boundaries import BOUNDARY_KINDS
from orchestr8.master.state.copy_records import CopyOrigin, read_copy_record
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.state.sleep import claim_names, sleep_reason
from orchestr8.store.view import View

_KINDS = BOUNDARY_KINDS | {STORED_KIND, "Namespace", "Node"}


class SleepGroup(NamedTuple):
    """An application that has been asked to sleep after ``period``, unless it has an ``obstacle``.

    ``tiers`` stop one after the other: its main Deployment, the services that this one needs, and its own databases.
    """

    application: str
    period: str
    tiers: tuple[tuple[Deployment, ...], ...]
    services: tuple[str, ...] = ()
    obstacle: str = ""

    @property
    def main(self) -> Deployment:
        return self.tiers[0][0]

    @property
    def namespace(self) -> str:
        return self.main.metadata.namespace

    @property
    def deployments(self) -> list[Deployment]:
        return [each for tier in self.tiers for each in tier]

    @property
    def reason(self) -> str:
        return sleep_reason(self.main)


def groups_in(view: View, namespace: str) -> list[SleepGroup]:
    known = view.derived(_KINDS, _no_groups)
    if namespace not in known:
        known[namespace] = list(_find_groups(view, namespace))
    return known[namespace]


def group_of(view: View, namespace: str, deployment: str) -> SleepGroup | None:
    """Return the group with this Deployment, if it can sleep."""
    able = (each for each in groups_in(view, namespace) if not each.obstacle)
    return next((each for each in able if any(one.metadata.name == deployment for one in each.deployments)), None)


def group_pods(view: View, group: SleepGroup) -> list[Pod]:
    return [pod for each in group.deployments for pod in pods_of(view, each)]


def is_needed(view: View, group: SleepGroup) -> bool:
    """Return whether a job or an operation needs the group's pods."""
    changed = {(CHANGES, "Deployment", each.metadata.name) for each in group.deployments}
    return not changed.isdisjoint(_uses(view, group)) or any(_other_pods(view, group))


def is_declared(view: View, group: SleepGroup) -> bool:
    """Return whether an operation uses the group. One that only reads its data, such as a clone, can let it sleep."""
    members = {("Deployment", each.metadata.name) for each in group.deployments}
    members |= {(CLAIM, name) for name in claim_names(group.deployments)}
    return any((kind, name) in members for _, kind, name in _uses(view, group))


def _no_groups(_view: View) -> dict[str, list[SleepGroup]]:
    return {}


def _find_groups(view: View, namespace: str) -> Iterator[SleepGroup]:
    copy = read_copy_record(view, namespace, CopyOrigin)
    if copy is not None and copy.rehearsal:
        return
    source = copy.source if copy is not None and copy.preview else ""
    deployments = (each for each in view.list(Deployment, namespace) if source or sleep_period(each))
    for name in sorted({application_of(each.metadata.labels) for each in deployments} - {""}):
        members = ApplicationMembers(view, namespace, name)
        main = next(iter(members.workloads), None)
        if isinstance(main, Deployment) and view.stored(STORED_KIND, namespace, name):
            period = sleep_period(main)
            if source:  # a preview follows its original, whose time may have changed since it was copied
                period = sleep_period(view.get(Deployment, source, main.metadata.name)) or PREVIEW_SLEEP_AFTER
            with suppress(ValueError):  # the annotation can be edited by hand
                if sleep_seconds(period) and main.spec.replicas:
                    yield _group(members, main, period)


def sleep_period(obj: object) -> str:
    return obj.metadata.annotations.get(SLEEP_AFTER, "") if isinstance(obj, Deployment) else ""


def _group(members: ApplicationMembers, main: Deployment, period: str) -> SleepGroup:
    view, others = members.view, [each for each in members.workloads[1:] if not isinstance(each, Job)]
    needed = tuple(each for each in others if isinstance(each, Deployment) and each.spec.replicas)
    databases = tuple(each for each in members.unshared_databases if each.spec.replicas)
    group = SleepGroup(members.name, period, tuple(filter(None, ((main,), needed, databases))))
    services = {
        service.metadata.name: service
        for each in group.deployments
        for service in view.services_selecting(members.namespace, each.spec.template.metadata.labels)
    }
    services = {name: each for name, each in services.items() if not _is_alias(each, services)}
    if obstacle := next(_obstacles(members, group, services), ""):
        return SleepGroup(members.name, period, ((main,),), obstacle=obstacle)
    return group._replace(services=tuple(sorted(services)))


def _is_alias(service: Service, services: Mapping[str, Service]) -> bool:
    """The name of a Compose service is a headless Service, but its clients get the cluster IP of another one."""
    target = services.get(service.metadata.annotations.get(RESOLVES_TO, ""))
    return service.spec.is_headless and target is not None and not target.spec.is_headless


def _obstacles(members: ApplicationMembers, group: SleepGroup, services: Mapping[str, Service]) -> Iterator[str]:
    """Only requests and connections to a cluster IP can wake a pod."""
    for each in (each for each in members.followers if isinstance(each, Deployment) and each.spec.replicas):
        yield f"its worker {each.metadata.name} must keep running, because no request would wake it"
    for other in (each for each in members.workloads[1:] if not isinstance(each, Job)):
        if not isinstance(other, Deployment) or (other.spec.replicas and not _is_server(other, group.main)):
            yield (
                f"its service {other.metadata.name} may be a worker, which no request would wake. Only the services "
                f"in the depends_on of {group.main.metadata.name} that have another image can sleep"
            )
    labels = group.main.spec.template.metadata.labels.items()
    if not any(each.spec.selector.items() <= labels for each in services.values()):
        yield "it has no port, so no request would wake it"
    for name, service in sorted(services.items()):
        if service.spec.type != "ClusterIP" or service.spec.is_headless or service.spec.external_ips:
            yield f"the connections to service/{name} would not wake it, because they bypass its cluster IP"
    for each in group.deployments:
        pod = each.spec.template.spec
        if pod.host_network or any(port.host_port for container in pod.containers for port in container.ports):
            yield f"deployment/{each.metadata.name} has a port on its node, and connections to that would not wake it"
    yield describe_missing_upgrade(Feature.SLEEP, node_versions(members.view.list(Node)))


def _is_server(service: Deployment, main: Deployment) -> bool:
    own, site = ({each.image for each in one.spec.template.spec.containers} for one in (service, main))
    return service.metadata.annotations.get(NEEDED_BY_SITE) == "true" and own.isdisjoint(site)


def _uses(view: View, group: SleepGroup) -> Iterator[tuple[str, str, str]]:
    for operation in unfinished_requests(view, group.namespace):
        yield from ((each.access, each.kind, each.name) for each in operation.status.uses or ())


def _other_pods(view: View, group: SleepGroup) -> Iterator[Pod]:
    """Yield the unfinished pods of jobs and commands that belong to the application, or have its database's URL."""
    pods = [each for each in view.list(Pod, group.namespace) if not each.has_finished and not is_mount_pod(each)]
    jobs = {each.metadata.uid for each in view.list(Job, group.namespace) if _is_own(view, each, group)} if pods else ()
    databases = {each.metadata.name for each in group.deployments if not application_of(each.metadata.labels)}
    own = {each.metadata.uid for each in group_pods(view, group)}
    for pod in (each for each in pods if each.metadata.uid not in own and each.spec.restart_policy != "Always"):
        sources = (variable.value_from for container in pod.spec.containers for variable in container.env)
        secrets = {each.secret_key_ref.name for each in sources if each and each.secret_key_ref}
        is_of_job = any(each.uid in jobs for each in pod.metadata.owner_references)
        if is_of_job or not databases.isdisjoint(secrets):
            yield pod


def _is_own(view: View, job: Object, group: SleepGroup) -> bool:
    owners = (view.stored(each.kind, group.namespace, each.name) for each in job.metadata.owner_references)
    labels = [job.metadata.labels, *(each.obj.metadata.labels for each in owners if each)]
    return any(application_of(each) == group.application for each in labels)
