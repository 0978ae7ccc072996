"""Serve the kinds that are computed on read instead of stored: NodeMetrics, PodMetrics and ComponentStatus."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from orchestr8.api.cluster.component_status import ComponentCondition, ComponentStatus
from orchestr8.api.cluster.metrics import ContainerMetrics, NodeMetrics, PodMetrics
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.kinds import by_name
from orchestr8.api.meta import ListMeta, Object, ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats import tables
from orchestr8.master.apiserver.messages import Request, Response
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs.options import warning_headers
from orchestr8.master.apiserver.verbs.selection import ObjectSelection, parse_selection
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.view import View

_MEASURED_KINDS = {"NodeMetrics": by_name("Node"), "PodMetrics": by_name("Pod")}
_COMPONENTS = ("controller-manager", "etcd-0", "scheduler")
_DEPRECATED = "v1 ComponentStatus is deprecated in v1.19+"


async def metrics(deps: ApiDeps, target: ResourceTarget, request: Request) -> Response:
    """Return the current usage of nodes or pods, for ``kubectl top`` and similar clients.

    Names and labels come from the state, and usage from the nodes' reports in the last minute. As in Kubernetes, a node
    or pod without data (because it just started or is not reporting) is omitted. Raises NotFound, or BadRequest for an
    invalid selector.
    """
    measured = ResourceTarget(_MEASURED_KINDS[target.kind.kind], target.namespace, target.name)
    selected = parse_selection(measured, request.query)
    usage_by_node, view = await deps.usage_fn(), deps.store.view()
    objects = list(
        _nodes(view, selected, usage_by_node)
        if target.kind.kind == "NodeMetrics"
        else _pods(view, selected, usage_by_node)
    )
    return _response(deps, target, request, objects)


def components(deps: ApiDeps, target: ResourceTarget, request: Request) -> Response:
    """Return the health of the store, controllers and scheduler. All are healthy while the masters have a leader."""
    health = (
        ComponentCondition(type="Healthy", status="True", message="ok")
        if deps.quorum_fn()
        else ComponentCondition(
            type="Healthy", status="False", error="the masters have no quorum: run `orchestr8 status`"
        )
    )
    selected = parse_selection(target, request.query)
    statuses = (ComponentStatus(metadata=ObjectMeta(name=name), conditions=(health,)) for name in _COMPONENTS)
    response = _response(deps, target, request, [each for each in statuses if selected.matches(each)])
    return msgspec.structs.replace(response, headers=warning_headers((_DEPRECATED,)))


def _nodes(view: View, selected: ObjectSelection, usage_by_node: Mapping[str, NodeUsage]) -> Iterator[Object]:
    for node in view.list(Node):
        usage = usage_by_node.get(node.metadata.name)
        if usage is not None and selected.matches(node):
            yield NodeMetrics(
                metadata=_metadata_of(node),
                timestamp=usage.timestamp,
                window=_window(usage),
                usage=_amounts(usage.cpu_nanocores, usage.memory_bytes),
            )


def _pods(view: View, selected: ObjectSelection, usage_by_node: Mapping[str, NodeUsage]) -> Iterator[Object]:
    usage_by_pod = {pod.uid: (node_usage, pod) for node_usage in usage_by_node.values() for pod in node_usage.pods}
    for pod in view.list(Pod, selected.namespace):
        node_and_pod = usage_by_pod.get(pod.metadata.uid)
        if node_and_pod is None or not selected.matches(pod):
            continue
        node_usage, pod_usage = node_and_pod
        yield PodMetrics(
            metadata=_metadata_of(pod),
            timestamp=node_usage.timestamp,
            window=_window(node_usage),
            containers=tuple(
                ContainerMetrics(name=each.name, usage=_amounts(each.cpu_nanocores, each.memory_bytes))
                for each in pod_usage.containers
            ),
        )


def _metadata_of(obj: Object) -> ObjectMeta:
    meta = obj.metadata
    return ObjectMeta(
        name=meta.name, namespace=meta.namespace, labels=meta.labels, creation_timestamp=meta.creation_timestamp
    )


def _amounts(cpu_nanocores: int, memory_bytes: int) -> dict[str, str]:
    return {"cpu": f"{cpu_nanocores}n", "memory": f"{memory_bytes // 1024}Ki"}


def _window(usage: NodeUsage) -> str:
    return f"{usage.window_seconds:.3f}s"


def _response(deps: ApiDeps, target: ResourceTarget, request: Request, objects: Sequence[Object]) -> Response:
    """Return the single object for a named target, and otherwise a list or table. Raises NotFound."""
    if target.name and not objects:
        raise NotFound(f'{target.resource} "{target.name}" not found')
    form = tables.requested_table(request)
    if form is not None:
        body = tables.table(target.kind, objects, ListMeta(), form, deps.clock.now())
        return Response(body=body, content_type=form.content_type)
    if target.name:
        return Response(body=codec.encode(objects[0]))
    head = f'{{"kind":"{target.kind.list_kind}","apiVersion":"{target.kind.api_version}","metadata":{{}},"items":['
    return Response(body=head.encode() + b",".join(codec.encode(each) for each in objects) + b"]}")
