"""The measurements of a simulated cluster. Each needs the state that the one before it leaves.

The objectives are Kubernetes' own: at the 99th percentile, a call for one object takes at most 1 s, a list at most
30 s, and a pod starts within 5 s. New pods follow a fixed schedule, so a slow server cannot lower the load.
"""

from __future__ import annotations

import contextlib
import math
import random
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

from tests.bench import machine
from tests.bench.client import MERGE, Requests, watching
from tests.bench.figures import Figure
from tests.bench.scale import reports, workload
from tests.cluster.api import NODES, Refused, is_ready, until

PODS_PER_SECOND = 20
_CLIENTS = 20
_FILLING_DEPLOYMENTS = 50  # that may be starting at once
_LIST_PAUSE_SECONDS = 10
_SETTLE_SECONDS = 15  # after the fill, for the expiry of its events
_LONGEST_SECONDS = 600
_PODS, _DEPLOYMENTS = "/api/v1/pods", "/apis/apps/v1/deployments"


def percentile_99(values):
    return sorted(values)[math.ceil(0.99 * len(values)) - 1]


class Scenario:
    def __init__(self, system, size):
        self._system, self._size = system, size

    def steps(self):
        return [self.fill, self.idle, self.start_pods, self.roll_out, self.memory, self.restart, self.lose_nodes]

    def connect(self):
        return Requests(self._system.way, self._system.way.servers[0], timeout_seconds=120)

    def fill(self):
        size = self._size
        self._wait_for_nodes(size.nodes)
        starting = {f"app-{number}" for number in range(size.services)}
        slots = threading.Semaphore(_FILLING_DEPLOYMENTS)

        def create(client):
            with self.connect() as ask:
                for number in reversed(range(client, size.services, _CLIENTS)):
                    assert slots.acquire(timeout=_LONGEST_SECONDS), "no Deployment has become ready"
                    _create(ask, workload.path("services", number), workload.service(number))
                    _create(
                        ask, workload.path("deployments", number), workload.deployment(number, size.replicas(number))
                    )

        def has_started(_, deployment):
            name = deployment["metadata"]["name"]
            if (
                name not in starting
                or deployment.get("status", {}).get("readyReplicas") != deployment["spec"]["replicas"]
            ):
                return False
            starting.remove(name)
            return True

        started, used = time.monotonic(), self._cpu_seconds()
        with self.connect() as ask, self._watch(_DEPLOYMENTS) as watch, ThreadPoolExecutor(_CLIENTS) as pool:
            for name in sorted({workload.namespace(number) for number in range(size.services)}):
                ask("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
            clients = [pool.submit(create, client) for client in range(_CLIENTS)]
            while starting:
                watch.wait(has_started, "a Deployment is ready", _LONGEST_SECONDS)
                slots.release()
                for client in filter(Future.done, clients):
                    client.result()
        return [
            Figure("filling the cluster", "pods/s", [size.pods / (time.monotonic() - started)]),
            Figure("CPU to fill the cluster", "s", [self._cpu_seconds() - used]),
        ]

    def idle(self):
        time.sleep(_SETTLE_SECONDS)
        used = self._cpu_seconds()
        time.sleep(self._size.idle_seconds)
        percent = 100 * (self._cpu_seconds() - used) / self._size.idle_seconds
        return [Figure("CPU when idle, all masters", "%", [percent], self._size.idle_target_percent)]

    def start_pods(self):
        """Create, read and change pods at a fixed rate, while another client lists all pods."""
        count = PODS_PER_SECOND * self._size.seconds
        services = random.Random(0).choices(range(1, self._size.services), k=count)
        calls, starts, finished = {"POST": [], "GET": [], "PATCH": []}, {}, threading.Event()
        first, used = time.monotonic() + 2, self._cpu_seconds()

        def create_pods(client):
            with self.connect() as ask:
                for index in range(client, count, _CLIENTS):
                    time.sleep(max(0, first + index / PODS_PER_SECOND - time.monotonic()))
                    name, pods = f"timed-{index}", workload.path("pods", services[index])
                    for request in (
                        ("POST", pods, workload.timed_pod(name, services[index])),
                        ("GET", f"{pods}/{name}"),
                        ("PATCH", f"{pods}/{name}", {"metadata": {"annotations": {"seen": "yes"}}}, MERGE),
                    ):
                        calls[request[0]].append(_time(ask.bytes, *request))

        def list_pods():
            with self.connect() as ask:
                seconds = [_time(ask.bytes, "GET", _PODS)]
                while not finished.wait(_LIST_PAUSE_SECONDS):
                    seconds.append(_time(ask.bytes, "GET", _PODS))
                return seconds

        def is_newly_ready(_, pod):
            index = int(pod["metadata"]["name"].removeprefix("timed-"))
            return index not in starts and is_ready(pod) and starts.setdefault(index, math.inf)

        with self._watch(_PODS, "timed") as watch, ThreadPoolExecutor(_CLIENTS + 1) as pool:
            lists = pool.submit(list_pods)
            try:
                list(pool.map(create_pods, range(_CLIENTS)))
                for _ in range(count):
                    arrived = watch.wait(is_newly_ready, "a pod is ready", _LONGEST_SECONDS)
                    index = next(reversed(starts))
                    starts[index] = arrived - (first + index / PODS_PER_SECOND)
            finally:
                finished.set()
            percent = 100 * (self._cpu_seconds() - used) / (time.monotonic() - first + 2)
            with self.connect() as ask:
                for pods in sorted({workload.path("pods", number) for number in services}):
                    ask.bytes("DELETE", f"{pods}?labelSelector=timed")
            for _ in range(count):
                watch.wait(lambda change, _: change == "DELETED", "a pod is removed", _LONGEST_SECONDS)
        return [
            Figure("call for one object, p99 of the slowest verb", "s", [max(map(percentile_99, calls.values()))], 1),
            Figure("list of all pods, slowest", "s", [max(lists.result())], 30),
            Figure("pod start, p99", "s", [percentile_99(starts.values())], 5),
            Figure(f"CPU at {PODS_PER_SECOND} new pods a second, all masters", "%", [percent]),
        ]

    def roll_out(self):
        replicas, deployments = self._size.rollout, workload.path("deployments", 0)
        change = {"spec": {"template": {"metadata": {"annotations": {"version": str(time.time())}}}}}
        with self.connect() as ask, self._watch(deployments) as watch:
            started, used = time.monotonic(), self._cpu_seconds()
            generation = ask("PATCH", f"{deployments}/app-0", change, MERGE)["metadata"]["generation"]
            complete = dict.fromkeys(("replicas", "updatedReplicas", "availableReplicas"), replicas)
            complete["observedGeneration"] = generation
            ended = watch.wait(lambda _, each: complete.items() <= each["status"].items(), "rollout", _LONGEST_SECONDS)
        with self.connect() as ask:
            until(
                "the old pods are removed",
                lambda: len(ask.items(f"{workload.path('pods', 0)}?labelSelector=app%3Dapp-0")),
                holds=lambda count: count == replicas,
                seconds=_LONGEST_SECONDS,
                step=2,
            )
        return [
            Figure(f"rollout of {replicas:,} pods", "s", [ended - started]),
            Figure("CPU for the rollout", "s", [self._cpu_seconds() - used]),
        ]

    def memory(self):
        peaks = [sum(map(machine.peak_memory_mb, pids)) for pids in self._system.masters()]
        return [Figure("peak memory of a master, RSS", "MB", peaks, self._size.memory_target_mb, judged="max")]

    def restart(self):
        before = self._readiness()
        started = time.monotonic()
        self._system.restart()
        until("a master responds", self._responds, holds=bool, seconds=_LONGEST_SECONDS, step=0.5)
        self._wait_for_nodes(self._size.nodes)
        seconds = time.monotonic() - started
        time.sleep(_SETTLE_SECONDS)
        (memory,) = self.memory()
        return [
            Figure("master killed to all nodes up to date", "s", [seconds]),
            Figure("nodes reported down by the restart", "nodes", [len(before.items() - self._readiness().items())], 0),
            Figure("peak memory after the restart, RSS", "MB", memory.values, memory.target, judged="max"),
        ]

    def lose_nodes(self):
        total, before = self._size.nodes, self._readiness()
        names = {reports.node_name(number) for number in range(total - math.ceil(total / 20), total)}
        with self.connect() as ask:
            lost = sum(len(ask.items(f"{_PODS}?fieldSelector=spec.nodeName%3D{name}")) for name in names)
        replacements = set()

        def are_replaced(_, pod):
            if is_ready(pod) and pod["spec"]["nodeName"] not in names:
                replacements.add(pod["metadata"]["uid"])
            return len(replacements) == lost

        with self._watch(_PODS) as watch:
            started = time.monotonic()
            self._system.nodes.power_off(len(names))
            noticed = watch.wait(lambda _, pod: not is_ready(pod), "the loss is noticed", _LONGEST_SECONDS)
            ended = watch.wait(are_replaced, f"{lost} pods are replaced", _LONGEST_SECONDS)
        others = {name for name, _ in before.items() - self._readiness().items()} - names
        return [
            Figure("5% of the nodes lost to all pods replaced", "s", [ended - started], details={"pods": lost}),
            Figure("replacement once the loss is noticed", "pods/s", [lost / (ended - noticed)], PODS_PER_SECOND, True),
            Figure("healthy nodes reported down by the loss", "nodes", [len(others)], 0),
        ]

    def _watch(self, path, selector=""):
        return watching(self._system.way, self._system.way.servers[0], path, selector)

    def _cpu_seconds(self):
        return sum(machine.cpu_seconds(pid) for pids in self._system.masters() for pid in pids)

    def _responds(self):
        with contextlib.suppress(OSError, Refused), self.connect() as ask:
            return ask("GET", "/api/v1/namespaces/default")
        return None

    def _wait_for_nodes(self, count):
        settled = self._system.nodes.count_settled
        until("all nodes are up to date", settled, holds=lambda each: each == count, seconds=_LONGEST_SECONDS, step=0.2)

    def _readiness(self):
        with self.connect() as ask:
            return readiness(ask.items(NODES))


def readiness(nodes):
    """Return each node's Ready status and the time of its last change, which also reveals a brief outage."""
    return {
        node["metadata"]["name"]: (each["status"], each.get("lastTransitionTime"))
        for node in nodes
        for each in node["status"]["conditions"]
        if each["type"] == "Ready"
    }


def _create(ask, path, body):
    """The fill overloads the server on purpose, so it must expect to be told to try again."""
    while True:
        try:
            return ask.bytes("POST", path, body)
        except Refused as error:
            if error.code != 429:
                raise
            time.sleep(1)


def _time(function, *arguments):
    started = time.monotonic()
    function(*arguments)
    return time.monotonic() - started
