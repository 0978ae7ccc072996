"""Find and follow the releases of an application, and print where it is served."""

from __future__ import annotations

import contextlib
import shlex
from urllib.parse import quote

import msgspec

from orchestr8.api.operation import API_VERSION, FINAL_PHASES, PLURAL, RELEASE, REWIND, describe_release_conflict
from orchestr8.applications.objects import Document
from orchestr8.applications.release_request import ReleaseResult
from orchestr8.cli.objects.operations.progress import operation_path, run_with_progress
from orchestr8.cli.objects.selection import SelectionOptions
from orchestr8.cli.objects.site import site_summary, warn_about_closed_ports
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound

RELEASES_PATH = "/orchestr8/v1/app-releases"


def print_release(cluster: Cluster, name: str) -> None:
    """Follow a release that the leader has started, with the same output as ``run_release``."""
    result = run_with_progress(cluster, operation_path(cluster.namespace, name), None, "")
    print_site(cluster, result)


def resolve_operations(cluster: Cluster, what: str, *, or_last: bool = False) -> list[str]:
    """Return the operation that ``what`` names, or its unfinished releases and rewinds, the active one first.

    With ``or_last``, return the newest of them if all have finished.
    """
    kind, _, name = what.rpartition("/")
    if not kind:
        with contextlib.suppress(Forbidden):  # requesters may follow and cancel an operation without listing any
            found = _unfinished(_operations(cluster, cluster.namespace, _targets("Deployment", name)))
            return [each["metadata"]["name"] for each in found] or [name]
    if not kind or (resource := cluster.find(kind)).plural == PLURAL:
        return [name]
    if resource.kind not in ("Deployment", "StatefulSet", "DaemonSet") and not resource.is_application:
        raise BadRequest(f"{what} has no releases or rewinds: name an application, a workload or an operation")
    found = _operations(
        cluster, cluster.namespace, _targets("Deployment" if resource.is_application else resource.kind, name)
    )
    if running := _unfinished(found):
        return [each["metadata"]["name"] for each in running]
    if or_last and found:
        return [max(found, key=lambda each: each["metadata"]["creationTimestamp"])["metadata"]["name"]]
    SelectionOptions().objects(cluster, [what])  # raises an error if the object is missing
    hint = f"to go back to an earlier revision: orchestr8 rollback {shlex.quote(what)} -n {cluster.namespace}"
    raise Failure(f"no release or rewind of {what} is running", hint, NOT_FOUND)


def check_no_release(cluster: Cluster, item: ResourceRef) -> None:
    """Raise Conflict before a rollback asks its questions. The master checks again when it gets the change."""
    if item.resource.kind != "Deployment":
        return
    with contextlib.suppress(Forbidden):
        for each in unfinished_releases(cluster, item.namespace, item.name):
            if each.get("status", {}).get("committed") or not each["spec"].get("cancel"):
                raise Conflict(describe_release_conflict(each["metadata"]["name"], item.namespace, item.name))


def unfinished_releases(cluster: Cluster, namespace: str, deployment: str) -> list[Document]:
    found = _unfinished(_operations(cluster, namespace, _targets("Deployment", deployment)))
    return [each for each in found if each["spec"]["type"] == RELEASE]


def _targets(kind: str, name: str) -> set[str]:
    """An application, its main workload and a database's server have the same name."""
    kinds = ("deployment", "application", "app", "database") if kind == "Deployment" else (kind.lower(),)
    return {f"{each}/{name}" for each in kinds}


def _operations(cluster: Cluster, namespace: str, targets: set[str]) -> list[Document]:
    try:
        operations = cluster.api.get(f"/apis/{API_VERSION}/namespaces/{quote(namespace)}/{PLURAL}")["items"]
    except NotFound:  # no leader has defined the kind yet
        return []
    return [
        each for each in operations if each["spec"]["type"] in (RELEASE, REWIND) and each["spec"]["target"] in targets
    ]


def _unfinished(operations: list[Document]) -> list[Document]:
    running = (each for each in operations if each.get("status", {}).get("phase") not in FINAL_PHASES)
    return sorted(
        running, key=lambda each: (not each.get("status", {}).get("committed"), each["metadata"]["creationTimestamp"])
    )


def print_site(cluster: Cluster, document: object) -> None:
    """Print where a release is served. The result of another type of operation has no site."""
    try:
        result = msgspec.convert(document, ReleaseResult)
    except msgspec.ValidationError:
        return
    if result.site is not None:
        warn_about_closed_ports(result.site)
        for host, report in result.added_sites.items():
            echo(site_summary(report, host, cluster.namespace, is_new=True))
        echo(site_summary(result.site, result.host, cluster.namespace, is_new=result.is_new_site))
