"""Find and follow the releases of an application, and print where it is served."""

from __future__ import annotations

import contextlib
from urllib.parse import quote

import msgspec

from orchestr8.api.operation import API_VERSION, FINAL_PHASES, PLURAL, RELEASE, describe_release_conflict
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


def resolve_releases(cluster: Cluster, what: str, *, or_last: bool = False) -> list[str]:
    """Return the operation that ``what`` names, or the unfinished releases of deploy/NAME, the active one first.

    With ``or_last``, return the newest release of deploy/NAME if all have finished.
    """
    kind, _, name = what.rpartition("/")
    if not kind:
        with contextlib.suppress(Forbidden):  # requesters may follow and cancel an operation without listing any
            return [each["metadata"]["name"] for each in unfinished_releases(cluster, cluster.namespace, name)] or [
                name
            ]
    if not kind or (resource := cluster.find(kind)).plural == PLURAL:
        return [name]
    if resource.kind != "Deployment" and not resource.is_application:
        raise BadRequest(
            f"only an application or a Deployment has releases. To roll {what} back: "
            f"orchestr8 rollout undo {what} -n {cluster.namespace}"
        )
    if releases := unfinished_releases(cluster, cluster.namespace, name):
        return [each["metadata"]["name"] for each in releases]
    if or_last and (releases := _releases(cluster, cluster.namespace, name)):
        return [max(releases, key=lambda each: each["metadata"]["creationTimestamp"])["metadata"]["name"]]
    SelectionOptions().objects(cluster, [what])  # raises an error if the object is missing
    hint = f"to list its revisions: orchestr8 rollout history {what} -n {cluster.namespace}"
    raise Failure(f"no release of {what} is running", hint, NOT_FOUND)


def check_no_release(cluster: Cluster, item: ResourceRef) -> None:
    """Raise Conflict before a rollback asks its questions. The master checks again when it gets the change."""
    if item.resource.kind != "Deployment":
        return
    with contextlib.suppress(Forbidden):
        for each in unfinished_releases(cluster, item.namespace, item.name):
            if each.get("status", {}).get("committed") or not each["spec"].get("cancel"):
                raise Conflict(describe_release_conflict(each["metadata"]["name"], item.namespace, item.name))


def _releases(cluster: Cluster, namespace: str, deployment: str) -> list[Document]:
    try:
        operations = cluster.api.get(f"/apis/{API_VERSION}/namespaces/{quote(namespace)}/{PLURAL}")["items"]
    except NotFound:  # no leader has defined the kind yet
        return []
    wanted = {(RELEASE, f"{kind}/{deployment}") for kind in ("deployment", "application")}
    return [each for each in operations if (each["spec"]["type"], each["spec"]["target"]) in wanted]


def unfinished_releases(cluster: Cluster, namespace: str, deployment: str) -> list[Document]:
    found = _releases(cluster, namespace, deployment)
    releases = (each for each in found if each.get("status", {}).get("phase") not in FINAL_PHASES)
    return sorted(
        releases, key=lambda each: (not each.get("status", {}).get("committed"), each["metadata"]["creationTimestamp"])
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
