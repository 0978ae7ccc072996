"""A builder of StatefulSets."""

from __future__ import annotations

from typing import Any

from orchestr8.api.meta import LabelSelector, ObjectMeta
from orchestr8.api.workloads.stateful import StatefulSet, StatefulSetSpec
from orchestr8.store.command import Key
from tests.support.controllers.cluster import template

DB = Key("StatefulSet", "default", "db")


def stateful_set(replicas: int = 3, **spec: Any) -> StatefulSet:
    values = {
        "replicas": replicas,
        "selector": LabelSelector(match_labels={"app": "web"}),
        "service_name": "db",
        "template": template(),
        **spec,
    }
    return StatefulSet(metadata=ObjectMeta(name="db", namespace="default"), spec=StatefulSetSpec(**values))
