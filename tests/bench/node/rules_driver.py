"""Program that runs the agent's Service loop on a lab host and times how quickly endpoint changes take effect.

Usage: ``python -m tests.bench.node.rules_driver SERVICES CHANGES PAUSE-SECONDS``. For each change, the JSON output
gives the milliseconds from passing an EndpointSlice to the loop until new connections reach the new endpoint. The first
Service's endpoint alternates between two namespaces while a separate process probes it continuously.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import cast

import msgspec
import trio

from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.network.service import (
    Endpoint,
    EndpointConditions,
    EndpointSlice,
    Service,
    ServicePort,
    ServiceSpec,
    SliceEndpointPort,
)
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments, ObjectKey
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.node.services import NodeServices
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.network.kernel import KernelNetwork
from tests.cluster.network import backend
from tests.fakes.host import FakeHost

PROBED = "10.96.0.10"
ENDPOINTS = 5
_PODS = ("10.70.1.5", "10.70.1.6")


class Assigned:
    """The node's current assignments, whose EndpointSlices are modified while the agent's loop runs."""

    def __init__(self, services: int) -> None:
        self._objects: dict[ObjectKey, Object] = {}
        for number, (name, ip) in enumerate(_names(services)):
            self._objects["Service", "d", name] = _service(name, ip)
            self.put(name, _slice(name, _elsewhere(number)))
        self.assignments = Assignments(revision=1, objects=self._objects)

    def put(self, name: str, endpoints: EndpointSlice) -> None:
        self._objects["EndpointSlice", "d", name] = endpoints

    def get(self, name: str) -> EndpointSlice:
        return cast("EndpointSlice", self._objects["EndpointSlice", "d", name])


def _names(services: int) -> list[tuple[str, str]]:
    others = [(f"web-{n}", f"10.96.{1 + n // 250}.{1 + n % 250}") for n in range(services - 1)]
    return [("probed", PROBED), *others]


def _service(name: str, ip: str) -> Service:
    ports = (ServicePort(port=80, protocol="TCP"),)
    return Service(metadata=ObjectMeta(name=name, namespace="d"), spec=ServiceSpec(cluster_ip=ip, ports=ports))


def _slice(name: str, ips: list[str]) -> EndpointSlice:
    ready = EndpointConditions(ready=True, serving=True, terminating=False)
    return EndpointSlice(
        metadata=ObjectMeta(name=name, namespace="d", labels={"kubernetes.io/service-name": name}),
        address_type="IPv4",
        ports=(SliceEndpointPort(port=8080, protocol="TCP", name=""),),
        endpoints=tuple(Endpoint(addresses=(ip,), conditions=ready, node_name="w2") for ip in ips),
    )


def _elsewhere(number: int) -> list[str]:
    return [f"10.70.{2 + number % 250}.{2 + n}" for n in range(ENDPOINTS)]


async def main(services: int, changes: int, pause_seconds: float) -> None:
    network, assigned = KernelNetwork(Path(tempfile.mkdtemp())), Assigned(services)
    await network.open(("10.77.0.11",), ("10.70.1.0/24",), ("10.96.0.0/16",))
    pods = [_pod(f"pod-{ip}") for ip in _PODS]
    for ip, (_, pid) in zip(_PODS, pods, strict=True):
        await network.attach(f"uid-{ip}", f"/proc/{pid}/ns/net", (ip,))
    ready, changed = trio.Event(), Wakeup()
    ready.set()
    loop = NodeServices(
        AgentSettings(node_name="w1", node_ip="10.77.0.11", masters=()),
        FakeHost(),
        network,
        Addresses(on_change=changed.set),
        lambda: assigned.assignments,
        masters=tuple,
        in_touch=lambda: False,
        ready=ready,
        woken=changed,
    )
    assigned.put("probed", _slice("probed", [_PODS[0]]))
    asking = subprocess.Popen(
        [sys.executable, "-m", "tests.bench.node.rules_prober", PROBED, "80"], stderr=subprocess.PIPE, text=True
    )
    rng = random.Random(1)
    handed: list[float] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run)
        await trio.sleep(3)
        for number in range(1, changes + 1):
            await trio.sleep(pause_seconds * rng.uniform(0.8, 1.2))
            assigned.put("probed", _slice("probed", [_PODS[number % 2]]))
            if services > 1:  # also change one of the other Services
                name = f"web-{rng.randrange(services - 1)}"
                before = assigned.get(name)
                assigned.put(name, msgspec.structs.replace(before, endpoints=before.endpoints[::-1]))
            handed.append(time.monotonic())
            changed.set()
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    asking.terminate()
    _, output = asking.communicate(timeout=5)
    answers = [(float(at), name) for at, name in (line.split() for line in output.splitlines() if line)]
    for process, _ in pods:
        process.kill()
        process.wait(timeout=5)
    await network.close()
    ends = [*handed[1:], handed[-1] + 1]
    wanted = [f"pod-{_PODS[number % 2]}" for number in range(1, changes + 1)]
    print(json.dumps([_milliseconds(answers, *each) for each in zip(handed, ends, wanted, strict=True)]))


def _milliseconds(answers: list[tuple[float, str]], handed: float, end: float, name: str) -> float:
    """Return the milliseconds until connections permanently switch to the new endpoint.

    Use the last switch to that endpoint before ``end``. If there is none, use the first switch after ``end``.
    """
    times = [at for at, who in answers if at >= handed and who == name]
    return 1e3 * (max((at for at in times if at < end), default=times[0]) - handed)


def _pod(name: str) -> tuple[subprocess.Popen[bytes], int]:
    process = subprocess.Popen(["unshare", "--net", sys.executable, backend.__file__, name], stdout=subprocess.PIPE)
    assert process.stdout is not None
    process.stdout.readline()
    return process, process.pid


if __name__ == "__main__":
    trio.run(main, int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
