"""Tests that Services and pods cannot claim the addresses and ports of hosts and masters."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cluster.network_settings import NetworkSettings
from orchestr8.api.cluster.node import Node, NodeAddress, NodeStatus
from orchestr8.api.cluster.security_settings import SecuritySettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import Endpoint, EndpointSlice, Service, SliceEndpointPort
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import DEPLOYMENTS, PODS, SERVICES, deployment, pod, service

MERGE = "application/merge-patch+json"
MASTER, NODE, FREE = "10.0.0.1", "10.0.0.2", "10.0.0.3"


@pytest.fixture
def hosts(api: Api) -> Api:
    """Create a master, a host that is both master and node, and an external IP range that contains both."""
    assert MASTER in api.masters.host_names()
    masters = SliceEndpointPort(name="https", port=6444, protocol="TCP")
    own = ObjectMeta(name="kubernetes", namespace="default")
    api.store.put(EndpointSlice(metadata=own, endpoints=(Endpoint(addresses=(NODE,)),), ports=(masters,)))
    status = NodeStatus(addresses=(NodeAddress(type="InternalIP", address=NODE),))
    api.store.put(Node(metadata=ObjectMeta(name="w1"), status=status))
    allow(api, "10.0.0.0/24")
    return api


def allow(api: Api, *ranges: str, defaults: str | None = None) -> None:
    network, security = NetworkSettings(external_ip_ranges=ranges), SecuritySettings(defaults=defaults)
    spec = ClusterSettingsSpec(network=network, security=security)
    api.store.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=spec))


def at(port: int, *addresses: str, **spec: Any) -> dict[str, Any]:
    return service(externalIPs=list(addresses), **{"ports": [{"port": port}], **spec})


@pytest.mark.parametrize(
    ("wanted", "why"),
    [
        (at(80, MASTER), "spec.externalIPs[0]: 10.0.0.1 is the address of a master"),
        (at(7443, FREE, NODE), "spec.externalIPs[1]: port 7443/TCP is reserved on nodes"),
        (at(6444, NODE), "port 6444/TCP is reserved on nodes"),
        (at(80, "192.0.2.1"), "spec.network.externalIPRanges"),
        (at(80, "127.0.0.1"), "may not be in the loopback range"),
        (at(80, "169.254.1.1"), "may not be in the link-local range"),
        (at(80, "0.0.0.0"), "may not be unspecified"),
    ],
)
async def test_service_cannot_claim_reserved_addresses_or_ports(hosts: Api, wanted: dict[str, Any], why: str) -> None:
    answer = await hosts.call("POST", SERVICES, wanted)
    assert answer.status in (403, 422) and why in answer.value["message"]


@pytest.mark.parametrize(
    ("ranges", "defaults", "status"), [((), None, 201), ((), "hardened", 403), (("192.0.2.0/24",), "hardened", 201)]
)
async def test_security_defaults_decide_when_no_external_ip_range_is_set(
    hosts: Api, ranges: tuple[str, ...], defaults: str | None, status: int
) -> None:
    allow(hosts, *ranges, defaults=defaults)
    assert (await hosts.call("POST", SERVICES, at(80, "192.0.2.1"))).status == status


async def test_existing_external_ips_survive_removal_of_their_range(
    hosts: Api,
) -> None:
    made = await hosts.request("POST", SERVICES, at(80, FREE, NODE))
    assert made["spec"]["externalIPs"] == [FREE, NODE]
    allow(hosts, defaults="hardened")
    one = f"{SERVICES}/web"
    await hosts.request("PATCH", one, {"spec": {"ports": [{"port": 81}]}}, content_type=MERGE)
    more = await hosts.call("PATCH", one, {"spec": {"externalIPs": [FREE, "10.0.0.4"]}}, content_type=MERGE)
    assert more.status == 403 and "10.0.0.4 is not in any range" in more.value["message"]
    await hosts.request("PATCH", one, {"spec": {"externalIPs": [FREE]}}, content_type=MERGE)
    assert hosts.store.view().get(Service, "default", "web").spec.external_ips == (FREE,)  # type: ignore[union-attr]


@pytest.mark.parametrize(("port", "protocol"), [(22, "TCP"), (6443, "TCP"), (7443, "TCP"), (4789, "UDP")])
async def test_pod_cannot_use_a_reserved_host_port(hosts: Api, port: int, protocol: str) -> None:
    ports = [{"containerPort": 80, "hostPort": port, "protocol": protocol}]
    wanted, template = pod(), deployment()
    for spec in (wanted["spec"], template["spec"]["template"]["spec"]):
        spec["containers"][0]["ports"] = ports
    for path, body in ((PODS, wanted), (DEPLOYMENTS, template)):
        answer = await hosts.call("POST", path, body)
        assert answer.status == 403
        assert f"containers[0].ports[0].hostPort: port {port}/{protocol} is reserved" in answer.value["message"]
    ports[0]["protocol"] = "UDP" if protocol == "TCP" else "TCP"
    await hosts.request("POST", PODS, wanted)
