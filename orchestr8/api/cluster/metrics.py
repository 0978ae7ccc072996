"""NodeMetrics and PodMetrics: the current resource usage of nodes and containers. They are never stored.

Source: the metrics.k8s.io/v1beta1 API, which ``kubectl top`` reads.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Quantity, Time, about, always, empty
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.columns import NAME, Cell, Column
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta

GROUP, VERSION = "metrics.k8s.io", "v1beta1"


class ContainerMetrics(ApiStruct, frozen=True, kw_only=True):
    """ContainerMetrics reports the resource usage of one container."""

    name: Annotated[str, about("Name of the container.")] = always("")
    usage: Annotated[dict[str, Quantity], about("CPU and memory (working set) usage.")] = always({})


class NodeMetrics(Object, frozen=True, kw_only=True):
    """NodeMetrics reports the resource usage of a node."""

    api_version: str = always(f"{GROUP}/{VERSION}")
    kind: str = always("NodeMetrics")
    metadata: Annotated[ObjectMeta, about("Name and labels of the node.")] = empty(ObjectMeta)
    timestamp: Annotated[Time | None, about("End of the measurement window.")] = None
    window: Annotated[str, about("Length of the measurement window.")] = always("0s")
    usage: Annotated[dict[str, Quantity], about("CPU and memory (working set) usage.")] = always({})


class PodMetrics(Object, frozen=True, kw_only=True):
    """PodMetrics reports the resource usage of the containers of a pod."""

    api_version: str = always(f"{GROUP}/{VERSION}")
    kind: str = always("PodMetrics")
    metadata: Annotated[ObjectMeta, about("Name, namespace and labels of the pod.")] = empty(ObjectMeta)
    timestamp: Annotated[Time | None, about("End of the measurement window.")] = None
    window: Annotated[str, about("Length of the measurement window.")] = always("0s")
    containers: Annotated[tuple[ContainerMetrics, ...], about("Usage of each running container.")] = always(())


_USAGE = (
    NAME,
    Column("CPU", "CPU usage."),
    Column("Memory", "Memory usage (working set)."),
    Column("Window", "Length of the measurement window."),
)


def _node_metrics_row(metrics: NodeMetrics, now: dt.datetime) -> list[Cell]:
    return [metrics.metadata.name, metrics.usage.get("cpu", ""), metrics.usage.get("memory", ""), metrics.window]


def _pod_metrics_row(metrics: PodMetrics, now: dt.datetime) -> list[Cell]:
    millis = sum(quantity.cpu_millis(each.usage.get("cpu", "0")) for each in metrics.containers)
    used_bytes = sum(quantity.memory_bytes(each.usage.get("memory", "0")) for each in metrics.containers)
    return [metrics.metadata.name, quantity.format_cpu(millis), quantity.format_bytes(used_bytes), metrics.window]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=NodeMetrics,
        plural="nodes",
        namespaced=False,
        verbs=("get", "list"),
        columns=_USAGE,
        row=_node_metrics_row,
    ),
    Kind(
        cls=PodMetrics,
        plural="pods",
        verbs=("get", "list"),
        columns=_USAGE,
        row=_pod_metrics_row,
    ),
)
