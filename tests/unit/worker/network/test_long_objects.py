"""Tests that the cost of a large Service or NetworkPolicy is linear in its size, not quadratic.

The tests compare CPU times with each other, because other processes may load the machine.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.allowed_traffic import resolve_policies
from orchestr8.api.network.policy import (
    IPBlock,
    NetworkPolicy,
    NetworkPolicyIngressRule,
    NetworkPolicyPeer,
    NetworkPolicyPort,
    NetworkPolicySpec,
)
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, ServicePort, SliceEndpointPort
from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.worker.network.policy import ruleset as policy_rules
from tests.support.network.services.ports import endpoint, part, service, translated
from tests.support.network.services.ruleset import made

TIMES_LONGER = 10
TIMES_DEARER = 35  # quadratic work would cost a hundred times as much


def _ports(count: int) -> None:
    desired = service(ports=tuple(ServicePort(name=f"p{n}", port=n + 1, protocol="TCP") for n in range(count)))
    slices = EndpointSlice(
        metadata=ObjectMeta(name="web-1", namespace="default", labels={SERVICE_NAME: "web"}),
        address_type="IPv4",
        endpoints=(endpoint("10.70.1.2"), endpoint("10.70.1.3")),
        ports=tuple(SliceEndpointPort(name=f"p{n}", port=n + 1, protocol="TCP") for n in range(count)),
    )
    result = translated([desired], [slices])
    assert len(result) == count and all(len(port.backends) == 2 for port in result)
    made(result)


def _ranges(count: int) -> None:
    ranges = tuple(f"10.{n // 256}.{n % 256}.0/24" for n in range(0, 2 * count, 2))
    ports = tuple(ServicePort(name=f"p{n}", port=n + 1, protocol="TCP") for n in range(20))
    made(translated([service(ports=ports, type="LoadBalancer", load_balancer_source_ranges=ranges)], [part()]))


def _rules(count: int) -> None:
    rules = tuple(
        NetworkPolicyIngressRule(
            from_=(NetworkPolicyPeer(ip_block=IPBlock(cidr=f"10.{n // 250}.{n % 250}.0/24")),),
            ports=(NetworkPolicyPort(port=n + 1),),
        )
        for n in range(count)
    )
    policy = NetworkPolicy(metadata=ObjectMeta(name="a", namespace="default"), spec=NetworkPolicySpec(ingress=rules))
    pods = [
        Pod(metadata=ObjectMeta(name=f"p{n}", namespace="default", uid=f"u{n}"), status=PodStatus(phase="Running"))
        for n in range(10)
    ]
    result = resolve_policies(pods, [policy], [])
    assert [len(pod.ingress or ()) for pod in result.pods] == [count] * 10
    policy_rules.policy_table(result)


@pytest.mark.parametrize(("make", "count"), [(_ports, 1_500), (_ranges, 5_000), (_rules, 2_500)])
def test_cost_is_linear_not_quadratic(make: Callable[[int], None], count: int) -> None:
    def cost(length: int) -> float:
        started = time.process_time()
        make(length)
        return time.process_time() - started

    short, long = (min(cost(length) for _ in range(3)) for length in (count // TIMES_LONGER, count))
    assert long < TIMES_DEARER * short
