"""Pull images on nodes and read their reports, with short-lived inspection pods (api/images/inspection.py)."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import NamedTuple

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.images.inspection import ALL, INSPECTED, ImageReport, inspection_pods
from orchestr8.api.operation import TIMED_OUT
from orchestr8.api.pods.pod import Pod
from orchestr8.applications.objects import Document
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.store.view import View

_PULL_ERRORS = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
_START_SECONDS = 30.0  # how long a pod may take to reach a node
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


class InspectionPlace(NamedTuple):
    """Where an image is inspected: on ``node``, or else wherever the pod's ``fields`` (JSON) allow."""

    node: str = ""
    fields: str = "{}"
    mode: str = ALL

    @classmethod
    def like(cls, pod_spec: Document, **fields: object) -> InspectionPlace:
        """Return any of the nodes on which a pod may run."""
        terms = pod_spec.get("affinity", {}).get("nodeAffinity", {}).get(_REQUIRED, {}).get("nodeSelectorTerms", [])
        fields |= {"nodeSelector": pod_spec.get("nodeSelector", {}), "terms": terms}
        return cls(fields=json.dumps(fields, sort_keys=True))


class Inspection(NamedTuple):
    image: str
    policy: str
    place: InspectionPlace


class InspectionFailure(NamedTuple):
    """Without ``has_started``, the pod has not reached a node, so nothing is known about the image."""

    message: str
    has_started: bool = True


class InspectingNodes(NamedTuple):
    """The names of the cluster's nodes. Only the ready ones can inspect images."""

    ready: list[str]
    down: list[str]

    @classmethod
    def of(cls, view: View) -> InspectingNodes:
        nodes = cls([], [])
        for each in view.list(Node):
            (nodes.ready if each.is_ready else nodes.down).append(each.metadata.name)
        return nodes


InspectionResults = dict[Inspection, ImageReport | InspectionFailure]


async def inspect_images(session: ReleaseSession, requests: Iterable[Inspection]) -> InspectionResults:
    """Return the result of each request that the cluster can serve. Raises OperationFailed after the timeout."""
    nodes, groups = InspectingNodes.of(session.view), dict[InspectionPlace, list[Inspection]]()
    for each in dict.fromkeys(requests) if nodes.ready else ():
        groups.setdefault(each.place, []).append(each)
    async with AsyncExitStack() as cleanup:
        pods = {}
        for place, group in groups.items():
            if name := await _create_pod(session, group, _placement(place)):
                cleanup.push_async_callback(session.clean_up_pod, name)
                pods[name] = group
        return await _collect(session, pods) if pods else {}


async def _create_pod(session: ReleaseSession, requests: list[Inspection], spec: Document) -> str:
    """Return the name of the new pod, or "" if the requester may not create it.

    A full quota must not prevent a release that needs no further pod. The alternative is exempt, because it is tiny.
    """
    pods = inspection_pods([(each.image, each.policy) for each in requests], {}, spec, requests[0].place.mode)
    deps, owner = replace(session.deps, charges_new_objects=False), session.run.operation.obj.metadata.uid
    exempt = RequesterApi(deps, session.identity, session.namespace, owner)
    for api, pod in zip((session, exempt), pods, strict=True):
        try:
            return as_type(Pod, await api.write(session.owned(pod))).metadata.name
        except RequestRejected as error:
            if error.status != 403:
                raise
    return ""


def _placement(place: InspectionPlace) -> Document:
    if place.node:
        return {"nodeName": place.node, "tolerations": [{"operator": "Exists"}]}
    spec: Document = json.loads(place.fields)
    terms = spec.pop("terms", [])
    return spec | {"affinity": {"nodeAffinity": {_REQUIRED: {"nodeSelectorTerms": terms}}}} if terms else spec


async def _collect(session: ReleaseSession, pods: Mapping[str, list[Inspection]]) -> InspectionResults:
    results: InspectionResults = {}
    start_by = trio.current_time() + _START_SECONDS
    session.start_timeout(_START_SECONDS)
    await session.deps.store.read_barrier()
    while True:
        waiting: list[str] = []
        for name, requests in pods.items():
            if (pod := session.view.get(Pod, session.namespace, name)) is not None:
                results.update(_results(pod, requests, is_late=trio.current_time() >= start_by))
                waiting += (each.image for each in requests if each not in results and not pod.has_finished)
        if not waiting:
            return results
        if session.is_overdue:
            raise OperationFailed(f"timed out pulling {waiting[0]}", "try again with a longer --timeout", TIMED_OUT)
        await session.pause(f"pulling {waiting[0]}")


def _results(
    pod: Pod, requests: list[Inspection], *, is_late: bool
) -> Iterator[tuple[Inspection, ImageReport | InspectionFailure]]:
    states = {each.name: each.state for each in pod.status.container_statuses}
    for container, request in zip(pod.spec.containers, requests, strict=False):
        state = states.get(container.name)
        if state and state.terminated and state.terminated.reason == INSPECTED:
            yield request, msgspec.json.decode(state.terminated.message or "{}", type=ImageReport)
        elif state and state.waiting and state.waiting.reason in _PULL_ERRORS:
            yield request, InspectionFailure(state.waiting.message or state.waiting.reason)
        elif is_late and not states:
            reasons = (each.message for each in pod.status.conditions if each.status == "False")
            yield request, InspectionFailure(next(filter(None, reasons), "the node does not respond"), False)
