"""Tests of a Service whose address comes from an additional ServiceCIDR."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.containers import enter_network
from tests.cluster.manifests import service
from tests.cluster.space import Space

_RANGES = "/apis/networking.k8s.io/v1/servicecidrs"
_ADDRESS = "10.97.0.5"


def test_service_in_an_added_cidr_is_reachable_and_blocks_its_deletion(cluster: Cluster, here: Space) -> None:
    def conditions() -> list[tuple[str, str]]:
        ranges = (each for each in cluster.api.items(_RANGES) if each["metadata"]["name"] == "more")
        return [(c["status"], c["reason"]) for each in ranges for c in each.get("status", {}).get("conditions", ())]

    def routed() -> list[bool]:
        return [_ADDRESS in host.run(["ip", "route", "show", "proto", "88"]).stdout for host in cluster.workers]

    def pages() -> list[str]:
        curl = ["curl", "-s", "--max-time", "2", f"http://{_ADDRESS}/"]
        answers = []
        for pod in here.live_pods("web", 2):
            host = cluster.lab[pod["spec"]["nodeName"]]
            answers += [
                host.run([*entering, *curl], check=False).stdout
                for entering in ((), enter_network(pod["metadata"]["uid"]))
            ]
        return answers

    added = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "more"}}
    cluster.api.request("POST", _RANGES, {**added, "spec": {"cidrs": ["10.97.0.0/24"]}})
    until("the range is ready", conditions, holds=lambda found: found == [("True", "")])
    here.create(service("added", selector={"app": "web"}, clusterIP=_ADDRESS))
    cluster.api.request("DELETE", f"{_RANGES}/more")
    until("the range is terminating", conditions, holds=lambda found: found == [("False", "Terminating")])
    until("every node has a route", routed, holds=all)
    until("nodes and pods reach the Service", pages, holds=lambda found: found == ["web:1\n"] * 4)

    here.delete("Service", "added")
    until("the range is gone", conditions, holds=lambda found: not found)
    until("the routes are gone", routed, holds=lambda found: not any(found))
