"""Tests of a dual-stack cluster, in which pods and Services have an address in each IP family."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import registry
from tests.cluster.manifests import deployment, service
from tests.cluster.services.conftest import SETTINGS
from tests.cluster.space import space

_NODES = {"w1": "fd00:77::11", "w2": "fd00:77::12"}
_RANGES = {"podCIDRv6": "fd00:70::/48", "serviceCIDRv6": "fd00:96::/112"}


def test_dual_stack_service_is_reachable_over_both_families(lab_of: MakeLab) -> None:
    with lab_of("m1", "w1", "w2", registry=True) as lab, Cluster(lab, ["m1"], ["w1", "w2"]) as cluster:
        registry.start(lab)
        lab.outside(["ip", "addr", "add", "fd00:77::1/64", "dev", "br0", "nodad"])
        for name, ip in _NODES.items():
            lab[name].run(["ip", "addr", "add", f"{ip}/64", "dev", "eth0", "nodad"])
        cluster.start_masters()
        expected = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
        cluster.api.request("POST", SETTINGS, {**expected, "spec": {"network": _RANGES}})
        cluster.start_workers()
        with space(cluster.api, "dual") as here:
            both = service("web", type="NodePort", ipFamilyPolicy="RequireDualStack")
            here.create(deployment("web", replicas=2), both, service("single"))
            pods = here.live_pods("web", 2)
            assert all(len(pod["status"]["podIPs"]) == 2 for pod in pods)
            spec = here.get("Service", "web")["spec"]
            four, six = spec["clusterIPs"]
            assert spec["ipFamilies"] == ["IPv4", "IPv6"]
            assert six.startswith("fd00:96::")
            assert len(here.get("Service", "single")["spec"]["clusterIPs"]) == 1
            until(
                "the Service has an EndpointSlice for each family",
                lambda: {part["addressType"] for part in here.objects("EndpointSlice") if _is_of(part, "web")},
                holds=lambda kinds: kinds == {"IPv4", "IPv6"},
            )
            for worker in cluster.workers:
                for address in (four, six):
                    until(
                        f"{address} answers on {worker.name}",
                        lambda worker=worker, address=address: _code(worker.run, address),  # type: ignore[misc]
                        holds=lambda code: code == "200",
                    )
                port = f"[{_NODES[worker.name]}]:{spec['ports'][0]['nodePort']}"
                ask = ["curl", "-s", "-o", "/dev/null", "--max-time", "2", "-w", "%{http_code}", f"http://{port}/"]
                until(
                    "the node port answers outside",
                    lambda ask=ask: lab.outside(ask, check=False),  # type: ignore[misc]
                    holds=lambda code: code == "200",
                )


def _code(run: object, address: str) -> str:
    host = f"[{address}]" if ":" in address else address
    ask = ["curl", "-s", "-o", "/dev/null", "--max-time", "2", "-w", "%{http_code}", f"http://{host}/"]
    output: str = run(ask, check=False).stdout  # type: ignore[operator]
    return output


def _is_of(part: dict[str, dict[str, dict[str, str]]], name: str) -> bool:
    return part["metadata"]["labels"]["kubernetes.io/service-name"] == name
