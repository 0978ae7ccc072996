"""Builders of custom and external metrics, their APIServices and adapter responses."""

from __future__ import annotations

import json
from typing import Any

from orchestr8.api.cluster.api_services import APIService
from orchestr8.api.meta import ObjectMeta
from tests.support.autoscaler.decide import Cluster

AVERAGE, WHOLE = {"type": "AverageValue", "averageValue": "10"}, {"type": "Value", "value": "10"}
CHOSEN = {"name": "queue", "selector": {"matchLabels": {"scaledobject.keda.sh/name": "web"}}}


def metric(type_: str, target: Any = AVERAGE, identifier: Any = None, **more: Any) -> dict[str, Any]:
    return {"type": type_, type_.lower(): {"metric": identifier or {"name": "hits"}, "target": target, **more}}


QUEUE = metric("External", AVERAGE, CHOSEN)


def registered(cluster: Cluster) -> Cluster:
    for name in ("v1beta1.custom", "v1beta2.custom", "v1beta1.external"):
        cluster.put(APIService(metadata=ObjectMeta(name=f"{name}.metrics.k8s.io")))
    return cluster


def values(**by_name: str) -> bytes:
    items = [{"describedObject": {"name": name.replace("_", "-")}, "value": value} for name, value in by_name.items()]
    return json.dumps({"items": items}).encode()
