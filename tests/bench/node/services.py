"""Benchmarks of Services on a node: endpoint update latency, forwarding overhead and address failover."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from dataclasses import dataclass

import msgspec

from orchestr8.worker.network.base import Backend, ProxyPort
from tests.bench.figures import Figure, Series
from tests.bench.machine import ROOT
from tests.bench.node import http_server, rules_driver
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host, Lab, registry, traces
from tests.cluster.manifests import deployment, service
from tests.cluster.network.conftest import Nodes, Pod
from tests.cluster.services.conftest import POOL, announcer, outside_address, use_pools, who
from tests.cluster.space import Space, space

_WEB = "10.96.0.10"
# One server listens on both ports. With a single port, conntrack entries of recent direct connections would collide
# with connections that are translated to the same addresses and ports.
_DIRECT_PORT, _SERVICE_PORT = 8081, 8082
_CHANGES = 20
_APPLIED_MS = 100.0
_RATIO = 0.95
_MOVED_SECONDS = 3.0
_DIRECT = "to the pod directly"


# -- rules ------------------------------------------------------------------------------------------------------


def rules(repetitions: int) -> list[Figure]:
    """Measure the time from passing an endpoint change to the agent until packets reach the new endpoint."""
    figures = []
    with Lab(hosts=["w1"]) as lab:
        for services in (100, 1_000):
            changes = min(_CHANGES, 4 * repetitions)
            alone = _changes(lab["w1"], services, changes, 0.4)
            packed = _changes(lab["w1"], services, changes, 0.25)
            what = f"{services:,} Services x {rules_driver.ENDPOINTS} endpoints"
            figures += [
                Figure(f"an endpoint's change takes packets, {what}", "ms", alone, target=_APPLIED_MS, judged="max"),
                Figure(
                    f"the same, 4 changes a second, {what}", "ms", packed, target=_APPLIED_MS, judged="max",
                    details={"of": "each change changes one endpoint of one Service and the order of another's"},
                ),
            ]  # fmt: skip
    return figures


def _changes(host: Host, services: int, changes: int, pause_seconds: float) -> list[float]:
    command = [sys.executable, "-m", rules_driver.__name__, str(services), str(changes), str(pause_seconds)]
    milliseconds: list[float] = json.loads(
        host.run(command, cwd=str(ROOT), timeout_seconds=120).stdout.splitlines()[-1]
    )
    return milliseconds


# -- requests -----------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Answered:
    per_second: float
    p50_ms: float
    p99_ms: float


def requests(repetitions: int, seconds: float) -> list[Figure]:
    """Run wrk in a pod against another pod, directly and through its Service, with 1,000 Services configured.

    Many short alternating runs spread any background load evenly over both paths.
    """
    figures = []
    with Lab(hosts=["w1", "w2"]) as lab:
        nodes = Nodes(lab)
        for pod in (nodes.b, nodes.c):
            _serve(pod)
        for where, target in (("on the same node", nodes.b), ("on another node", nodes.c)):
            _load_services(nodes, Backend(target.ip, _SERVICE_PORT))
            for what, header in (("kept connections", ""), ("a connection each", "Connection: close")):
                direct, through = _pairs(nodes.a, target.ip, header, repetitions, seconds)
                figures += _figures(f"{what}, pod {where}", direct, through)
        for network in nodes.networks:
            network.end()
    return figures


def _figures(what: str, direct: list[Answered], through: list[Answered]) -> list[Figure]:
    ratios = [b.per_second / a.per_second for a, b in zip(direct, through, strict=True)]
    return [
        Figure(
            f"requests through a Service to those {_DIRECT}: {what}", "ratio", ratios, target=_RATIO, at_least=True,
            details={"through, per second": [b.per_second for b in through],
                     "directly, per second": [a.per_second for a in direct]},
        ),
        Figure(
            f"latency through a Service, p50: {what}", "ms", [b.p50_ms for b in through],
            beside=[Series(_DIRECT, [a.p50_ms for a in direct])],
        ),
        Figure(
            f"latency through a Service, p99: {what}", "ms", [b.p99_ms for b in through],
            beside=[Series(_DIRECT, [a.p99_ms for a in direct])],
        ),
    ]  # fmt: skip


def _pairs(
    client: Pod, ip: str, header: str, repetitions: int, seconds: float
) -> tuple[list[Answered], list[Answered]]:
    """Measure both paths in pairs with alternating order, after a warm-up run."""
    urls = [f"http://{ip}:{_DIRECT_PORT}/", f"http://{_WEB}/"]
    runs: dict[str, list[Answered]] = {url: [] for url in urls}
    _wrk(client, urls[0], header, 1)
    for number in range(repetitions):
        for url in urls if number % 2 == 0 else urls[::-1]:
            runs[url].append(_wrk(client, url, header, seconds))
    return runs[urls[0]], runs[urls[1]]


def _wrk(client: Pod, url: str, header: str, seconds: float) -> Answered:
    inside = ["nsenter", "--target", str(client.pid), "--net", "--"]
    command = [*inside, "wrk", "-t1", "-c16", f"-d{seconds:g}s", "--latency", *(["-H", header] if header else []), url]
    printed = client.host.run(command, timeout_seconds=seconds + 30).stdout
    if "Socket errors" in printed or "Non-2xx" in printed:
        raise AssertionError(f"wrk {url}: {printed}")
    percentiles = {name: _milliseconds(text) for name, text in re.findall(r"^\s+(50|99)%\s+(\S+)$", printed, re.M)}
    (rate,) = re.findall(r"Requests/sec:\s+([\d.]+)", printed)
    return Answered(float(rate), percentiles["50"], percentiles["99"])


def _milliseconds(text: str) -> float:
    number, unit = re.fullmatch(r"([\d.]+)(us|ms|s)", text).groups()  # type: ignore[union-attr]
    return float(number) * {"us": 1e-3, "ms": 1.0, "s": 1e3}[unit]


def _serve(pod: Pod) -> None:
    inside = ["nsenter", "--target", str(pod.pid), "--net", "--"]
    program = [*inside, sys.executable, http_server.__file__, str(_DIRECT_PORT), str(_SERVICE_PORT)]
    process = pod.host.popen(program, stdout=subprocess.PIPE)
    assert process.stdout is not None
    process.stdout.readline()


def _load_services(nodes: Nodes, target: Backend) -> None:
    """Load the Service under test and 999 others with five endpoints each."""
    probed = ProxyPort(name="d/probed/80", cluster_ip=_WEB, protocol="tcp", port=80, backends=(target,))
    others = [
        msgspec.structs.replace(
            probed,
            name=f"d/web-{n}/80",
            cluster_ip=f"10.96.{1 + n // 250}.{1 + n % 250}",
            backends=tuple(Backend(f"10.70.{2 + n % 250}.{100 + k}", 8080) for k in range(5)),
        )
        for n in range(999)
    ]
    nodes.serve(probed, *others)


# -- addresses ----------------------------------------------------------------------------------------------------


def moves(repetitions: int) -> tuple[list[Figure], list[str]]:
    """Measure the time from the power loss of the host that announces an address until the address responds again."""
    lab = Lab(hosts=["m1", "m2", "m3", "w1", "w2"], registry=True)
    with lab, Cluster(lab, ["m1", "m2", "m3"], ["w1", "w2"]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        use_pools(cluster, POOL)
        with space(cluster.api, "moves") as here:
            here.create(deployment("web", replicas=2), service("web", type="LoadBalancer"))
            taken = [_moved(cluster, here) for _ in range(repetitions)]
    name = "a load balancer's address answers again after its host lost power"
    return [Figure(name, "s", taken, target=_MOVED_SECONDS, judged="max")], traces(lab.id)


def _moved(cluster: Cluster, here: Space) -> float:
    """Time one failover. The surviving node already has a ready pod, so only the address move is measured."""
    nodes = {pod["spec"]["nodeName"]: pod for pod in here.live_pods("web", 2)}
    if set(nodes) != {"w1", "w2"}:
        cluster.kubectl("rollout", "restart", "-n", here.name, "deployment/web")
        until(
            "a pod runs on each worker",
            lambda: {pod["spec"]["nodeName"] for pod in here.live_pods("web", 2)},
            holds=lambda nodes: nodes == {"w1", "w2"},
        )
    address = outside_address(here, "web")
    until("it answers", lambda: who(cluster, address), holds=bool)
    first = announcer(here.get("Service", "web"))
    cluster.lab[first].power_off()
    started = time.monotonic()
    mode = ("--connect-timeout", "0.1")
    while not who(cluster, address, *mode):
        if time.monotonic() > started + 20:
            raise TimeoutError(f"{address} does not answer 20 s after {first} lost power")
    taken = time.monotonic() - started
    cluster.repair()
    return taken
