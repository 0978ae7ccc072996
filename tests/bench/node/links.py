"""Benchmark of pod network setup (link, IP address and routes in a namespace), without Podman.

The baseline is the time that Podman's own bridge network adds to the start of a container.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time

from tests.bench import bare
from tests.bench.figures import Figure, Series
from tests.bench.objects import IMAGE
from tests.cluster.lab import Host, Lab, registry
from tests.cluster.network import agent
from tests.cluster.network.conftest import STATE_DIRECTORY

_PODS = 20


def measure(repetitions: int) -> list[Figure]:
    with Lab(hosts=["w1"], registry=True) as lab:
        registry.start(lab)
        host = lab["w1"]
        taken, added, removed = [], [], []
        for _ in range(repetitions):
            made, gone = _attached(host)
            taken += made
            removed += gone
        host.run(["podman", "pull", "-q", IMAGE])
        for _ in range(repetitions):
            added.append(1e3 * (bare.run_seconds(host, "bridge") - bare.run_seconds(host)))
    beside = [Series("podman run on its bridge, less the same without a network", added)]
    return [
        Figure("network set-up of one pod", "ms", taken, beside=beside),
        Figure("network of one pod taken down", "ms", removed),
    ]


def _attached(host: Host) -> tuple[list[float], list[float]]:
    """Return the milliseconds of each ``attach`` and ``detach`` on a node's real network, timed from outside."""
    pids = [host.popen(["unshare", "--net", "sleep", "300"]) for _ in range(_PODS)]
    driver = host.popen(
        [sys.executable, "-m", agent.__name__, STATE_DIRECTORY], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    assert driver.stdin is not None and driver.stdout is not None

    def ask(verb: str, *arguments: object) -> float:
        assert driver.stdin is not None and driver.stdout is not None
        started = time.monotonic()
        driver.stdin.write(json.dumps([verb, arguments]).encode() + b"\n")
        driver.stdin.flush()
        outcome, value = json.loads(driver.stdout.readline())
        if outcome != "ok":
            raise AssertionError(f"{verb}: {value}")
        return 1e3 * (time.monotonic() - started)

    try:
        ask("open", [host.ip], ["10.70.1.0/24"], ["10.96.0.0/16"])
        attach = [
            ask("attach", f"pod-{number}", f"/proc/{_inner_pid(process.inner_pid)}/ns/net", [f"10.70.1.{10 + number}"])
            for number, process in enumerate(pids)
        ]
        detach = [ask("detach", f"pod-{number}") for number in range(_PODS)]
        ask("close")
    finally:
        driver.stdin.close()
        driver.wait(timeout=10)
        for process in pids:
            process.kill()
            process.wait(timeout=5)
    return attach, detach


def _inner_pid(pid: int) -> int:
    """Return the PID as seen in the node's PID namespace."""
    with open(f"/proc/{pid}/status") as status:
        return int(next(line for line in status if line.startswith("NSpid:")).split()[-1])
