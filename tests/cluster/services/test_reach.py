"""Tests of host ports, traffic distribution and manually written endpoints."""

from __future__ import annotations

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.containers import enter_network
from tests.cluster.manifests import pod, service, web_container
from tests.cluster.services.conftest import PATIENTLY, SETTINGS, who
from tests.cluster.space import Space
from tests.cluster.traffic import answering


def test_host_port_reaches_the_pod_and_preserves_the_source_ip(cluster: Cluster, here: Space) -> None:
    on_host = web_container(ports=[{"containerPort": 8080, "hostPort": 8090}])
    here.create(pod("on-host", on_host))
    node = here.pod_when("on-host", "runs", is_live)["spec"]["nodeName"]
    address = f"{cluster.lab[node].ip}:8090"
    until(
        "the host port responds", lambda: who(cluster, address), holds=lambda response: response == "on-host 10.77.0.1"
    )
    here.create(pod("late", on_host, nodeName=node))  # bypasses the scheduler, to a node where the port is taken
    here.pod_when("late", "is rejected", lambda late: late["status"].get("reason") == "NodePorts")
    assert who(cluster, address, *PATIENTLY) == "on-host 10.77.0.1"
    here.delete("Pod", "late")
    here.delete("Pod", "on-host")
    until("the host port is closed", lambda: who(cluster, address), holds=lambda response: not response)


@pytest.mark.cannot("reach its node's localhost")
def test_host_ports_work_on_localhost_without_exposing_it_to_pods(cluster: Cluster, here: Space) -> None:
    host = cluster.workers[0]
    ports = [
        {"containerPort": 8080, "hostPort": 8092},
        {"containerPort": 8080, "hostPort": 8093, "hostIP": "127.0.0.1"},
    ]
    here.create(pod("local", web_container(ports=ports), nodeName=host.name))
    uid = here.pod_when("local", "runs", is_live)["metadata"]["uid"]

    def ask(port: int, *entering: str) -> str:
        curl = ["curl", "-s", "--max-time", "2", f"http://127.0.0.1:{port}/"]
        return host.run([*entering, *curl], check=False).stdout

    until("both host ports respond", lambda: [ask(8092), ask(8093)], holds=lambda pages: pages == ["web:1\n"] * 2)
    assert who(cluster, f"{host.ip}:8092", *PATIENTLY) and not who(cluster, f"{host.ip}:8093")

    in_pod = enter_network(uid)
    reroute = "echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet && ip address flush dev lo"
    host.run([*in_pod, "sh", "-c", reroute])

    def ask_unguarded() -> str:
        guard = host.run(["nft", "list chain ip o8 c_loopback"]).stdout
        flush = "flush chain ip o8 c_loopback"
        host.run(["nft", flush])
        response = ask(8094, *in_pod)
        host.run(["nft", "-f", "-"], input=f"{flush}\n{guard}")
        return response

    with host.popen(["busybox", "httpd", "-f", "-p", "127.0.0.1:8094", "-h", "/run"]) as private:
        try:
            until("the node reaches its localhost server", lambda: ask(8094), holds=bool)
            assert ask(8094, *in_pod) == ""
            until("the pod reaches it without the guard rules", ask_unguarded, holds=bool)
        finally:
            private.kill()
    here.delete("Pod", "local")


def test_foreign_host_ip_does_not_capture_traffic(cluster: Cluster, here: Space) -> None:
    own, other = cluster.workers
    ports = [{"containerPort": 8080, "hostPort": 8091, "hostIP": host.ip} for host in (other, own)]
    here.create(
        pod("rightful", web_container(ports=ports[:1]), nodeName=other.name),
        pod("greedy", web_container(ports=ports), nodeName=own.name),
    )
    until(
        "rightful responds", lambda: who(cluster, f"{other.ip}:8091"), holds=lambda text: text.startswith("rightful ")
    )
    until("greedy responds", lambda: who(cluster, f"{own.ip}:8091"), holds=lambda text: text.startswith("greedy "))
    answer = own.run(["curl", "-s", "--max-time", "20", f"http://{other.ip}:8091/cgi-bin/who"]).stdout
    assert answer.startswith("rightful ")
    here.delete("Pod", "rightful")
    here.delete("Pod", "greedy")


def test_traffic_distribution_prefers_node_or_zone_and_falls_back(cluster: Cluster, web: Space) -> None:
    for worker in cluster.workers:
        zone = {"metadata": {"labels": {"topology.kubernetes.io/zone": f"zone-{worker.name}"}}}
        cluster.api.request("PATCH", f"{NODES}/{worker.name}", zone, media_type="application/merge-patch+json")
    for distribution in ("PreferSameNode", "PreferClose"):
        near = service("near", trafficDistribution=distribution)
        near["spec"]["selector"] = {"app": "web"}
        web.create(near)
        for each in web.pods("web"):
            worker, name = cluster.lab[each["spec"]["nodeName"]], each["metadata"]["name"]
            until(
                f"{worker.name} reaches only its own pod",
                lambda worker=worker: answering(worker, web.address("near"), 8),  # type: ignore[misc]
                holds=lambda found, name=name: found == {name},  # type: ignore[misc]
            )
        web.delete("Service", "near")
    far = service("far", trafficDistribution="PreferSameNode")
    far["spec"]["selector"] = {"app": "only"}
    only = pod("only", web_container(), nodeName="w1")
    web.create(only, far)
    web.pod_when("only", "runs", is_live)
    until(
        "w2 reaches the pod on w1",
        lambda: answering(cluster.lab["w2"], web.address("far"), 4),
        holds=lambda found: found == {"only"},
    )
    web.delete("Pod", "only")
    web.delete("Service", "far")


def test_service_without_selector_uses_manual_endpoints(cluster: Cluster, web: Space) -> None:
    allowed = {"spec": {"network": {"externalIPRanges": ["10.77.0.230/32"]}}}
    cluster.api.request("PATCH", f"{SETTINGS}/cluster", allowed, media_type="application/merge-patch+json")
    named = service("named", externalIPs=["10.77.0.230"])
    del named["spec"]["selector"]
    target = web.pods("web")[0]
    labels = {"kubernetes.io/service-name": "named"}
    own = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "named-1", "labels": labels},
        "addressType": "IPv4",
        "ports": [{"port": 8080}],
        "endpoints": [{"addresses": [target["status"]["podIP"]]}],
    }
    web.create(named, own)
    expected = {target["metadata"]["name"]}
    for address in (web.address("named"), "10.77.0.230"):
        until(
            "the named pod answers",
            lambda address=address: answering(cluster.lab["w2"], address, 4),  # type: ignore[misc]
            holds=lambda found: found == expected,
        )
    web.delete("Service", "named")
    web.delete("EndpointSlice", "named-1")
