"""Find the objects of an application that follows a branch, which is a single container or a Compose project. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.encoding import codec
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import RELEASED_BY
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.names import PROJECT_LABEL, digest
from orchestr8.compose.objects import SPEC_DIGEST, ingress_name
from orchestr8.errors import BadRequest
from orchestr8.master.state.application_members import ApplicationMembers, Workload
from orchestr8.store.view import View


def is_project(view: View, namespace: str, name: str) -> bool:
    return bool(ApplicationMembers(view, namespace, name).project)


def is_deployed(view: View, namespace: str, name: str) -> bool:
    return view.get(Deployment, namespace, name) is not None or is_project(view, namespace, name)


def check_same_kind(view: View, namespace: str, name: str, *, to_project: bool) -> None:
    """Raise BadRequest if a release would start a second set of workloads, without the data of the first."""
    if to_project and ApplicationMembers(view, namespace, name).deployment is not None:
        raise BadRequest(
            f"{name} is a single container, and cannot become a Compose project: deploy it with "
            "--dockerfile Dockerfile to ignore the Compose file, or with another --name"
        )
    if not to_project and is_project(view, namespace, name):
        raise BadRequest(
            f"{name} is a Compose project, and cannot become a single container: keep its Compose file, "
            "or deploy it with another --name"
        )


def project_images(view: View, namespace: str, name: str) -> set[str]:
    members = ApplicationMembers(view, namespace, name)
    workloads = members.workloads if members.project else ()
    return {container.image or "" for each in workloads for container in each.spec.template.spec.containers}


def workload_versions(workloads: Iterable[Workload]) -> set[str]:
    """Return a digest for each workload of a project. Releases and rollbacks change it, but `set env` does not."""

    def version(workload: Workload) -> str:
        stamp = workload.metadata.annotations.get(SPEC_DIGEST if workload.kind == "Job" else RELEASED_BY)
        return digest([workload.metadata.name, stamp, [each.image for each in workload.spec.template.spec.containers]])

    return set(map(version, workloads))


def project_versions(view: View, namespace: str, name: str) -> set[str]:
    members = ApplicationMembers(view, namespace, name)
    return workload_versions(members.workloads if members.project else ())


def served_hosts(view: View, namespace: str, name: str) -> list[str]:
    project = ApplicationMembers(view, namespace, name).project
    ingress = view.get(Ingress, namespace, ingress_name(project) if project else name)
    if ingress is None or ingress.metadata.labels.get(PROJECT_LABEL, "") != project:
        return []
    return ingress_hosts(codec.to_builtins(ingress))
