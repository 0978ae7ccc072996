"""Tests of eviction order, eviction messages and pod admission under pressure."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from orchestr8.worker.agent.eviction.ranking import Candidate, message, ranked, refusal_reason
from orchestr8.worker.agent.eviction.thresholds import DISK, MEMORY, PIDS, Shortage, SignalLevel, Threshold

MIB = 1024**2


def pod(name: str, *, priority: int = 0, requests: dict[str, str] | None = None, **spec: Any) -> Pod:
    resources = {"resources": {"requests": requests}} if requests else {}
    container = {"name": "main", "image": "i:1", **resources}
    body = {
        "metadata": {"name": name, "namespace": "default", "uid": f"uid-{name}"},
        "spec": {"containers": [container], "priority": priority, **spec},
    }
    decoded: Pod = codec.from_builtins("Pod", body)
    return decoded


def candidate(name: str, used: int, *, priority: int = 0, **requests: str) -> Candidate:
    asked = {key.replace("_", "-"): value for key, value in requests.items()}
    return Candidate(pod=pod(name, priority=priority, requests=asked or None), used={"main": used})


def names(condition: str, *candidates: Candidate) -> list[str]:
    return [each.pod.metadata.name for each in ranked(condition, candidates)]


@pytest.mark.parametrize(
    ("condition", "candidates", "order"),
    [
        (  # pods over their request come first, whatever their priority
            MEMORY,
            [candidate("within", 90 * MIB, memory="100Mi"), candidate("beyond", 20 * MIB, priority=9, memory="10Mi")],
            ["beyond", "within"],
        ),
        (  # among pods over their request, lower priority comes first
            MEMORY,
            [candidate("high", 500 * MIB, priority=5), candidate("low", 10 * MIB, priority=1)],
            ["low", "high"],
        ),
        (  # at equal priority, the pod furthest over its request comes first
            MEMORY,
            [
                candidate("little", 30 * MIB, memory="20Mi"),
                candidate("none", 25 * MIB),
                candidate("much", 60 * MIB, memory="10Mi"),
            ],
            ["much", "none", "little"],
        ),
        (  # among pods within their request, lower priority comes first, then the pod closest to its request
            MEMORY,
            [
                candidate("high", 9 * MIB, priority=5, memory="10Mi"),
                candidate("near", 9 * MIB, memory="10Mi"),
                candidate("far", 1 * MIB, memory="10Mi"),
            ],
            ["near", "far", "high"],
        ),
        (  # critical pods come last, even when over their request
            MEMORY,
            [candidate("critical", 900 * MIB, priority=2_000_000_000), candidate("fine", MIB, memory="10Mi")],
            ["fine", "critical"],
        ),
        (
            DISK,
            [candidate("asked", 50 * MIB, ephemeral_storage="1Gi"), candidate("wrote", 10 * MIB)],
            ["wrote", "asked"],
        ),
        (  # pods cannot request PIDs
            PIDS,
            [candidate("few", 3, memory="1Mi"), candidate("many", 300, memory="1Gi"), candidate("low", 1, priority=-1)],
            ["low", "many", "few"],
        ),
    ],
)
def test_eviction_order_matches_kubernetes(condition: str, candidates: list[Candidate], order: list[str]) -> None:
    assert names(condition, *candidates) == order
    assert names(condition, *reversed(candidates)) == order


def test_message_names_the_resource_and_containers_over_their_request() -> None:
    threshold = Threshold(signal="memory.available", amount="100Mi", hard=True)
    short = Shortage(threshold=threshold, level=SignalLevel(8192 * MIB, 50 * MIB), missing=50 * MIB)
    assert message(short, candidate("p", 30 * MIB, memory="10Mi")) == (
        "The node was low on resource: memory. Threshold quantity: 102400Ki, available: 51200Ki. "
        "Container main was using 30720Ki, request is 10240Ki, has larger consumption of memory."
    )
    assert message(short, candidate("p", 3 * MIB, memory="10Mi")).endswith("available: 51200Ki.")


@pytest.mark.parametrize(
    ("signal", "text"),
    [("nodefs.inodesFree", "inodes. Threshold quantity: 50, available: 7."), ("pid.available", "pids. Threshold")],
)
def test_inode_and_pid_counts_are_not_formatted_as_bytes(signal: str, text: str) -> None:
    short = Shortage(threshold=Threshold(signal=signal, amount="50", hard=True), level=SignalLevel(1000, 7), missing=43)
    assert f"low on resource: {text}" in message(short, candidate("p", 3))


TOLERATES = [{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists", "effect": "NoSchedule"}]


@pytest.mark.parametrize(
    ("conditions", "candidate", "admitted"),
    [
        (set(), pod("best-effort"), True),
        ({MEMORY}, pod("best-effort"), False),
        ({MEMORY}, pod("tolerates", tolerations=TOLERATES), True),
        ({MEMORY}, pod("burstable", requests={"memory": "1Mi"}), True),
        ({MEMORY}, pod("critical", priority=2_000_000_000), True),
        ({DISK}, pod("burstable", requests={"memory": "1Mi"}), False),
        ({DISK}, pod("tolerates", tolerations=TOLERATES), False),
        ({PIDS}, pod("critical", priority=2_000_001_000), True),
        ({PIDS, MEMORY}, pod("burstable", requests={"memory": "1Mi"}), False),
    ],
)
def test_pod_admission_under_pressure(conditions: set[str], candidate: Pod, admitted: bool) -> None:
    refusal = refusal_reason(candidate, frozenset(conditions))
    assert (refusal == "") == admitted
    if not admitted:
        assert refusal == f"Pod was rejected: The node had condition: [{', '.join(sorted(conditions))}]."
