"""Tests of masters and workers on IPv6-only hosts."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Lab, registry
from tests.cluster.manifests import pod, service, web_container
from tests.cluster.space import space

NETWORK = "fd00:77::"


def without_ipv4(lab: Lab) -> None:
    """Add an IPv6 address to the segment and every host, and remove the hosts' IPv4 addresses."""
    lab.outside(["ip", "address", "add", f"{NETWORK}1/64", "dev", "br0", "nodad"])
    hosts = {host.name: host for host in lab.hosts} | {"registry.lab": lab["registry"]}
    for host in hosts.values():
        old, host.ip = host.ip, NETWORK + host.ip.rpartition(".")[2]
        host.run(["ip", "address", "delete", f"{old}/24", "dev", "eth0"])
        host.run(["ip", "address", "add", f"{host.ip}/64", "dev", "eth0", "nodad"])
    names = "".join(f"{host.ip} {name}\n" for name, host in hosts.items())
    for host in hosts.values():
        host.write("/etc/hosts", f"127.0.0.1 localhost\n{names}")


@pytest.fixture
def ipv6(lab_of: MakeLab) -> Iterator[Cluster]:
    masters, workers = ["m1", "m2", "m3"], ["w1", "w2"]
    with lab_of(*masters, *workers, registry=True) as lab, Cluster(lab, masters, workers) as cluster:
        without_ipv4(lab)
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


def test_pods_services_dns_and_the_api_work_on_ipv6_only_hosts(ipv6: Cluster) -> None:
    assert "https://[fd00:77::11]:6443" in ipv6.kubectl("cluster-info")
    assert "w2" in ipv6.cli("get", "nodes")
    with space(ipv6.api, "ipv6") as here:
        here.create(pod("client", nodeName="w1"), pod("web", web_container(), nodeName="w2"), service("web"))
        for name in ("client", "web"):
            here.pod_when(name, "is live", is_live)
        address = here.address("web")
        until(
            "the node reaches the Service",
            lambda: ipv6.workers[0].run(["curl", "-s", "-m", "2", f"http://{address}/healthz"], check=False).stdout,
            holds=lambda text: "ok" in text,
        )
        for script in ("wget -q -O - http://web/healthz", "nc -w 2 10.96.0.1 443 </dev/null && echo ok"):
            inside = ("exec", "-n", here.name, "client", "--", "timeout", "3", "sh", "-c", script)
            until(script, lambda inside=inside: ipv6.kubectl(*inside, check=False), holds=lambda text: "ok" in text)  # type: ignore[misc]
