"""An in-memory cluster with a Deployment and an autoscaler, for tests of scaling decisions."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import msgspec

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Container, Pod, PodCondition, ResourceRequirements
from orchestr8.api.workloads.autoscaling import (
    CrossVersionObjectReference,
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerSpec,
    MetricSpec,
)
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.autoscaler.adapters import AdapterAnswers
from orchestr8.master.autoscaler.decide import ScalingHistory, decide
from orchestr8.rpc.methods.nodes import ContainerUsage, NodeUsage, PodUsage
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from tests.support.controllers.cluster import World, deployment, pod

WEB = Key("HorizontalPodAutoscaler", "default", "web")
MIB = 2**20


def resource(name: str = "cpu", container: str = "", **target: Any) -> dict[str, Any]:
    source = {"name": name, "target": {"type": "Utilization", **(target or {"averageUtilization": 50})}}
    if container:
        return {"type": "ContainerResource", "containerResource": {"container": container, **source}}
    return {"type": "Resource", "resource": source}


class Cluster(World):
    """An autoscaler and a Deployment whose pods request 1 CPU and 100 MiB each.

    ``loads`` is the CPU usage of each pod in cores.
    """

    def __init__(self, *loads: float | None, replicas: int | None = None, metrics: Any = None, **spec: Any) -> None:
        super().__init__()
        self.seconds = 10_000.0
        self.remembered = ScalingHistory()
        self.answers: AdapterAnswers = {}
        self.loads: list[float | None] = []
        self.put(deployment(replicas=len(loads) if replicas is None else replicas))
        self.load(*loads)
        values = {"min_replicas": 1, "max_replicas": 10, **spec}
        self.put(
            HorizontalPodAutoscaler(
                metadata=ObjectMeta(name="web", namespace="default"),
                spec=HorizontalPodAutoscalerSpec(
                    scale_target_ref=CrossVersionObjectReference(api_version="apps/v1", kind="Deployment", name="web"),
                    metrics=msgspec.convert(metrics or [resource()], tuple[MetricSpec, ...]),
                    **values,
                ),
            )
        )

    def load(self, *loads: float | None) -> None:
        """Set the loads and create a ready pod, started an hour ago, for each additional one."""
        for number in range(len(self.loads), len(loads)):
            requests = ResourceRequirements(requests={"cpu": "1", "memory": "100Mi"})
            new_pod = pod(f"web-{number}", on="n1")
            containers = (Container(name="web", image="web:1", resources=requests),)
            self.put(
                msgspec.structs.replace(new_pod, spec=msgspec.structs.replace(new_pod.spec, containers=containers))
            )
            self.starts(number, 3600)
        self.loads = list(loads)

    def starts(self, number: int, seconds_ago: int, ready: str = "True", phase: str = "Running") -> None:
        at = self.now.wall - timedelta(seconds=seconds_ago)
        condition = PodCondition(type="Ready", status=ready, last_transition_time=at)
        self.change(
            self.get(Pod, f"web-{number}"), status={"phase": phase, "start_time": at, "conditions": (condition,)}
        )

    def uses(self) -> dict[str, NodeUsage]:
        uses = tuple(
            PodUsage(self.get(Pod, f"web-{number}").metadata.uid, (ContainerUsage("web", int(load * 10**9), 50 * MIB),))
            for number, load in enumerate(self.loads)
            if load is not None
        )
        return {"n1": NodeUsage(self.now.wall.timestamp(), 10.0, 0, 0, uses)}

    def look(self) -> Plan:
        remembered = self.remembered

        def look(view: Any, key: Key, now: Any) -> Plan:
            plan, self.remembered = decide(view, key, now, self.uses(), remembered, self.answers)
            return plan

        return self.step(look, WEB)

    def replicas_after(self, seconds: float = 0) -> int:
        self.seconds += seconds
        self.look()
        return int(self.get(Deployment, "web").spec.replicas)

    @property
    def reported(self) -> dict[str, tuple[str, str | None]]:
        conditions = self.get(HorizontalPodAutoscaler, "web").status.conditions
        return {each.type: (each.status, each.reason) for each in conditions}
