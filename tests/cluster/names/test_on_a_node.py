"""Tests of cluster DNS on one node with real packets: access control, responses and restarts.

The pod is a program in its own namespaces, with a pod's resolv.conf. It resolves names through the C library.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.worker.agent.pods.sandbox_spec import ClusterDns, resolv_conf
from orchestr8.worker.dns.base import ADDRESS
from tests.cluster.api import until
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Host, HostProcess, Lab
from tests.cluster.names import server, upstream
from tests.cluster.network.conftest import ROOT, SERVICE_CIDR, Network

POD_IP, POD_CIDR = "10.70.1.5", "10.70.1.0/24"
# The program reads one name per line, and prints one line with the addresses or the error.
RESOLVE_NAMES = """
import socket, sys
print("listening", flush=True)
for line in sys.stdin:
    try:
        found = socket.getaddrinfo(line.strip(), 80, type=socket.SOCK_STREAM)
        print(*sorted({each[4][0] for each in found}), flush=True)
    except OSError as error:
        print("failed:", error, flush=True)
"""
QUERY_SERVER = """
import sys, dns.message, dns.query
message = dns.message.make_query(sys.argv[2], "A", use_edns=0)
try:
    reply = getattr(dns.query, sys.argv[1])(message, "169.254.1.1", timeout=int(sys.argv[3]))
    print(len(reply.answer[0]) if reply.answer else 0, "TC" in str(reply.flags and reply.to_text()))
except Exception as error:
    print(type(error).__name__)
"""


class Program:
    """A process in the lab that prints a line when it is ready."""

    def __init__(self, host: Host, argv: list[str]) -> None:
        self.process: HostProcess = host.popen(argv, cwd=str(ROOT), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.line() == "listening"

    def line(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().decode().strip()

    def send_line(self, text: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{text}\n".encode())
        self.process.stdin.flush()

    def kill(self) -> list[str]:
        """Kill the process and return the rest of its output, which is empty the second time."""
        if self.process.poll() is not None:
            return []
        self.process.kill()
        assert self.process.stdout is not None
        assert self.process.stdin is not None
        self.process.stdin.close()
        with self.process.stdout as rest:
            lines = rest.read().decode().split("\n")
        self.process.wait(timeout=30)
        return [line for line in lines if line]


class Node:
    """The node ``w1`` with its pod, and its neighbour ``w2``, which hosts upstream DNS servers."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.w1, self.w2 = lab, lab["w1"], lab["w2"]
        self.network = Network(self.w1, self.w1.ip)
        self.network.open([self.w1.ip], [POD_CIDR], [SERVICE_CIDR])
        self.network.sync_policies(PodPolicies())
        self.w2.run(["ip", "addr", "add", "10.77.0.200/16", "dev", "eth0"])
        self.w2.run(["ip", "route", "add", POD_CIDR, "via", self.w1.ip])
        file = lab.directory / "resolv.conf"
        pod = Pod(metadata=ObjectMeta(name="web", namespace="default"), spec=PodSpec())
        file.write_bytes(resolv_conf(pod, "", ClusterDns(ADDRESS, OWN_DOMAIN)))
        inside = f'mount --bind {file} /etc/resolv.conf && exec "$0" "$@"'
        self.pod = Program(
            self.w1, ["unshare", "--net", "--mount", "sh", "-c", inside, sys.executable, "-uc", RESOLVE_NAMES]
        )
        status = Path(f"/proc/{self.pod.process.inner_pid}/status").read_text()
        self.pod_pid = int(next(li for li in status.splitlines() if li.startswith("NSpid:")).split()[-1])
        self.network.attach("uid-web", self.pod_pid, [POD_IP])

    @contextmanager
    def dns_server(self, *upstreams: str) -> Iterator[Program]:
        names = Program(self.w1, [sys.executable, "-m", server.__name__, POD_CIDR, *upstreams])
        try:
            yield names
        finally:
            names.kill()

    @contextmanager
    def upstream_server(self, address: str, answer: str) -> Iterator[Program]:
        program = Program(self.w2, [sys.executable, "-m", upstream.__name__, address, answer])
        try:
            yield program
        finally:
            program.kill()

    def ask(self, name: str) -> str:
        self.pod.send_line(name)
        return self.pod.line()

    def query_server(self, transport: str, name: str, *inside: str, host: str = "w1", seconds: int = 20) -> str:
        argv = [*inside, sys.executable, "-c", QUERY_SERVER, transport, name, str(seconds)]
        return self.lab[host].run(argv).stdout.strip()

    def datagrams_sent(self) -> int:
        """Return how many UDP datagrams the pod has sent."""
        lines = Path(f"/proc/{self.pod.process.inner_pid}/net/snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Udp:"))
        return int(values[names.index("OutDatagrams")])


@pytest.fixture(scope="module")
def node(session_lab_of: MakeLab) -> Iterator[Node]:
    with session_lab_of("w1", "w2") as lab:
        node = Node(lab)
        yield node
        node.pod.kill()
        node.network.end()


@pytest.mark.conformance("DNS, PQDN for services")
def test_short_and_full_names_resolve_in_both_ip_families(node: Node) -> None:
    with node.dns_server():
        for name in ("api", "api.default", "api.default.svc", "api.default.svc.cluster.local"):
            assert node.ask(name) == "10.96.0.5 fd00:96::5"
        assert node.ask("many-7.many") == "10.70.9.7"
        assert node.ask("nobody").startswith("failed: [Errno -")


def test_large_response_falls_back_to_tcp(node: Node) -> None:
    with node.dns_server():
        assert len(node.ask("many.default.svc.cluster.local").split()) == server.MANY


def test_node_can_query_but_a_neighbour_cannot(node: Node) -> None:
    with node.dns_server():
        assert node.query_server("udp", "api.default.svc.cluster.local").startswith("1 ")
        assert node.query_server("tcp", "api.default.svc.cluster.local").startswith("1 ")
        node.w2.run(["ip", "route", "add", f"{ADDRESS}/32", "via", node.w1.ip])
        assert node.query_server("udp", "api.default.svc.cluster.local", host="w2", seconds=2) == "Timeout"
        assert node.query_server("tcp", "api.default.svc.cluster.local", host="w2", seconds=2) == "Timeout"
        node.w2.run(["ip", "route", "delete", f"{ADDRESS}/32"])


def test_external_names_are_cached_and_a_dead_upstream_is_skipped(node: Node) -> None:
    with node.upstream_server("10.77.0.200", "192.0.2.7") as program, node.dns_server("10.77.0.199", "10.77.0.200"):
        assert node.ask("www.example.com") == "192.0.2.7"
        assert node.ask("www.example.com") == "192.0.2.7"
        assert node.ask("nobody.example.com").startswith("failed: [Errno -")
        questions = program.kill()
    assert questions.count("www.example.com A") == 1


def test_query_during_a_restart_is_delayed_not_refused(node: Node) -> None:
    before = node.datagrams_sent()
    node.pod.send_line("api.default.svc.cluster.local")
    until("the query is sent while no server is listening", node.datagrams_sent, holds=lambda sent: sent > before)
    with node.dns_server():
        assert node.pod.line() == "10.96.0.5 fd00:96::5"
