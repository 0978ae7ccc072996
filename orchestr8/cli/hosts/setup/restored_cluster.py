"""Waits until a restored cluster has its volumes back, runs its workloads and serves its sites.

Clones and previews have no scheduled backups, so only the other namespaces, called production here, are awaited.
"""

from __future__ import annotations

import contextlib
import json
import shlex
import time
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple
from urllib.parse import quote

from orchestr8.api.cluster.node import AWAITS_HOST
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.api.storage.host_directory import HOST_PATH_MISSING
from orchestr8.api.storage.unprotected_data import UnprotectedData, unprotected_in
from orchestr8.api.storage.volume import BUSY, RESTORE_PENDING
from orchestr8.applications.boundary import application_of
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.cli.data.image_distribution import IMAGES_PATH
from orchestr8.cli.hosts.setup.restore_report import SiteOwner, check_host_data, print_not_restored, print_outcome
from orchestr8.cli.objects.site import site_problem
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.problem_list import print_reported_problems
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import CLONES_PATH, Cluster
from orchestr8.errors import DeadlineExceeded, NotFound, Unavailable
from orchestr8.util.terminal_text import sanitized

Document = dict[str, Any]

_POLL_SECONDS = 0.5
_STALL_SECONDS = 300.0
_LOST_SECONDS = 30.0  # replaces _STALL_SECONDS if waiting cannot help
_ABSENT_SECONDS = 120.0  # as long as a volume waits for its own node
_TRIES = 5
_STATUS_PATH, _PROBLEMS_PATH = "/orchestr8/v1/status", "/orchestr8/v1/problems"
_REPLACEABLE_OWNERS = ("ReplicaSet", "ReplicationController", "Job")  # two pods of a StatefulSet could share a disk
_HINT = "fix the problems above; the restore continues by itself, and repeating this command waits for it again"


class _Delay(NamedTuple):
    """Something that is not back yet. A copy that ``is_running`` may take any time, and lost data needs the user."""

    text: str
    is_running: bool = False
    is_lost: bool = False


class Recovery(NamedTuple):
    """``obstacles`` says what did not come back, worst first. ``namespaces`` are production's."""

    obstacles: list[str]
    namespaces: set[str]
    copies: dict[str, Document]
    sites: dict[str, SiteOwner]
    left_out: list[UnprotectedData]


def wait_until_serving(cluster: Cluster) -> None:
    """Wait, and print the sites. Raises Failure if nothing has changed for some minutes."""
    recovery = wait_for_recovery(cluster)
    with contextlib.suppress(Unavailable, DeadlineExceeded):  # that may be the obstacle
        for line in describe_volumes(cluster):
            echo(sanitized(line))
    if recovery.obstacles:
        print_not_restored(recovery.left_out)
        raise Failure(f"the cluster is restored, but {recovery.obstacles[0]}", _HINT, TIMED_OUT)
    print_outcome(recovery.sites, recovery.left_out)
    if recovery.copies:
        echo(_describe_copies(recovery.copies))
    if absent := _absent_nodes(cluster):
        printing.print_warnings([f"these nodes have not returned: {', '.join(absent)}. Next: orchestr8 status"])
    check_host_data(recovery.left_out)


def wait_for_recovery(cluster: Cluster, untested: Collection[str] = (), *, checks_sites: bool = True) -> Recovery:
    """Wait until everything but the ``untested`` workloads is back, or nothing has changed for some minutes."""
    production: set[str] = set()
    started_at = changed_at = time.monotonic()
    seen: set[_Delay] = set()
    copies: dict[str, Document] = {}  # includes the previews that the leader has deleted meanwhile
    with printing.ProgressLine() as progress:
        while True:
            now = time.monotonic()
            try:
                if now - started_at >= _ABSENT_SECONDS:
                    _replace_pods_of_absent_nodes(cluster)
                copies |= {each["name"]: each for each in cluster.api.get(CLONES_PATH)["items"]}
                production = _active_namespaces(cluster) - copies.keys()
                delays = [*_data_delays(cluster, production), *_image_delays(cluster, copies)]
                delays += _workload_delays(cluster, production, now - started_at, untested)
                delays += _missing_claims(cluster, production) if delays else ()
                sites = list(_check_sites(cluster, production)) if checks_sites and not delays else []
                delays += [_Delay(f"{url} is not served: {problem}") for url, _, problem in sites if problem]
                left_out = [] if delays else _left_out(cluster.api.get(_STATUS_PATH), copies)
            except (Unavailable, DeadlineExceeded):
                delays = [_Delay("no master is reachable")]
            if not delays:
                return Recovery([], production, copies, {url: owner for url, owner, _ in sites}, left_out)
            if not seen.issuperset(delays) or any(each.is_running for each in delays):
                changed_at = now
            seen.update(delays)
            delays.sort(key=lambda each: not each.is_lost)
            if now - changed_at >= (_LOST_SECONDS if delays[0].is_lost else _STALL_SECONDS):
                print_reported_problems(status := cluster.api.get(_STATUS_PATH))
                return Recovery([each.text for each in delays], production, copies, {}, _left_out(status, copies))
            progress.update(delays[0].text)
            time.sleep(_POLL_SECONDS)


def describe_volumes(cluster: Cluster) -> Iterator[str]:
    """Say from when each claim's data is, because that may be long before the cluster's state."""
    events = list_all(cluster, "events", fieldSelector="reason=VolumeRestored")
    events.sort(key=lambda event: event.get("lastTimestamp") or "")
    outcomes = {event["involvedObject"]["name"]: event["message"] for event in events}
    labelled = (each["metadata"] for each in list_all(cluster, "persistentvolumeclaims", labelSelector=DATABASE_LABEL))
    databases = {each["uid"]: f"database {each['labels'][DATABASE_LABEL]}, " for each in labelled}
    for volume in list_all(cluster, "persistentvolumes"):
        if (claim := volume["spec"].get("claimRef")) and (outcome := outcomes.get(volume["metadata"]["name"])):
            yield f"{databases.get(claim.get('uid'), '')}claim {claim['namespace']}/{claim['name']}: {outcome}"


def _left_out(status: Document, copies: Collection[str]) -> list[UnprotectedData]:
    """Return the data that the backups never hold. Any other claim keeps its pods waiting until it has its data."""
    return [each for each in unprotected_in(status) if not each.awaits_backup and each.namespace not in copies]


def list_all(cluster: Cluster, plural: str, **query: str) -> list[Document]:
    return list(cluster.list(cluster.find(plural), None, **query))


def _has_annotation(document: Document, key: str) -> bool:
    return key in (document["metadata"].get("annotations") or {})


def _active_namespaces(cluster: Cluster) -> set[str]:
    namespaces = (each["metadata"] for each in list_all(cluster, "namespaces"))
    return {each["name"] for each in namespaces if not each.get("deletionTimestamp")}


def _describe_copies(copies: dict[str, Document]) -> str:
    previews = ", ".join(sorted(name for name, each in copies.items() if each["preview"]))
    clones = ", ".join(sorted(name for name, each in copies.items() if not each["preview"]))
    parts = (
        previews and f"previews that lost their data are created again ({previews})",
        clones and f"if a clone lost its data, delete its namespace and run `orchestr8 clone` again ({clones})",
    )
    return f"copies have no scheduled backups: {'; '.join(filter(None, parts))}"


def _absent_nodes(cluster: Cluster) -> list[str]:
    unready = (node for node in list_all(cluster, "nodes") if not document_is_ready(node))
    return [node["metadata"]["name"] for node in unready if _has_annotation(node, AWAITS_HOST)]


def _replace_pods_of_absent_nodes(cluster: Cluster) -> None:
    """Delete the pods that the masters do not evict, because the loss of most nodes looks like a network fault."""
    for node in _absent_nodes(cluster):
        for pod in list_all(cluster, "pods", fieldSelector=f"spec.nodeName={node}"):
            metadata = pod["metadata"]
            if any(owner["kind"] in _REPLACEABLE_OWNERS for owner in metadata.get("ownerReferences") or ()):
                path = cluster.find("pods").path(metadata["namespace"], metadata["name"])
                with contextlib.suppress(NotFound):
                    cluster.api.request("DELETE", path, {"gracePeriodSeconds": 0})


def _missing_claims(cluster: Cluster, namespaces: Collection[str]) -> Iterator[_Delay]:
    """Yield the claims that pods wait for, but that the restored state lacks because they had been deleted."""
    claims = (each["metadata"] for each in list_all(cluster, "persistentvolumeclaims"))
    existing = {(each["namespace"], each["name"]) for each in claims}
    for pod in list_all(cluster, "pods", fieldSelector="status.phase=Pending"):
        namespace = pod["metadata"]["namespace"]
        for volume in pod["spec"].get("volumes") or ():
            name = volume.get("persistentVolumeClaim", {}).get("claimName")
            if name and namespace in namespaces and (namespace, name) not in existing:
                search = f"`orchestr8 why pvc/{shlex.quote(name)} -n {namespace}` looks for its backups"
                yield _Delay(f"the claim {namespace}/{name} does not exist: {search}", is_lost=True)


def _data_delays(cluster: Cluster, namespaces: Collection[str]) -> Iterator[_Delay]:
    for volume in list_all(cluster, "persistentvolumes"):
        claim = volume["spec"].get("claimRef") or {}
        if _has_annotation(volume, RESTORE_PENDING) and claim.get("namespace") in namespaces:
            subject = f"the claim {claim['namespace']}/{claim['name']}"
            selector = f"involvedObject.name={volume['metadata']['name']},type=Warning"
            failures = list_all(cluster, "events", fieldSelector=selector)
            # The lock shows a running copy. Only the first few failed attempts may extend the wait.
            is_copying = _has_annotation(volume, BUSY) and sum(each.get("count") or 1 for each in failures) < _TRIES
            if failures and not is_copying:
                latest = max(failures, key=lambda event: event.get("lastTimestamp") or "")
                has_backup = "last" in json.loads(volume["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
                yield _Delay(f"{subject} cannot be restored: {latest['message']}", is_lost=not has_backup)
            else:
                yield _Delay(f"{subject} is not restored yet", is_running=is_copying)


def _image_delays(cluster: Cluster, copies: Collection[str]) -> Iterator[_Delay]:
    states = cluster.api.get(f"{IMAGES_PATH}/states")
    built_in_copy = tuple(f"localhost/{name}/" for name in copies)
    for image in list_all(cluster, "loadedimages"):
        state, names = states.get(image["metadata"]["name"]), image["spec"].get("names") or [""]
        if state is None or not state["isCurrent"] or all(each.startswith(built_in_copy) for each in names):
            continue
        if state["reason"] == "ImageRestoring":
            yield _Delay("images are being restored", is_running=True)
        elif state["reason"] == "ImageMissing":
            yield _Delay("an image in use is missing")


def _workload_delays(
    cluster: Cluster, namespaces: Collection[str], waited_seconds: float, untested: Collection[str]
) -> Iterator[_Delay]:
    """Yield the workloads without a ready pod. There may be fewer hosts than before, and no room for every replica."""
    may_return = waited_seconds < _ABSENT_SECONDS and _absent_nodes(cluster)
    problems = () if may_return else cluster.api.get(_PROBLEMS_PATH)["problems"]
    lost = {each["hurts"]: each["cause"] for each in problems if each["reason"] == HOST_PATH_MISSING}
    for workload in (*list_all(cluster, "statefulsets"), *list_all(cluster, "deployments")):
        metadata, is_ready = workload["metadata"], workload.get("status", {}).get("readyReplicas")
        if metadata["namespace"] in namespaces and workload["spec"].get("replicas") and not is_ready:
            subject = f"{workload['kind'].lower()} {metadata['namespace']}/{metadata['name']}"
            cause = f": {lost[subject]}" if subject in lost else ""
            if subject not in untested:
                yield _Delay(f"{subject} has no ready pod{cause}", is_lost=bool(cause))


def _check_sites(cluster: Cluster, namespaces: Collection[str]) -> Iterator[tuple[str, SiteOwner, str]]:
    """Yield the URL of each host name that the built-in proxy serves, its owner, and why it does not respond or ""."""
    hosts = {
        (ingress["metadata"]["namespace"], rule["host"]): application_of(ingress["metadata"].get("labels") or {})
        for ingress in list_all(cluster, "ingresses")
        if ingress["metadata"]["namespace"] in namespaces
        for rule in ingress["spec"].get("rules") or ()
        if rule.get("host") and not rule["host"].startswith("*")
    }
    for (namespace, host), application in sorted(hosts.items()):
        report = cluster.api.get(f"/orchestr8/v1/ingress-hosts/{quote(namespace)}/{quote(host)}")
        if report["enabled"] and report["problems"] and not report["taken"]:
            problem = site_problem(report)
            if problem or report["issuer"]:
                yield report["url"], SiteOwner(namespace, application), problem
