"""Pulls images on nodes and reads their reports, with short-lived inspection pods (api/images/inspection.py)."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import msgspec

from orchestr8.api.images.inspection import ALL, INSPECTED, ImageReport, inspection_pods
from orchestr8.api.machinery.conditions import document_has_finished, document_is_ready
from orchestr8.api.well_known import DOCKER_FEATURE
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.display import output
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.compose.objects import Object
from orchestr8.errors import Forbidden, NotFound

_PULL_ERRORS = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_POLL_SECONDS = 0.2
_START_SECONDS = 30.0  # how long a pod may take to reach a node
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


@dataclass(frozen=True, slots=True)
class Place:
    """Where an image is inspected: on ``node``, or else on any node that ``constraints`` (JSON) allow."""

    node: str = ""
    constraints: str = "[{}, []]"
    mode: str = ALL

    @classmethod
    def like(cls, pod_spec: Object) -> Place:
        """Return any of the nodes on which a pod may run."""
        terms = pod_spec.get("affinity", {}).get("nodeAffinity", {}).get(_REQUIRED, {}).get("nodeSelectorTerms", [])
        return cls(constraints=json.dumps([pod_spec.get("nodeSelector", {}), terms], sort_keys=True))


@dataclass(frozen=True, slots=True)
class InspectionRequest:
    image: str
    policy: str
    place: Place


@dataclass(frozen=True, slots=True)
class Nodes:
    """The names of the cluster's nodes. ``older`` ones are ready but cannot inspect images."""

    capable: tuple[str, ...] = ()
    older: tuple[str, ...] = ()
    down: tuple[str, ...] = ()


def list_nodes(cluster: Cluster) -> Nodes | None:
    """Return the nodes, or None if the user may not list them."""
    try:
        nodes = {each["metadata"]["name"]: each for each in cluster.list(cluster.find("nodes"), None)}
    except Forbidden:
        return None
    ready = [name for name, node in nodes.items() if document_is_ready(node)]
    capable = [name for name in ready if DOCKER_FEATURE in (nodes[name]["status"].get("declaredFeatures") or ())]
    return Nodes(
        tuple(capable),
        tuple(name for name in ready if name not in capable),
        tuple(name for name in nodes if name not in ready),
    )


class ImageInspector:
    """Runs inspection pods with the given labels in the cluster's current namespace."""

    def __init__(self, cluster: Cluster, nodes: Nodes | None, labels: dict[str, str], deadline: float) -> None:
        self._cluster, self._nodes, self._labels, self._deadline = cluster, nodes, labels, deadline
        self._pods = cluster.find("pods")

    def inspect(self, requests: Iterable[InspectionRequest]) -> dict[InspectionRequest, ImageReport | str]:
        """Return the report or the error of each request. A request is omitted if the cluster cannot serve it."""
        if self._nodes is not None and not self._nodes.capable:
            return {}
        by_place: dict[Place, list[InspectionRequest]] = {}
        for each in dict.fromkeys(requests):
            by_place.setdefault(each.place, []).append(each)
        with contextlib.ExitStack() as cleanup:
            pods: dict[str, list[InspectionRequest]] = {}
            for place, group in by_place.items():
                if name := self._create(place, group):
                    cleanup.callback(self._delete, name)
                    pods[name] = group
            return self._collect(pods)

    def _create(self, place: Place, requests: list[InspectionRequest]) -> str:
        """Return the name of the new pod, or "" if the user may not create it."""
        seconds = int(max(self._deadline - self._cluster.clock.monotonic_seconds(), 0) + _START_SECONDS)
        spec = {"activeDeadlineSeconds": seconds, **self._placement(place)}
        for body in inspection_pods([(each.image, each.policy) for each in requests], self._labels, spec, place.mode):
            with contextlib.suppress(Forbidden):
                created = self._cluster.api.request("POST", self._pods.path(self._cluster.namespace), body)
                return str(created.json()["metadata"]["name"])
        return ""

    def _placement(self, place: Place) -> Object:
        if place.node:
            return {"nodeName": place.node, "tolerations": [{"operator": "Exists"}]}
        selector, terms = json.loads(place.constraints)
        if self._nodes is not None and self._nodes.older:
            # The service may be confined to an older node. Any other node can still report the image's volumes.
            not_older = [{"key": "metadata.name", "operator": "NotIn", "values": [each]} for each in self._nodes.older]
            selected = [{"key": key, "operator": "In", "values": [value]} for key, value in selector.items()]
            preferred = [{"weight": 100, "preference": each} for each in (*terms, {"matchExpressions": selected})]
            rules = {_REQUIRED: {"nodeSelectorTerms": [{"matchFields": not_older}]}, _PREFERRED: preferred}
            return {"affinity": {"nodeAffinity": rules}}
        affinity = {"affinity": {"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": terms}}}} if terms else {}
        return {"nodeSelector": selector, **affinity}

    def _delete(self, name: str) -> None:
        with contextlib.suppress(NotFound, Forbidden):
            self._cluster.api.request("DELETE", self._pods.path(self._cluster.namespace, name))

    def _collect(self, pods: dict[str, list[InspectionRequest]]) -> dict[InspectionRequest, ImageReport | str]:
        results: dict[InspectionRequest, ImageReport | str] = {}
        selector = ",".join(f"{key}={value}" for key, value in self._labels.items())
        start_by = self._cluster.clock.monotonic_seconds() + _START_SECONDS
        with output.ProgressLine() as progress:
            while pods:
                listed = self._cluster.list(self._pods, self._cluster.namespace, labelSelector=selector)
                found = {each["metadata"]["name"]: each for each in listed}
                for name, requests in list(pods.items()):
                    pod = found.get(name, {})
                    results |= _results(pod, requests, is_late=self._cluster.clock.monotonic_seconds() >= start_by)
                    if not pod or document_has_finished(pod) or all(each in results for each in requests):
                        del pods[name]
                if waiting := [each.image for group in pods.values() for each in group if each not in results]:
                    text = next(_progress(found.values()), f"waiting for image {waiting[0]}")
                    if self._cluster.clock.monotonic_seconds() >= self._deadline:
                        raise Failure(f"timed out: {text}", "try again with a longer --timeout", TIMED_OUT)
                    progress.update(text)
                    self._cluster.clock.sleep(_POLL_SECONDS)
        return results


def _results(
    pod: Object, requests: list[InspectionRequest], *, is_late: bool
) -> Iterator[tuple[InspectionRequest, ImageReport | str]]:
    status = pod.get("status", {})
    states = {each["name"]: each.get("state", {}) for each in status.get("containerStatuses") or ()}
    for index, request in enumerate(requests):
        state = states.get(f"image-{index}", {})
        if state.get("terminated", {}).get("reason") == INSPECTED:
            yield request, msgspec.json.decode(state["terminated"]["message"], type=ImageReport)
        elif state.get("waiting", {}).get("reason") in _PULL_ERRORS:
            yield request, state["waiting"].get("message") or state["waiting"]["reason"]
        elif is_late and not states:
            reasons = (each.get("message") for each in status.get("conditions") or () if each["status"] == "False")
            yield request, next(filter(None, reasons), "the node does not respond")


def _progress(pods: Iterable[Object]) -> Iterator[str]:
    for status in (each for pod in pods for each in pod.get("status", {}).get("containerStatuses") or ()):
        if message := status.get("state", {}).get("waiting", {}).get("message"):
            yield message
