"""Benchmark of the time to apply network policies in the kernel of one node.

It uses 110 pods and ten policies that allow 1,000 peers, and measures a full load, one added peer and one added pod.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time

import msgspec

from orchestr8.api.network.allowed_traffic import AllowedTraffic, PodPolicies, PodPolicy, PortRange
from orchestr8.api.network.policy import PolicyPeer
from tests.bench.figures import Figure
from tests.cluster.lab import Host, Lab
from tests.cluster.network import agent
from tests.cluster.network.conftest import ROOT, STATE_DIRECTORY

_PODS, _POLICIES, _PEERS = 110, 10, 1_000


def measure(repetitions: int) -> list[Figure]:
    taken: dict[str, list[float]] = {"whole": [], "peer": [], "pod": []}
    with Lab(hosts=["w1"]) as lab:
        for _ in range(repetitions):
            for key, milliseconds in _one(lab["w1"]).items():
                taken[key].append(milliseconds)
    what = f"{_PODS} pods, {_POLICIES} policies, {_PEERS:,} peers"
    return [
        Figure(f"network policies loaded whole: {what}", "ms", taken["whole"]),
        Figure(f"one peer more: {what}", "ms", taken["peer"], target=100),
        Figure(f"one pod more: {what}", "ms", taken["pod"], target=100),
    ]


def policies(pods: int, peers: int) -> PodPolicies:
    clauses = [
        AllowedTraffic(peer_set=f"{number:016x}", ports=(PortRange("tcp", 80, 80),)) for number in range(_POLICIES)
    ]
    members = tuple(PolicyPeer((f"10.70.{number // 250}.{number % 250 + 1}",)) for number in range(peers))
    return PodPolicies(
        tuple(PodPolicy(f"pod-{number}", ingress=(clauses[number % _POLICIES],)) for number in range(pods)),
        {clause.peer_set: members for clause in clauses},
    )


def _one(host: Host) -> dict[str, float]:
    argv = [sys.executable, "-m", agent.__name__, STATE_DIRECTORY]
    driver = host.popen(argv, cwd=str(ROOT), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert driver.stdin is not None and driver.stdout is not None

    def load(wanted: PodPolicies) -> float:
        assert driver.stdin is not None and driver.stdout is not None
        line = msgspec.json.encode(["sync_policies", [wanted]])
        started = time.monotonic()
        driver.stdin.write(line + b"\n")
        driver.stdin.flush()
        outcome, value = json.loads(driver.stdout.readline())
        if outcome != "ok":
            raise AssertionError(value)
        return 1e3 * (time.monotonic() - started)

    try:
        return {
            "whole": load(policies(_PODS, _PEERS)),
            "peer": load(policies(_PODS, _PEERS + 1)),
            "pod": load(policies(_PODS + 1, _PEERS + 1)),
        }
    finally:
        driver.stdin.close()
        driver.stdout.close()
        driver.wait(timeout=10)
