"""Measure scheduler throughput and print it as JSON.

Usage: ``python tests/bench/bench_scheduler.py [--nodes 5000] [--output FILE]``.

Runs only ``schedule`` (no store, no commit) on one core. On 5,000 nodes it schedules pods in 1 family, in 100 families
(with and without preferred anti-affinity), and pods that are all different. It also schedules one pod on 50 nodes. The
baseline, from the same run, uses no families and checks every node for every pod. The standard deviation of the nodes'
CPU usage shows the effect on placement quality.
"""

from __future__ import annotations

import argparse
import json
import platform
import statistics
import sys
import time
from pathlib import Path
from typing import Any

from orchestr8.api.well_known import HOSTNAME_LABEL

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus, Taint
from orchestr8.api.cluster.node import NodeSpec as NodeObjectSpec
from orchestr8.api.meta import LabelSelector, ObjectMeta, OwnerReference
from orchestr8.api.pods.pod import (
    Affinity,
    Container,
    Pod,
    PodAffinityTerm,
    PodAntiAffinity,
    PodSpec,
    ResourceRequirements,
    Toleration,
    WeightedPodAffinityTerm,
)
from orchestr8.master.scheduler import cycle
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.cycle import schedule
from orchestr8.master.scheduler.info import PodInfo

TARGETS = {"1 family": 10_000, "100 families": 10_000, "all unique": 900}


def make_nodes(count: int) -> list[Node]:
    """Return nodes of three sizes. One in ten has an untolerated taint, and half match the pods' node selector."""
    sizes = [("8", "32Gi"), ("16", "64Gi"), ("32", "64Gi")]
    return [
        Node(
            metadata=ObjectMeta(
                name=f"n{i:05}",
                labels={"disk": "ssd" if i % 2 else "hdd", "row": str(i % 20), HOSTNAME_LABEL: f"n{i:05}"},
            ),
            spec=NodeObjectSpec(taints=(Taint(key="dedicated", effect="NoSchedule"),) if i % 10 == 0 else ()),
            status=NodeStatus(
                allocatable={"cpu": sizes[i % 3][0], "memory": sizes[i % 3][1], "pods": "110"},
                conditions=(NodeCondition(type="Ready", status="True"),),
            ),
        )
        for i in range(count)
    ]


def make_pods(count: int, families: int, unique_selector: bool = False, apart: bool = False) -> list[Pod]:
    """Return ``count`` pods in ``families`` families.

    With ``unique_selector``, each family has its own node requirements, so that no static filter results are shared.
    With ``apart``, the pods of a family have preferred anti-affinity to each other, as in most Helm charts.
    """
    pods = []
    for i in range(count):
        family = i * families // count
        requests = {"cpu": f"{100 + family % 1000}m", "memory": f"{128 + family % 7}Mi"}
        tolerations = (Toleration(key=f"t{family}", operator="Exists"),) if unique_selector else ()
        pods.append(
            Pod(
                metadata=ObjectMeta(
                    name=f"p{i:05}",
                    namespace="default",
                    uid=f"u{i}",
                    labels={"app": f"a{family}"},
                    owner_references=(OwnerReference(kind="ReplicaSet", uid=f"rs{family}", controller=True),),
                ),
                spec=PodSpec(
                    node_selector={"disk": "ssd"},
                    tolerations=tolerations,
                    affinity=_away_from(f"a{family}") if apart else None,
                    containers=(Container(name="c", image="web", resources=ResourceRequirements(requests=requests)),),
                ),
            )
        )
    return pods


def _away_from(app: str) -> Affinity:
    like = PodAffinityTerm(label_selector=LabelSelector(match_labels={"app": app}), topology_key=HOSTNAME_LABEL)
    desired = WeightedPodAffinityTerm(weight=100, pod_affinity_term=like)
    return Affinity(pod_anti_affinity=PodAntiAffinity(preferred_during_scheduling_ignored_during_execution=(desired,)))


def run(nodes: list[Node], pods: list[Pod], *, one_by_one: bool = False) -> dict[str, Any]:
    """Time scheduling ``pods``. With ``one_by_one``, search all nodes for each pod and bind it before the next."""
    cluster = SchedulerCache()
    for node in nodes:
        cluster.put_node(node)
    for pod in pods:
        cluster.put_pod(pod)
    pending: list[PodInfo] = list(cluster.pending_pods())
    by_name = {pod.metadata.name: pod for pod in pods}
    started = time.perf_counter()
    use: dict[str, int] = {}
    bound = 0
    rounds = [[facts] for facts in pending] if one_by_one else [pending]
    for each in rounds:
        for binding in schedule(each, cluster).placements:
            use[binding.node_name] = use.get(binding.node_name, 0) + binding.pod.family.requests.cpu_millis
            bound += 1
            if one_by_one:
                placed = by_name[binding.pod.name]
                cluster.put_pod(Pod(metadata=placed.metadata, spec=_on(placed.spec, binding.node_name)))
    seconds = time.perf_counter() - started
    shares = [use.get(node.name, 0) / node.cpu_millis for node in cluster.nodes() if node.labels["disk"] == "ssd"]
    return {
        "pods": len(pods),
        "bound": bound,
        "seconds": round(seconds, 4),
        "pods_per_second": round(len(pods) / seconds),
        "cpu_share_stdev": round(statistics.pstdev(shares), 5),
    }


def _on(spec: PodSpec, node_name: str) -> PodSpec:
    return PodSpec(
        node_name=node_name,
        node_selector=spec.node_selector,
        tolerations=spec.tolerations,
        containers=spec.containers,
    )


def one_pod_milliseconds(nodes: int, repeats: int) -> float:
    """Return the median time to schedule one pod of a previously unseen family."""
    cluster = SchedulerCache()
    for node in make_nodes(nodes):
        cluster.put_node(node)
    pods = make_pods(repeats, repeats, unique_selector=True)
    taken = []
    for pod in pods:
        cluster.put_pod(pod)
        facts = cluster.pods[("default", pod.metadata.name or "")]
        started = time.perf_counter()
        plan = schedule([facts], cluster)
        taken.append(time.perf_counter() - started)
        assert len(plan.placements) == 1
    return round(statistics.median(taken) * 1000, 4)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=5_000)
    parser.add_argument("--output", type=Path)
    options = parser.parse_args()
    nodes = make_nodes(options.nodes)
    results: dict[str, Any] = {
        "1 family": run(nodes, make_pods(10_000, 1)),
        "100 families": run(nodes, make_pods(10_000, 100)),
        "100 families that like to be apart": run(nodes, make_pods(1_000, 100, apart=True)),
        "all unique": run(nodes, make_pods(2_000, 2_000)),
        "all unique, nothing static shared": run(nodes, make_pods(1_000, 1_000, unique_selector=True)),
    }
    sampled, cycle.SAMPLE_ABOVE_NODES = cycle.SAMPLE_ABOVE_NODES, sys.maxsize
    plain = run(nodes, make_pods(200, 1), one_by_one=True)
    cycle.SAMPLE_ABOVE_NODES = sampled
    for name, result in results.items():
        result["times_one_by_one"] = round(result["pods_per_second"] / plain["pods_per_second"], 1)
        target = TARGETS.get(name)
        if target is not None:
            result["target_pods_per_second"] = target
            result["met"] = result["pods_per_second"] >= target
    document = {
        "benchmark": "scheduler decisions",
        "machine": platform.machine(),
        "python": platform.python_version(),
        "nodes": options.nodes,
        "results": results,
        "one_by_one": plain,
        "one_pod_on_50_nodes_milliseconds": one_pod_milliseconds(50, 300),
        "one_pod_target_milliseconds": 1.0,
    }
    text = json.dumps(document, indent=2)
    print(text)
    if options.output is not None:
        options.output.write_text(text + "\n")


if __name__ == "__main__":
    main()
