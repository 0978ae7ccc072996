"""Two nodes with real networking, whose pods are programs in their own namespaces, without Podman."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypedDict, Unpack

import msgspec
import pytest

from orchestr8.worker.network.base import Backend, NodeRoute, ProxyPort
from tests.cluster.api import until
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Host, HostProcess, Lab

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
SERVICE_CIDR = "10.96.0.0/16"
STATE_DIRECTORY = "/var/lib/orchestr8/worker"
NODES_V6 = {"w1": "fd00:77::11", "w2": "fd00:77::12"}
PODS_V6 = {"a": "fd00:70:0:1::5", "b": "fd00:70:0:1::6", "c": "fd00:70:0:2::5", "d": "fd00:70:0:2::6"}
_PATIENT: Question = {"reply_seconds": 20}  # a request that must succeed is sent only once


class Question(TypedDict, total=False):
    """Request options. With a non-zero source port, all ``count`` UDP requests form one flow."""

    protocol: str
    count: int
    source_port: int
    reply_seconds: float


class Pod:
    """A program in its own network namespace on a node, which responds with the client's address."""

    def __init__(self, host: Host, name: str, ip: str) -> None:
        self.host, self.name, self.ip = host, name, ip
        self._process = host.popen(["unshare", "--net", *answering(name)], stdout=subprocess.PIPE)
        wait_listening(self._process)

    @property
    def pid(self) -> int:
        """Return the pid as the node sees it."""
        status = Path(f"/proc/{self._process.inner_pid}/status").read_text()
        return int(next(line for line in status.splitlines() if line.startswith("NSpid:")).split()[-1])

    @property
    def backend(self) -> Backend:
        return Backend(self.ip, 8080)

    def end(self) -> None:
        self._process.kill()
        self._process.wait(timeout=30)

    def ask(self, address: str, port: int = 8080, **question: Unpack[Question]) -> list[str]:
        inside = ["nsenter", "--target", str(self.pid), "--net", "--"]
        return self.host.run([*inside, *asking(address, port, **_PATIENT | question)]).stdout.splitlines()

    @contextmanager
    def continuous_requests(self, address: str, port: int) -> Iterator[Answers]:
        inside = ["nsenter", "--target", str(self.pid), "--net", "--"]
        command = [*inside, *asking(address, port, count=1_000_000)]
        answers = Answers(self.host.popen(command, stdout=subprocess.PIPE))
        try:
            yield answers
        finally:
            answers.end()


class Answers:
    """The responses to a client that sends continuously. They are complete once the block has exited."""

    def __init__(self, process: HostProcess) -> None:
        self._process = process
        self._lines: list[str] = []

    def wait(self, more: int) -> None:
        """Wait for ``more`` additional responses."""
        assert self._process.stdout is not None
        self._lines += [self._process.stdout.readline().decode().strip() for _ in range(more)]

    def end(self) -> None:
        self._process.kill()
        assert self._process.stdout is not None
        with self._process.stdout as rest:
            self._lines += [line.decode().strip() for line in rest if line.endswith(b"\n")]
        self._process.wait(timeout=30)

    @property
    def failed(self) -> list[str]:
        return [line for line in self._lines if line.startswith(("error", "no answer"))]


class Network:
    """A proxy for one node's KernelNetwork, which runs in the host."""

    def __init__(self, host: Host, node_ip: str, wireguard_program: str = "") -> None:
        self.host, self.node_ip = host, node_ip
        options = [STATE_DIRECTORY, *filter(None, (wireguard_program,))]
        self._process: HostProcess = host.popen(
            [sys.executable, "-m", "tests.cluster.network.agent", *options],
            cwd=str(ROOT), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip

    def __getattr__(self, verb: str) -> Any:
        def call(*arguments: object) -> Any:
            assert self._process.stdin is not None
            assert self._process.stdout is not None
            self._process.stdin.write(msgspec.json.encode([verb, arguments]) + b"\n")
            self._process.stdin.flush()
            outcome, value = json.loads(self._process.stdout.readline())
            if outcome != "ok":
                raise RuntimeError(value)
            return value

        return call

    def attach(self, pod_uid: str, pid: int, ips: Sequence[str]) -> None:
        self.__getattr__("attach")(pod_uid, f"/proc/{pid}/ns/net", ips)

    def catch_up(self) -> None:
        """Wait until the agent has processed the frames and the ``outside`` calls that it has received so far."""
        self.attached()  # this runs a command, during which the agent's other tasks get their turns

    def end(self) -> None:
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None
            pipe.close()
        self._process.wait(timeout=30)

    def ask(self, address: str, port: int, **question: Unpack[Question]) -> list[str]:
        return self.host.run(asking(address, port, **_PATIENT | question)).stdout.splitlines()


class Nodes:
    """``w1`` with pods a and b, and ``w2`` with pods c and d. Links and routes are up, and there are no Services."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.w1, self.w2 = (Network(lab[name], lab[name].ip) for name in ("w1", "w2"))
        self.networks = [self.w1, self.w2]
        self.w1.open([lab["w1"].ip], ["10.70.1.0/24"], [SERVICE_CIDR])
        self.w2.open([lab["w2"].ip], ["10.70.2.0/24"], [SERVICE_CIDR])
        self.w1.sync_routes([NodeRoute(node="w2", node_ips=(lab["w2"].ip,), pod_cidrs=("10.70.2.0/24",))])
        self.w2.sync_routes([NodeRoute(node="w1", node_ips=(lab["w1"].ip,), pod_cidrs=("10.70.1.0/24",))])
        self.a, self.b = Pod(lab["w1"], "a", "10.70.1.5"), Pod(lab["w1"], "b", "10.70.1.6")
        self.c, self.d = Pod(lab["w2"], "c", "10.70.2.5"), Pod(lab["w2"], "d", "10.70.2.6")
        for network, pods in ((self.w1, (self.a, self.b)), (self.w2, (self.c, self.d))):
            for pod in pods:
                network.attach(f"uid-{pod.name}", pod.pid, [pod.ip])

    def serve(self, *ports: ProxyPort) -> None:
        """Set the same Services on both nodes, each with its own local backends."""
        for network, prefix in ((self.w1, "10.70.1."), (self.w2, "10.70.2.")):
            network.sync_services([msgspec.structs.replace(p, local_backends=_of(p.backends, prefix)) for p in ports])

    @contextmanager
    def lab_routes(self, *addresses: str, by: Network) -> Iterator[None]:
        """Route external traffic for these addresses to the node ``by``."""
        for address in addresses:
            self.lab.outside(["ip", "route", "add", f"{address}/32", "via", by.node_ip])
        try:
            yield
        finally:
            for address in addresses:
                self.lab.outside(["ip", "route", "delete", f"{address}/32"])

    def wait_gone(self, host: str, word: str) -> None:
        """Wait until the node's rules no longer contain this word."""
        until(
            f"{word!r} is gone from the rules of {host}",
            lambda: self.lab[host].run(["nft", "list", "table", "ip", "o8"]).stdout,
            holds=lambda text: word not in text,
        )

    def ask_from_outside(self, address: str, port: int, **question: Unpack[Question]) -> list[str]:
        return self.lab.outside(asking(address, port, **_PATIENT | question)).splitlines()


@pytest.fixture(scope="module")
def nodes(session_lab_of: MakeLab) -> Iterator[Nodes]:
    with session_lab_of("w1", "w2") as lab:
        nodes = Nodes(lab)
        yield nodes
        for network in nodes.networks:
            network.end()


@pytest.fixture(scope="module")
def dual(session_lab_of: MakeLab) -> Iterator[Nodes]:
    """Yield nodes like those of ``nodes``, but dual-stack."""
    with session_lab_of("w1", "w2") as lab:
        lab.outside(["ip", "addr", "add", "fd00:77::1/64", "dev", "br0", "nodad"])
        for name, ip in NODES_V6.items():
            lab[name].run(["ip", "addr", "add", f"{ip}/64", "dev", "eth0", "nodad"])
        nodes = Nodes(lab)
        for number, network in enumerate(nodes.networks, start=1):
            ranges = [f"10.70.{number}.0/24", f"fd00:70:0:{number}::/64"]
            network.open([network.node_ip, NODES_V6[f"w{number}"]], ranges, [SERVICE_CIDR, "fd00:96::/112"])
            other = 3 - number
            theirs = (f"10.70.{other}.0/24", f"fd00:70:0:{other}::/64")
            node_ips = (lab[f"w{other}"].ip, NODES_V6[f"w{other}"])
            network.sync_routes([NodeRoute(node=f"w{other}", node_ips=node_ips, pod_cidrs=theirs)])
            for pod in (nodes.a, nodes.b) if number == 1 else (nodes.c, nodes.d):
                network.attach(f"uid-{pod.name}", pod.pid, [pod.ip, PODS_V6[pod.name]])
        yield nodes
        for network in nodes.networks:
            network.end()


def _of(backends: tuple[Backend, ...], prefix: str) -> tuple[Backend, ...]:
    return tuple(backend for backend in backends if backend.ip.startswith(prefix))


def answering(name: str) -> list[str]:
    """Return the command of a server that responds on port 8080 with its name and the client's address."""
    return [sys.executable, str(HERE / "backend.py"), name]


def wait_listening(process: subprocess.Popen[Any]) -> None:
    assert process.stdout is not None
    with process.stdout as output:
        assert output.readline() == b"listening\n"


def asking(
    address: str, port: int, protocol: str = "tcp", count: int = 1, source_port: int = 0, reply_seconds: float = 2
) -> list[str]:
    """Return the command of a client that prints one line per response."""
    arguments = (protocol, address, port, count, source_port, reply_seconds)
    return [sys.executable, str(HERE / "ask.py"), *map(str, arguments)]
