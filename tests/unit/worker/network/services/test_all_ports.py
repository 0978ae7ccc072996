"""Tests of the Services whose cluster IP forwards every port."""

from __future__ import annotations

from orchestr8.api.meta import with_metadata
from orchestr8.api.network.service import Endpoint, EndpointConditions
from orchestr8.api.well_known import ALL_PORTS
from orchestr8.worker.network.base import Backend, ProxyPort
from orchestr8.worker.network.services.conntrack import ConntrackEntry, stale_entries
from orchestr8.worker.network.services.endpoints import LocalNode
from orchestr8.worker.network.services.ports import ProxyState, translate
from tests.support.dns.objects import service, slice_of

PLAIN = service("api", "10.96.0.5")
HEALTHY, STARTING, LEAVING = (
    Endpoint(addresses=(f"10.70.1.{n}",), conditions=EndpointConditions(ready=True, serving=serving, terminating=gone))
    for n, serving, gone in ((1, True, False), (2, False, False), (3, True, True))
)


def translated(*endpoints: Endpoint) -> ProxyPort:
    annotated = with_metadata(PLAIN, annotations={ALL_PORTS: "true"})
    (port,) = translate([annotated], [slice_of("api", *endpoints)], ProxyState(LocalNode(node_name="w1"))).ports
    return port


def test_only_an_annotated_service_forwards_all_ports() -> None:
    assert translate([PLAIN], [slice_of("api", HEALTHY)], ProxyState(LocalNode(node_name="w1"))).ports == ()


def test_healthy_pods_are_preferred_and_terminating_pods_come_last() -> None:
    endpoints = (HEALTHY, STARTING, LEAVING)
    chosen = [[each.ip for each in translated(*endpoints[start:]).backends] for start in range(4)]
    assert chosen == [["10.70.1.1"], ["10.70.1.2"], ["10.70.1.3"], []]


def test_udp_flows_to_a_replaced_pod_are_stale_on_every_port() -> None:
    current, old = (ConntrackEntry("10.96.0.5", 8125, Backend(ip, 8125)) for ip in ("10.70.1.1", "10.70.1.3"))
    other = ConntrackEntry("10.96.0.6", 8125, Backend("10.70.1.3", 8125))
    assert stale_entries([current, old, other], [translated(HEALTHY)], "10.77.0.11") == [old]
