"""Benchmarks on three masters and two workers: starting one pod, starting fifty, and restarting a killed one."""

from __future__ import annotations

import json
import resource
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from tests.bench import bare
from tests.bench.client import Requests, Watch, Way, watching
from tests.bench.figures import Figure, Series
from tests.bench.machine import host_cpu_seconds
from tests.bench.objects import DEPLOYMENTS, IMAGE, PODS, deployment, is_running, pod, restarts
from tests.cluster.cluster import Cluster

ONE_TARGET_SECONDS = 0.40
START_TARGET_RATIO = 0.8  # of `podman run` with a network
REMOVAL_TARGET_RATIO = 0.7  # of the CPU time of the start
REPLACEMENT_TARGET_RATIO = 1.3  # of the start on idle workers
RESTART_TARGET_SECONDS = 0.5


def pull(cluster: Cluster) -> None:
    """Pull the image on every worker before measuring."""
    for worker in cluster.workers:
        worker.run(["podman", "pull", "-q", IMAGE])


def one(cluster: Cluster, way: Way, repetitions: int) -> list[Figure]:
    """Measure the time from the POST of a pod until a watch reports it as Running."""
    server, worker = way.servers[0], cluster.workers[0]
    taken, podman, cli = [], [], []
    with Requests(way, server) as ask:
        for number in range(repetitions):
            with running_pod(ask, way, f"one-{number}") as (seconds, _):
                taken.append(seconds)
            bare.wait_until_idle(cluster.workers)
            podman.append(bare.run_seconds(worker))
        for number in range(3):
            cli.append(_by_command_line(cluster, ask, way, f"cli-{number}"))
            bare.wait_until_idle(cluster.workers)
    return [
        Figure(
            "one pod, apply to Running",
            "s",
            taken,
            target=ONE_TARGET_SECONDS,
            peer=Series("podman run -d --net none", podman),
            published="Docker Swarm 0.55 s",
        ),
        Figure("the same by `orchestr8 apply -f`, start of the command line included", "s", cli),
    ]


def shown(cluster: Cluster, repetitions: int) -> list[Figure]:
    """Measure the client CPU time of `get pods`, alternating with kubectl."""

    def processor_seconds(command: Callable[..., str]) -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        command("get", "pods")
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    both = [(processor_seconds(cluster.cli), processor_seconds(cluster.kubectl)) for _ in range(repetitions + 1)]
    ours, theirs = zip(*both[1:], strict=True)  # the first round warms the caches
    return [Figure("`orchestr8 get pods`, processor time", "s", ours, peer=Series("kubectl get pods", theirs))]


def fifty(cluster: Cluster, way: Way, repetitions: int, replicas: int = 50) -> list[Figure]:
    """Measure starting a Deployment on idle workers, starting a second while the first is removed, and removing it."""
    server, workers = way.servers[0], cluster.workers

    def start(name: str) -> float:
        with Requests(way, server) as ask, watching(way, server, PODS) as watch:
            started = time.monotonic()
            ask("POST", DEPLOYMENTS, deployment(name, replicas))
            return until_running(watch, replicas) - started

    def remove(name: str) -> None:
        with Requests(way, server) as ask:
            remove_deployment(ask, way, name, replicas)

    on_idle, replacing, podman, start_cpu, removal_cpu = [], [], [], [], []
    bare.wait_until_idle(workers)
    for number in range(repetitions):
        before = sum(map(host_cpu_seconds, workers))
        on_idle.append(start(f"first-{number}"))
        start_cpu.append(sum(map(host_cpu_seconds, workers)) - before)
        remove(f"first-{number}")
        replacing.append(start(f"second-{number}"))
        before = bare.wait_until_idle(workers, containers=replicas)
        remove(f"second-{number}")
        removal_cpu.append(bare.wait_until_idle(workers) - before)
        podman.append(bare.run_many_seconds(workers, replicas // len(workers)))

    def compared(name: str, values: list[float], ratio: float, peer: Series, published: str = "") -> Figure:
        return Figure(name, "s", values, target=ratio * statistics.median(peer.values), peer=peer, published=published)

    return [
        compared(
            f"{replicas} replicas on two workers, apply to all Running",
            on_idle,
            START_TARGET_RATIO,
            Series(f"{replicas // len(workers)} podman run with a network on each of the two", podman),
            "Docker Swarm 7.6 s",
        ),
        compared(
            f"{replicas} replicas while the previous {replicas} are being removed",
            replacing,
            REPLACEMENT_TARGET_RATIO,
            Series("on idle workers", on_idle),
        ),
        compared(
            f"removing {replicas} replicas, CPU time of the workers",
            removal_cpu,
            REMOVAL_TARGET_RATIO,
            Series("starting them", start_cpu),
        ),
    ]


def killed(cluster: Cluster, way: Way, repetitions: int) -> list[Figure]:
    """Measure a container's first restart after SIGKILL, as seen on the node and by a watch."""
    server, worker = way.servers[0], cluster.workers[0]
    on_node, by_api, podman = [], [], []
    with Requests(way, server) as ask:
        for number in range(90_000, 90_000 + repetitions):
            command = ("sleep", str(number))
            with running_pod(ask, way, f"killed-{number}", command) as (_, name), watching(way, server, PODS) as watch:

                def again(_: str, pod: dict[str, Any], name: str = name) -> bool:
                    return pod["metadata"]["name"] == name and restarts(pod) == 1 and is_running(pod)

                started = time.monotonic()
                on_node.append(bare.kill_and_see(command))
                by_api.append(watch.wait(again, f"{name} runs again") - started)
            bare.wait_until_idle(cluster.workers)
            podman.append(bare.restart_seconds(worker, number))
    peer = Series("podman --restart=always", podman)
    published = "Docker Swarm 5.55 s"
    return [
        Figure(
            "killed process running again, first time, on the node",
            "s",
            on_node,
            target=RESTART_TARGET_SECONDS,
            peer=peer,
            published=published,
        ),
        Figure(
            "killed process running again, first time, in the API",
            "s",
            by_api,
            target=RESTART_TARGET_SECONDS,
            peer=peer,
            published=published,
        ),
    ]


def until_running(watch: Watch, count: int, seconds: float = 120) -> float:
    """Return the monotonic time at which the last of ``count`` pods was reported as Running."""
    running: set[str] = set()

    def all_running(kind: str, pod: dict[str, Any]) -> bool:
        if kind != "DELETED" and is_running(pod):
            running.add(pod["metadata"]["name"])
        return len(running) == count

    return watch.wait(all_running, f"{count} pods Running", seconds)


@contextmanager
def running_pod(
    ask: Requests, way: Way, name: str, command: tuple[str, ...] = ("sleep", "86400")
) -> Iterator[tuple[float, str]]:
    """Run a pod for the duration of the block. Yield (seconds from POST to Running, pod name)."""
    with watching(way, way.servers[0], PODS) as watch:
        started = time.monotonic()
        ask("POST", PODS, pod(name, command))
        yield watch.wait(_running(name), f"{name} Running") - started, name
        ask("DELETE", f"{PODS}/{name}")
        watch.wait(lambda kind, pod: kind == "DELETED" and pod["metadata"]["name"] == name, f"{name} gone")


def remove_deployment(ask: Requests, way: Way, name: str, replicas: int, seconds: float = 120) -> None:
    """Delete the Deployment and wait until all its pods are gone."""
    with watching(way, way.servers[0], PODS) as watch:
        gone: set[str] = set()

        def all_gone(kind: str, pod: dict[str, Any]) -> bool:
            if kind == "DELETED":
                gone.add(pod["metadata"]["name"])
            return len(gone) >= replicas

        ask("DELETE", f"{DEPLOYMENTS}/{name}", {"propagationPolicy": "Background"})
        watch.wait(all_gone, f"the pods of {name} gone", seconds)


def _by_command_line(cluster: Cluster, ask: Requests, way: Way, name: str) -> float:
    file = cluster.lab.directory / f"{name}.json"
    file.write_text(json.dumps(pod(name)))
    with watching(way, way.servers[0], PODS) as watch:
        started = time.monotonic()
        cluster.cli("apply", "-f", str(file))
        seconds = watch.wait(_running(name), f"{name} Running") - started
        ask("DELETE", f"{PODS}/{name}")
        watch.wait(lambda kind, pod: kind == "DELETED" and pod["metadata"]["name"] == name, f"{name} gone")
    return seconds


def _running(name: str) -> Any:
    return lambda _, pod: pod["metadata"]["name"] == name and is_running(pod)
