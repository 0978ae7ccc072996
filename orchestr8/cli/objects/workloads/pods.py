"""Lookup of the pod that an argument refers to, and waiting for its containers to start or exit."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

import click

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.well_known import DEFAULT_CONTAINER
from orchestr8.api.workloads.sleep import REASONS_WITHOUT_PODS, document_sleep_reason
from orchestr8.cli.objects.workloads.rollouts import revision_number
from orchestr8.cli.options.arguments import F
from orchestr8.cli.options.completion import complete_from_cluster
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.errors import BadRequest, DeadlineExceeded, Forbidden, NotFound

Pod = dict[str, Any]
_POLL_SECONDS = 0.3
_PLAIN_SELECTOR_KINDS = ("Service", "ReplicationController")  # kinds whose selector is a plain map of labels
_EXPRESSIONS = {
    "In": "{key} in ({values})",
    "NotIn": "{key} notin ({values})",
    "Exists": "{key}",
    "DoesNotExist": "!{key}",
}
_STATUSES = ("containerStatuses", "ephemeralContainerStatuses")


def find_pod(cluster: Cluster, what: str, pod_timeout: str = "0") -> tuple[Pod, dict[str, Any]]:
    """Resolve ``web-1``, ``pod/web-1``, ``deploy/web`` or ``svc/web`` to a pod. Return it and the named object.

    A ready pod of the newest revision is preferred, and a terminating one is never chosen for a workload.
    ``pod_timeout`` is how long to wait for a workload's pod to be running. Raises NotFound.
    """
    deadline, may_sleep = cluster.clock.monotonic_seconds() + duration_seconds(pod_timeout), True
    while True:
        pods, named = find_pods(cluster, what)
        if named["kind"] == "Pod":
            return pods[0], named
        if may_sleep and (document_sleep_reason(named) or (named["kind"] == "Service" and not pods)):
            may_sleep = False
            wake(cluster, named)
            continue
        staying = [pod for pod in pods if not _is_terminating(pod)]
        if running := [pod for pod in staying if (pod.get("status") or {}).get("phase") == "Running"]:
            return _of_newest_revision(cluster, list(filter(document_is_ready, running)) or running)[0], named
        if cluster.clock.monotonic_seconds() >= deadline:
            terminating = f", {len(pods) - len(staying)} terminating" if staying != pods else ""
            raise NotFound(f"{what} has no running pod ({len(pods)} in total{terminating})")
        cluster.clock.sleep(_POLL_SECONDS)


def wake(cluster: Cluster, document: dict[str, Any]) -> None:
    """Return once the application of a Deployment or Service is awake, with its idle time restarted."""
    if document_sleep_reason(document) in REASONS_WITHOUT_PODS:
        echo(f"waking deployment/{document['metadata']['name']}", err=True)
    with contextlib.suppress(NotFound, Forbidden):  # the command's own request explains what the user may not do
        path = f"{cluster.namespace}/{document['kind']}/{document['metadata']['name']}"
        cluster.api.request("POST", f"/orchestr8/v1/awake/{path}", {})


def current_pods(cluster: Cluster, pods: list[Pod]) -> list[Pod]:
    """Leave out the pods that others have replaced: terminating ones, and older ones if a newer one is ready."""
    staying = [pod for pod in pods if not _is_terminating(pod)] or pods
    newest = _of_newest_revision(cluster, staying)
    return newest if any(map(document_is_ready, newest)) else staying


def _is_terminating(pod: Pod) -> bool:
    return bool(pod["metadata"].get("deletionTimestamp"))


def _of_newest_revision(cluster: Cluster, pods: list[Pod]) -> list[Pod]:
    """Return the pods of the newest revision among them. Age is not a guide, because any pod can be replaced."""
    revisions = [_revision_of(pod) for pod in pods]
    if len(set(revisions)) < 2:
        return pods
    numbers = dict.fromkeys(revisions, 0)
    for resource, name in filter(None, numbers):
        with contextlib.suppress(NotFound, Forbidden):
            numbers[resource, name] = revision_number(cluster.get(ResourceRef(cluster.find(resource), name)))
    return [pod for pod, revision in zip(pods, revisions, strict=True) if numbers[revision] == max(numbers.values())]


def _revision_of(pod: Pod) -> tuple[str, str] | None:
    """Return the resource and name of the object that stands for the pod's revision."""
    owner: dict[str, str] = next(iter(pod["metadata"].get("ownerReferences") or ()), {})
    if owner.get("kind") == "ReplicaSet":
        return "replicasets", owner["name"]
    if label := (pod["metadata"].get("labels") or {}).get("controller-revision-hash"):
        return "controllerrevisions", f"{owner['name']}-{label}" if owner.get("kind") == "DaemonSet" else label
    return None


def with_pod_timeout_option(command: F) -> F:
    """Add --pod-running-timeout to a command as ``pod_timeout``, and accept kubectl's -q."""
    command = click.option("-q", "--quiet", is_flag=True, expose_value=False, hidden=True)(command)
    return click.option(
        "--pod-running-timeout", "pod_timeout", default="0", metavar="TIME", help="How long to wait for a running pod."
    )(command)


def find_pods(cluster: Cluster, what: str) -> tuple[list[Pod], dict[str, Any]]:
    """Return the named pod or the pods that the named object selects, and the named object."""
    kind, _, name = what.rpartition("/")
    item = ResourceRef(cluster.find(kind or "pods"), name)
    if item.resource.is_application:
        from orchestr8.cli.objects.workloads.applications import (
            main_workload,  # imported late: it loads the API's models
        )

        item = main_workload(cluster, item)
    document = cluster.get(item)
    if item.resource.kind == "Pod":
        return [document], document
    return list(cluster.list(cluster.find("pods"), cluster.namespace, labelSelector=selector_of(document))), document


def selector_of(document: dict[str, Any]) -> str:
    """Return an object's pod selector as a query string. Raises BadRequest if it has none."""
    chosen = (document.get("spec") or {}).get("selector") or {}
    expressions = chosen.get("matchExpressions") or () if document["kind"] not in _PLAIN_SELECTOR_KINDS else ()
    parts = [
        _EXPRESSIONS[each["operator"]].format(key=each["key"], values=",".join(each.get("values") or ()))
        for each in expressions
    ]
    return ",".join([*(f"{key}={value}" for key, value in selector_labels(document, bool(parts)).items()), *parts])


def selector_labels(document: dict[str, Any], allow_empty: bool = False) -> dict[str, str]:
    """Return the labels that an object's selector requires, or a pod's own labels.

    Raises BadRequest if there are none.
    """
    selector = (document.get("spec") or {}).get("selector") or {}
    selected = selector if document["kind"] in _PLAIN_SELECTOR_KINDS else selector.get("matchLabels") or {}
    labels: dict[str, str] = document["metadata"].get("labels") or {} if document["kind"] == "Pod" else selected
    if not labels and not allow_empty:
        raise BadRequest(f"{document['kind']} {document['metadata']['name']} has no label selector")
    return labels


def pod_spec_of(document: dict[str, Any]) -> dict[str, Any]:
    """Return the pod spec of a pod or workload. Raises BadRequest for an object without one."""
    for step in pod_spec_path(document):
        document = document[step]
    return document


def pod_spec_path(document: dict[str, Any]) -> tuple[str, ...]:
    """Return the path of the pod spec in an object. Raises BadRequest for an object without one."""
    if document["kind"] == "Pod":
        return ("spec",)
    path = ("spec", "jobTemplate", "spec") if document["kind"] == "CronJob" else ("spec",)
    inner = document
    for step in (*path, "template", "spec", "containers"):
        inner = inner.get(step) if isinstance(inner, dict) else None  # type: ignore[assignment]
    if not isinstance(inner, list):
        raise BadRequest(f"a {document['kind']} has no pod template: specify a pod, a Deployment or another workload")
    return (*path, "template", "spec")


def container_named(pod: Pod, name: str | None) -> dict[str, Any]:
    """Return the named container, or the pod's default container. Raises NotFound."""
    spec = pod["spec"]
    containers = [
        each for field in ("containers", "initContainers", "ephemeralContainers") for each in spec.get(field) or ()
    ]
    wanted_name = name or (pod["metadata"].get("annotations") or {}).get(DEFAULT_CONTAINER)
    container = next((each for each in containers if each["name"] == wanted_name), None)
    if container is None and name:
        raise NotFound(
            f"pod {pod['metadata']['name']} has no container {name}; available containers: {_names(containers)}"
        )
    if container is None and len(spec["containers"]) > 1:
        echo(f'Defaulted container "{containers[0]["name"]}" out of: {_names(containers)}', err=True)
    default: dict[str, Any] = container or spec["containers"][0]
    return default


def port_number(pod: Pod, port: str) -> int:
    """Resolve a port number or name. Raises BadRequest."""
    if port.isdecimal():
        return int(port)
    for container in pod["spec"]["containers"]:
        for port_spec in container.get("ports") or ():
            if port_spec.get("name") == port:
                return int(port_spec["containerPort"])
    raise BadRequest(f"pod {pod['metadata']['name']} has no port named {port!r}: use the port number")


def _names(containers: list[dict[str, Any]]) -> str:
    return ", ".join(each["name"] for each in containers)


def wait_started(cluster: Cluster, pod: str, container: str, wait_seconds: float) -> tuple[Pod, dict[str, Any] | None]:
    """Wait until the container is running or has exited. Return its pod and its terminated state, if any.

    Prints the waiting reason whenever it changes. Raises DeadlineExceeded.
    """
    deadline, last_reason = cluster.clock.monotonic_seconds() + wait_seconds, ""
    while True:
        document = cluster.get(ResourceRef(cluster.find("pods"), pod))
        state = _status(document, container).get("state") or {}
        if "running" in state or "terminated" in state:
            return document, state.get("terminated")
        waiting = state.get("waiting") or {}
        reason = f"{waiting.get('reason', 'ContainerCreating')}: {waiting.get('message', '')}".strip(": ")
        if reason != last_reason:
            echo(f"waiting for the container to start: {reason}", err=True)
            last_reason = reason
        if cluster.clock.monotonic_seconds() > deadline:
            raise DeadlineExceeded(f"container {container} did not start within {wait_seconds:.0f} s: {reason}")
        cluster.clock.sleep(_POLL_SECONDS)


def wait_exit_code(cluster: Cluster, pod: str, container: str, wait_seconds: float) -> int:
    """Wait for the node to report the exit code of a container whose output has ended.

    Raises DeadlineExceeded.
    """
    deadline = cluster.clock.monotonic_seconds() + wait_seconds
    while cluster.clock.monotonic_seconds() < deadline:
        status = _status(cluster.get(ResourceRef(cluster.find("pods"), pod)), container)
        for state in (status.get("state") or {}, status.get("lastState") or {}):
            if "terminated" in state:
                return int(state["terminated"].get("exitCode", 0))
        cluster.clock.sleep(_POLL_SECONDS)
    raise DeadlineExceeded(f"pod {pod} did not exit within {wait_seconds:.0f} s")


def _status(pod: Pod, container: str) -> dict[str, Any]:
    status = pod.get("status") or {}
    statuses = (each for field in _STATUSES for each in status.get(field) or ())
    return next((each for each in statuses if each["name"] == container), {})


def complete_containers(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete a container name of the pod or workload in the ``what`` parameter."""

    def containers(cluster: Cluster) -> Iterator[str]:
        # click does not assign the arguments while an option is still missing its value.
        what = context.params.get("what") or next(iter(context.args), None)
        for pod in find_pods(cluster, what)[0][:1] if what and isinstance(what, str) else ():
            for field in ("containers", "initContainers", "ephemeralContainers"):
                yield from (each["name"] for each in pod["spec"].get(field) or ())

    return complete_from_cluster(context, incomplete, containers)
