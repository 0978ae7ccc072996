"""Tests of LoadBalancer Services: one node announces the address, and another takes over if it fails."""

from __future__ import annotations

import time

from orchestr8 import limits
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import service
from tests.cluster.services.conftest import PATIENTLY, POOL, announcer, mac, neighbour, outside_address, use_pools, who
from tests.cluster.space import Space


def _announced_by(space: Space, name: str, holds: set[str]) -> str:
    announced = space.when("Service", name, f"is announced by one of {holds}", lambda s: announcer(s) in holds)
    return announcer(announced)


def test_pool_address_is_reachable_and_shown_by_kubectl(cluster: Cluster, web: Space) -> None:
    address = outside_address(web, "web")
    assert address.startswith("10.77.0.2")
    assert address in cluster.kubectl("get", "service", "-n", web.name, "web")
    names = {pod["metadata"]["name"] for pod in web.pods("web")}
    until(
        "both pods answer",
        lambda: {who(cluster, address).partition(" ")[0] for _ in range(10)},
        holds=lambda n: n == names,
    )
    assert neighbour(cluster, address) == mac(cluster, announcer(web.get("Service", "web")))
    assert {"AddressAssigned", "NodeAssigned"} <= web.events("web")


def test_address_fails_over_when_its_node_loses_power(cluster: Cluster, web: Space) -> None:
    address = outside_address(web, "web")
    first = announcer(web.get("Service", "web"))
    (second,) = {"w1", "w2"} - {first}
    cluster.lab[first].power_off()
    assert _announced_by(web, "web", {second}) == second
    until("the other node serves the address", lambda: who(cluster, address), holds=bool)
    assert neighbour(cluster, address) == mac(cluster, second)
    cluster.repair()
    web.live_pods("web", 2)
    assert announcer(web.get("Service", "web")) == second, "the address must not move back"


def test_node_cut_off_from_the_masters_yields_its_address(cluster: Cluster, web: Space) -> None:
    address = outside_address(web, "web")
    first = announcer(web.get("Service", "web"))
    (second,) = {"w1", "w2"} - {first}
    log = cluster.lab.directory / f"{first}-worker.log"
    log_offset = log.stat().st_size
    for master in cluster.masters:
        cluster.lab.cut(first, master.name)
    assert _announced_by(web, "web", {second}) == second
    until(
        "the neighbour cache has the new MAC",
        lambda: neighbour(cluster, address),
        holds=lambda found: found == mac(cluster, second),
    )
    until(
        f"{first} yields the address",
        lambda: log.read_bytes()[log_offset:],
        holds=lambda lines: b"another node is announcing the address" in lines,
    )
    for _ in range(5):
        cluster.lab.outside(["ip", "neigh", "flush", "to", address])
        assert who(cluster, address, *PATIENTLY)
        assert neighbour(cluster, address) == mac(cluster, second)


def test_addresses_are_served_while_all_masters_are_down(cluster: Cluster, web: Space) -> None:
    address = outside_address(web, "web")
    announcing = neighbour(cluster, address)
    for master in cluster.masters:
        cluster.kill(master.name, "master")
    downed = time.monotonic()
    while time.monotonic() < downed + 2 * limits.ANNOUNCER_ALONE_SECONDS:
        cluster.lab.outside(["ip", "neigh", "flush", "to", address])
        assert who(cluster, address, *PATIENTLY)
        assert neighbour(cluster, address) == announcing


def test_local_policy_preserves_source_ip_and_serves_a_health_port(cluster: Cluster, web: Space) -> None:
    local = {**service("local", type="LoadBalancer", externalTrafficPolicy="Local")}
    local["spec"]["selector"] = {"app": "web"}
    web.create(local)
    address = outside_address(web, "local")
    until(
        "the pod sees the client's address",
        lambda: who(cluster, address),
        holds=lambda response: response.endswith(" 10.77.0.1"),
    )
    port = web.get("Service", "local")["spec"]["healthCheckNodePort"]
    for worker in cluster.workers:
        ask = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", f"http://{worker.ip}:{port}/"]
        until(
            "the health check passes",
            lambda ask=ask: cluster.lab.outside(ask, check=False),  # type: ignore[misc]
            holds=lambda code: code == "200",
        )
    web.delete("Service", "local")


def test_requested_address_is_assigned_and_source_ranges_are_enforced(cluster: Cluster, web: Space) -> None:
    guarded = service("guarded", type="LoadBalancer", loadBalancerIP="10.77.0.219")
    guarded["spec"] |= {"selector": {"app": "web"}, "loadBalancerSourceRanges": ["10.77.0.2/32"]}
    web.create(guarded)
    assert outside_address(web, "guarded") == "10.77.0.219"
    until("the address is announced", lambda: neighbour_after_asking(cluster), holds=bool)
    assert who(cluster, "10.77.0.219") == ""
    web.patch("Service", "guarded", {"spec": {"loadBalancerSourceRanges": ["10.77.0.0/28"]}})
    until("the client is allowed", lambda: who(cluster, "10.77.0.219"), holds=bool)
    web.delete("Service", "guarded")


def test_without_pools_a_service_is_reached_on_every_node(cluster: Cluster, web: Space) -> None:
    node_ips = {worker.ip for worker in cluster.workers}
    try:
        use_pools(cluster)
        web.when(
            "Service", "web", "has the nodes' addresses",
            lambda s: {i["ip"] for i in s["status"].get("loadBalancer", {}).get("ingress", ())} == node_ips,
        )  # fmt: skip
        for worker in cluster.workers:
            until("the node's address responds", lambda worker=worker: who(cluster, worker.ip), holds=bool)  # type: ignore[misc]
    finally:
        use_pools(cluster, POOL)


def neighbour_after_asking(cluster: Cluster) -> str:
    who(cluster, "10.77.0.219", "--connect-timeout", "0.3")
    return neighbour(cluster, "10.77.0.219")
