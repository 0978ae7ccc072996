"""Three namespaces of three pods on two nodes, with real links, routes and rules, but no masters or Podman.

Each pod is a program in a network namespace that probes all others concurrently (prober.py). The masters' own code
computes what they would send to the nodes (``TwoNodes``). A naive interpretation of the objects gives the expected
results.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.pods.pod import Pod
from orchestr8.worker.network.base import NodeRoute
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Host, Lab
from tests.cluster.network.conftest import SERVICE_CIDR, Network
from tests.support.network.policy.two_nodes import NAMES, NODES, SPACES, TwoNodes, ip_of, name_of, namespace, pod

HERE = Path(__file__).resolve().parent
PROBES = (("TCP", 80), ("TCP", 81), ("UDP", 80), ("UDP", 81))
SERVICE_CIDR_V6 = "fd00:96::/112"


class Prober:
    """The prober process of one pod."""

    def __init__(self, host: Host, pod: Pod) -> None:
        self.pod = pod
        self._process = host.popen(
            ["unshare", "--net", sys.executable, str(HERE / "prober.py")],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == b"listening\n"

    @property
    def pid(self) -> int:
        """Return the pid as the node sees it."""
        status = Path(f"/proc/{self._process.inner_pid}/status").read_text()
        return int(next(line for line in status.splitlines() if line.startswith("NSpid:")).split()[-1])

    def begin(self, targets: list[tuple[str, int, str]], expected: int) -> None:
        assert self._process.stdin is not None
        request = {"targets": targets, "expected": expected}
        self._process.stdin.write(json.dumps(request).encode() + b"\n")
        self._process.stdin.flush()

    def answered(self) -> set[int]:
        assert self._process.stdout is not None
        return set(json.loads(self._process.stdout.readline()))

    def end(self) -> None:
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None
            pipe.close()
        self._process.kill()
        self._process.wait(timeout=30)


class Nine:
    """The nine pods. In each namespace, ``a`` and ``c`` run on w1 and ``b`` runs on w2."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.networks = {name: Network(lab[name], lab[name].ip) for name in NODES}
        self._ips = {name: (lab[name].ip, f"fd00:77::{number}") for number, name in enumerate(NODES, 1)}
        for name, (_, ip6) in self._ips.items():
            lab[name].run(["ip", "-6", "addr", "add", f"{ip6}/64", "dev", "eth0", "nodad"])
        self._ranges = {name: (f"10.70.{number}.0/24", f"fd00:{number}::/64") for number, name in enumerate(NODES, 1)}
        for name in NODES:
            self.open(name)
        self.pods = [pod(space, name, "w2" if name == "b" else "w1", pod=name) for space in SPACES for name in NAMES]
        self.probers = [Prober(lab[each.spec.node_name or ""], each) for each in self.pods]
        for each in self.probers:
            addresses = [ip.ip for ip in each.pod.status.pod_ips]
            self.networks[each.pod.spec.node_name or ""].attach(each.pod.metadata.uid, each.pid, addresses)
        self.reported = TwoNodes(*(namespace(space, ns=space) for space in SPACES), *self.pods)

    def open(self, name: str) -> None:
        """Set up the node's network as an agent does at startup."""
        other = next(each for each in NODES if each != name)
        self.networks[name].open(self._ips[name], self._ranges[name], [SERVICE_CIDR, SERVICE_CIDR_V6])
        route = NodeRoute(node=other, node_ips=self._ips[other], pod_cidrs=self._ranges[other])
        self.networks[name].sync_routes([route])

    def apply(self, *policies: NetworkPolicy) -> None:
        """Replace all policies with these, and enforce them on both nodes before returning."""
        for each in self.reported.world.view.list(NetworkPolicy):
            self.reported.world.remove(each)
        for each in policies:
            self.reported.world.put(each)
        self.reported.record()
        self.load()

    def load(self) -> None:
        for name, network in self.networks.items():
            network.sync_policies(self.reported.policies(name))

    def mismatches(self) -> list[str]:
        """Probe from every pod to every pod concurrently, and return each unexpected result."""
        expected: dict[int, list[bool]] = {}
        asked: list[list[str]] = []
        for number, prober in enumerate(self.probers):
            targets = [(t, v, *probe) for v in (4, 6) for t in self.pods for probe in PROBES]
            passing = [
                self.reported.cluster(version).allows(prober.pod, target, protocol, port)
                for target, version, protocol, port in targets
            ]
            expected[number] = passing
            asked.append([f"{name_of(t)} IPv{v} {protocol}/{port}" for t, v, protocol, port in targets])
            addresses = [(ip_of(t, v), port, protocol.lower()) for t, v, protocol, port in targets]
            prober.begin(addresses, sum(passing))
        wrong = []
        for number, prober in enumerate(self.probers):
            answered = prober.answered()
            for index, should in enumerate(expected[number]):
                if (index in answered) != should:
                    verb = "got through" if index in answered else "did not get through"
                    wrong.append(f"{name_of(prober.pod)} -> {asked[number][index]} {verb}")
        return wrong

    def end(self) -> None:
        for each in (*self.probers, *self.networks.values()):
            each.end()


@pytest.fixture(scope="module")
def nine(session_lab_of: MakeLab) -> Iterator[Nine]:
    with session_lab_of(*NODES) as lab:
        pods = Nine(lab)
        yield pods
        pods.end()
