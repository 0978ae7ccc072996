"""Tests of port-forward with kubectl and our CLI."""

from __future__ import annotations

import hashlib
import random
import threading

import pytest

from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.streams.forwarded import forwarding, page, said_again
from tests.support.cluster.streams.port_forward import start

DATA = random.Random(7).randbytes(1_000_000)


def check(program: Program) -> None:
    """Check concurrent requests, large responses and a half-close through one port-forward."""
    with forwarding(program, "pod/p", ":9090", ":9091") as (port, process):
        assert process.stdout is not None
        second = next(line for line in process.stdout if line.startswith("Forwarding from 127.0.0.1:"))
        big: list[bytes] = []
        readers = [threading.Thread(target=lambda: big.append(page(port, "/big"))) for _ in range(3)]
        for reader in readers:
            reader.start()
        assert page(port) == b"hello\n"
        for reader in readers:
            reader.join()
        sums = {hashlib.sha256(data).hexdigest() for data in big}
        assert sums == {page(port, "/sum").decode().strip()} and len(big) == 3
        assert said_again(int(second.partition(" -> ")[0].rpartition(":")[2]), DATA) == DATA


def test_kubectl_forwards_to_the_pod_localhost(kubectl: Program) -> None:
    start(kubectl)
    check(kubectl)
    with forwarding(kubectl, "service/s", ":80") as (port, _):
        assert page(port) == b"hello\n"


@pytest.mark.three_masters
def test_any_master_forwards_and_runs_commands(cluster: Cluster, kubectl: Program) -> None:
    """The pod's worker is connected to only one of the masters."""
    start(kubectl)
    for master in cluster.masters:
        server = f"--server=https://{master.ip}:6443"
        assert kubectl.out(server, "exec", "p", "--", "echo", "here") == "here"
        with forwarding(kubectl, server, "pod/p", ":9090") as (port, _):
            assert page(port) == b"hello\n"


def test_port_forward_and_exec_work_over_spdy(kubectl: Program) -> None:
    start(kubectl)
    older = {"KUBECTL_PORT_FORWARD_WEBSOCKETS": "false", "KUBECTL_REMOTE_COMMAND_WEBSOCKETS": "false"}
    with forwarding(kubectl, "pod/p", ":9090", env=older) as (port, _):
        assert page(port) == b"hello\n"
    words = ("exec", "-i", "p", "--", "sh", "-c", "cat; echo complaint >&2; exit 6")
    done = kubectl(*words, code=6, stdin="typed\n", env=older)
    assert done.stdout == "typed\n" and done.stderr.startswith("complaint\n")


def test_cli_forwards_to_pods_and_services(cli: Program, kubectl: Program) -> None:
    start(kubectl)
    check(cli)
    with forwarding(cli, "svc/s", ":80") as (port, _):
        assert page(port) == b"hello\n"
    stderr = cli("port-forward", "svc/s", "81", code=1).stderr
    assert "service s has no port 81" in stderr


def test_forwarding_to_a_closed_port_reports_an_error(kubectl: Program, cli: Program) -> None:
    start(kubectl)
    for program in (kubectl, cli):
        with forwarding(program, "p", ":77") as (port, process):
            assert said_again(port, b"") == b""
            assert process.stderr is not None
            line = process.stderr.readline()
            assert "connect to localhost:77 inside the pod" in line, line
