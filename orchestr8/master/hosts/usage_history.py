"""Serve /orchestr8/v1/usage: node and pod usage over the last 24 hours, fetched from the workers on each request.

Paths and permissions are the same as for metrics.k8s.io: ``nodes[/NAME]``, ``pods`` and
``namespaces/NAMESPACE/pods[/NAME]``. docs/reference/monitoring.md describes the response.
"""

from __future__ import annotations

import math
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery import selectors
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.pod_workload import workload_key
from orchestr8.errors import BadRequest, LimitExceeded, NotFound, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import HttpError, Query, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.worker_queries import query_worker
from orchestr8.master.state.node_absence import is_silent
from orchestr8.rpc.methods.workers import USAGE_HISTORY, HistoryParams
from orchestr8.store.stored import StoredObject

_SERIES = ("cpuCores", "memoryBytes", "diskBytes")
_TIMEOUT_SECONDS = 15.0

Item = dict[str, Any]


async def answer(deps: FeatureDeps, call: Call) -> Response:
    if call.request.method != "GET":
        raise HttpError(405, "MethodNotAllowed", "usage is read-only: use GET")
    resource, namespace, name = _parse_path(call.rest)
    call.require(Attributes("get" if name else "list", "metrics.k8s.io", resource, namespace=namespace, name=name))
    points, step = parse_resolution(call.request.query)
    objects = _objects(deps, call.request.query, resource, namespace, name)
    by_node = _deleted_pod_items(deps, namespace, "" if name else call.request.query.text("deletedOf"))
    deleted = [item for node_items in by_node.values() for item in node_items.values()]
    if (count := len(objects) + len(deleted)) * points > limits.USAGE_HISTORY_POINTS:
        problem = f"{count} {resource} with {points} points each exceed the limit of {limits.USAGE_HISTORY_POINTS}"
        raise LimitExceeded(f"{problem}: use a longer step, fewer minutes or a labelSelector")
    items: list[Item] = []
    for stored in objects:
        obj, meta = stored.obj, stored.obj.metadata
        node, uid = (obj.spec.node_name or "", meta.uid) if isinstance(obj, Pod) else (meta.name, "")
        unknown = f"node {node} has not measured it yet" if node else "the pod is not scheduled yet"
        items.append({"name": meta.name, "namespace": meta.namespace, "node": node, "unknown": unknown})
        if node:
            by_node.setdefault(node, {})[uid] = items[-1]
    async with trio.open_nursery() as nursery:
        for node, node_items in by_node.items():
            nursery.start_soon(_fill, deps, node, node_items, points, step)
    return json_response({"items": items + [each for each in deleted if "start" in each]})


def _deleted_pod_items(deps: FeatureDeps, namespace: str, workload: str) -> dict[str, dict[str, Item]]:
    """Return an empty item for the workload's deleted pods on each node, because only the nodes know where they ran."""
    view = deps.store.view()
    if not workload or (stored := view.get(Namespace, "", namespace)) is None:
        return {}
    key = workload_key(stored.metadata.uid, workload)
    nodes = (node.metadata.name for node in view.list(Node) if not is_silent(node))
    return {node: {key: {"name": workload, "namespace": namespace, "node": node, "deleted": True}} for node in nodes}


def _parse_path(rest: list[str]) -> tuple[str, str, str]:
    """Parse a path into resource, namespace and name."""
    match rest:
        case ["nodes" | "pods" as resource]:
            return resource, "", ""
        case ["nodes", name]:
            return "nodes", "", name
        case ["namespaces", namespace, "pods", *name_or_none] if namespace and len(name_or_none) <= 1:
            return "pods", namespace, "".join(name_or_none)
    raise NotFound("unknown path: /orchestr8/v1/usage serves nodes[/NAME], pods and namespaces/NAMESPACE/pods[/NAME]")


def parse_resolution(query: Query) -> tuple[int, int]:
    """Return the requested number of points and the minutes per point."""
    given = {"minutes": limits.USAGE_HISTORY_MINUTES, "step": 1}
    for name in given:
        if (number := query.number(name)) is not None:
            if not 1 <= number <= limits.USAGE_HISTORY_MINUTES:
                raise BadRequest(f"{name}={number}: must be between 1 and {limits.USAGE_HISTORY_MINUTES} minutes")
            given[name] = number
    return math.ceil(given["minutes"] / given["step"]), given["step"]


def _objects(deps: FeatureDeps, query: Query, resource: str, namespace: str, name: str) -> list[StoredObject]:
    view, kind = deps.store.view(), "Pod" if resource == "pods" else "Node"
    selector = selectors.parse_labels(query.text("labelSelector"))
    if not name:
        listed = view.stored_list(kind, namespace or None)
    elif (stored := view.stored(kind, namespace, name)) is not None:
        listed = [stored]
    else:
        raise NotFound(f'{resource} "{name[:253]}" not found')
    return [stored for stored in listed if selector.matches(stored.obj.metadata.labels)]


async def _fill(deps: FeatureDeps, node: str, items: dict[str, Item], points: int, step: int) -> None:
    """Add a node's series to ``items`` (keyed by uid), or the reason why they are unavailable."""
    params, reason = HistoryParams(tuple(items), points, step), f"node {node} did not respond in time"
    with trio.move_on_after(_TIMEOUT_SECONDS):
        try:
            async with query_worker(deps.sessions, node, USAGE_HISTORY, params) as histories:
                async for history in histories:
                    item = items.pop(history.uid, {})
                    item.update(zip(_SERIES, history.series, strict=False), start=history.start, stepSeconds=60 * step)
                    item.pop("unknown", None)
            return
        except Orchestr8Error as error:
            reason = error.message
    for item in items.values():
        item["unknown"] = reason
