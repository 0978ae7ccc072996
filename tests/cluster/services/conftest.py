"""Fixtures for Service tests: a load balancer address pool, and an HTTP server on both workers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.api import Refused, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import deployment, service
from tests.cluster.space import Space, space
from tests.cluster.traffic import answering

SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
POOL = "10.77.0.200-10.77.0.219"
PATIENTLY = ("--max-time", "20")  # options of ``who`` for a request that must succeed
# Like many servers, this one exits on SIGTERM and refuses later requests. It has no preStop hook.
ABRUPT = {"command": ["sh", "-c", "httpd -f -p 8080 -h /www & trap 'kill $!; exit 0' TERM; wait"], "lifecycle": {}}


def use_pools(cluster: Cluster, *addresses: str) -> None:
    """Set the pools. Without any, Services are reached on the nodes' own addresses."""
    pools = [{"name": "test", "addresses": list(addresses)}] if addresses else []
    spec = {"loadBalancer": {"pools": pools}}
    wanted = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}, "spec": spec}
    try:
        cluster.api.request("POST", SETTINGS, wanted)
    except Refused as error:
        if error.code != 409:
            raise
        path = f"{SETTINGS}/cluster"
        cluster.api.request("PATCH", path, {"spec": spec}, media_type="application/merge-patch+json")


def outside_address(space: Space, name: str) -> str:
    """Wait for the Service's load balancer address, and return it."""
    found = space.when(
        "Service", name, "has an external address", lambda s: s["status"].get("loadBalancer", {}).get("ingress")
    )
    address: str = found["status"]["loadBalancer"]["ingress"][0]["ip"]
    return address


def announcer(service: dict[str, Any]) -> str:
    return next((c["message"] for c in service["status"].get("conditions", ()) if c.get("reason") == "Announced"), "")


def who(cluster: Cluster, address: str, *options: str) -> str:
    """Return the response of the web image's ``who`` page to a client on the segment, or "" on failure."""
    command = ["curl", "-s", "--max-time", "2", *options, f"http://{address}/cgi-bin/who"]
    output = cluster.lab.outside(command, check=False).strip()
    return output.replace("[::ffff:", "").replace("]", "")  # a dual-stack socket reports IPv4 clients in this form


def neighbour(cluster: Cluster, address: str) -> str:
    """Return the MAC that a host on the segment has for the address."""
    listed = json.loads(cluster.lab.outside(["ip", "-j", "neigh", "show", address]) or "[]")
    return next((str(each["lladdr"]) for each in listed if "lladdr" in each), "")


def mac(cluster: Cluster, name: str) -> str:
    (link,) = json.loads(cluster.lab[name].run(["ip", "-j", "link", "show", "dev", "eth0"]).stdout)
    return str(link["address"])


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Run ``web`` with a pod on each worker. Services of type LoadBalancer get addresses of a pool."""
    had_settings = bool(shared_cluster.api.items(SETTINGS))
    use_pools(shared_cluster, POOL)
    with space(shared_cluster.api, "services") as namespace:
        namespace.create(deployment("web", replicas=2), service("web", type="LoadBalancer"))
        namespace.live_pods("web", 2)
        yield namespace
    use_pools(shared_cluster)
    if not had_settings:
        shared_cluster.api.request("DELETE", f"{SETTINGS}/cluster")


@pytest.fixture
def web(cluster: Cluster, here: Space) -> Space:
    """Return the namespace once ``web`` has a pod on each worker again and is reachable from outside."""

    def placed() -> set[str]:
        return {pod["spec"]["nodeName"] for pod in here.live_pods("web", 2)}

    def wait_routed() -> None:
        """Wait for real responses, because the API still shows the old state just after a node has rebooted."""
        for worker in cluster.workers:
            until(
                f"{worker.name} reaches both pods of web",
                lambda worker=worker: (  # type: ignore[misc]
                    {pod["metadata"]["name"] for pod in here.live_pods("web", 2)},
                    answering(worker, here.address("web"), 6),
                ),
                holds=lambda names: names[0] == names[1],
                seconds=90,
            )

    wait_routed()
    if placed() != {"w1", "w2"}:
        cluster.kubectl("rollout", "restart", "-n", here.name, "deployment/web")
        cluster.kubectl("rollout", "status", "-n", here.name, "deployment/web", "--timeout=60s")
        until("a pod runs on each worker", placed, holds=lambda nodes: nodes == {"w1", "w2"})
        wait_routed()
    address = outside_address(here, "web")
    until("the external address responds", lambda: who(cluster, address), holds=bool)
    return here
