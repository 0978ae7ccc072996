"""Benchmark of a node's DNS server with 1,000 Services, queried from a pod's network namespace.

Uncached and cached queries are sent one at a time and 16 at a time. The baseline is a UDP echo server on the same link.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from tests.bench.figures import Figure, Series
from tests.cluster.lab import Host, HostProcess, Lab
from tests.cluster.network.conftest import ROOT, SERVICE_CIDR, Network

SERVICES = 1_000
_POD_IP, _POD_CIDR = "10.70.1.5", "10.70.1.0/24"
_PROGRAM = "tests.bench.node.names_program"


def measure(repetitions: int) -> list[Figure]:
    with Lab(hosts=["w1"]) as lab:
        host = lab["w1"]
        network = Network(host, host.ip)
        network.open([host.ip], [_POD_CIDR], [SERVICE_CIDR])
        client = _start(host, "client", "unshare", "--net")
        status = Path(f"/proc/{client.inner_pid}/status").read_text()
        pid = int(next(line for line in status.splitlines() if line.startswith("NSpid:")).split()[-1])
        network.attach("uid-client", pid, [_POD_IP])
        servers = [_start(host, "serve"), _start(host, "echo")]
        runs = [_ask(client) for _ in range(repetitions)]
        for process in (client, *servers):
            process.kill()
            process.wait(timeout=5)
        network.end()
    return [
        _figure("name answered, made anew, median", "ms", runs, "made_p50", "echo_p50"),
        _figure("name answered, made anew, 99 of 100", "ms", runs, "made_p99", "echo_p99"),
        _figure("name answered, asked before, median", "ms", runs, "ready_p50", "echo_p50"),
        _figure("name answered, asked before, 99 of 100", "ms", runs, "ready_p99", "echo_p99"),
        _figure("names answered, 16 at a time, asked before", "1/s", runs, "ready_rate", "echo_rate"),
        _figure("names answered, 16 at a time, made anew", "1/s", runs, "made_rate", "echo_rate"),
    ]


def _figure(name: str, unit: str, runs: list[dict[str, float]], key: str, beside: str) -> Figure:
    echo = Series("the datagram sent back as it is", [each[beside] for each in runs])
    return Figure(name, unit, [each[key] for each in runs], beside=[echo])


def _start(host: Host, role: str, *before: str) -> HostProcess:
    process = host.popen(
        [*before, sys.executable, "-m", _PROGRAM, role, str(SERVICES)],
        cwd=str(ROOT), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
    )  # fmt: skip
    assert process.stdout is not None
    if process.stdout.readline() != b"ready\n":
        raise AssertionError(f"{role} did not start")
    return process


def _ask(client: HostProcess) -> dict[str, float]:
    assert client.stdin is not None and client.stdout is not None
    client.stdin.write(b"go\n")
    client.stdin.flush()
    answer: dict[str, float] = json.loads(client.stdout.readline())
    return answer
