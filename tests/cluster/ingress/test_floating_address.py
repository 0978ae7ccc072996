"""Load through the floating address while its node is drained, restarts its worker, and shuts down."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from orchestr8.api.cluster.ingress_settings import READY_PATH
from tests.cluster.api import until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.ingress.conftest import PROXIES, apply
from tests.cluster.lab.inside import entered
from tests.cluster.services.conftest import mac
from tests.support.cluster.api_address import ADDRESS, SETTINGS, announcer
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.cluster.ingress.site_load import Load, RecordingSite, recording_site

CLIENT, HOST = "10.77.0.1", "floating.lab"


@pytest.fixture
def site(ingress_on: Cluster, cluster: Cluster, kubectl: Program) -> Iterator[RecordingSite]:
    """Serve a site whose server runs outside the nodes, so that only the address and the proxies are affected."""
    with entered(cluster.lab.segment), recording_site(CLIENT) as server:
        meta = {"name": "site", "labels": {"kubernetes.io/service-name": "site"}}
        service = {"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"name": "http", "port": 80}]}}
        endpoints = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": server.server_port}],
            "endpoints": [{"addresses": [CLIENT]}],
        }
        apply(
            kubectl, service | {"metadata": meta}, endpoints | {"metadata": meta}, ingress("site", (HOST, "/", "site"))
        )
        try:
            cluster.cli("cluster", "set-address", ADDRESS, "--timeout=90s", timeout_seconds=120)
            for address in (*(worker.ip for worker in cluster.workers), ADDRESS):
                wait_for_response(address, HOST)
            yield server
        finally:
            cluster.cli("cluster", "unset-address")
            cluster.cli("uncordon", *(worker.name for worker in cluster.workers))
            cluster.repair()
            for worker in cluster.workers:
                wait_for_response(worker.ip, HOST, READY_PATH)


def wait_until_clients_use(cluster: Cluster, node: str) -> None:
    expected = mac(cluster, node)
    until(
        f"the client sends to {node}",
        lambda: cluster.lab.outside(["ip", "neigh", "show", ADDRESS]),
        holds=lambda entry: expected in entry,
    )


def reuse(load: Load, connection: HTTPConnection) -> bool:
    """Send a request, and return whether the connection stays open."""
    load.send(connection)
    return connection.sock is not None


def phases(cluster: Cluster) -> dict[str, str]:
    return {each["node"]: each["phase"] for each in cluster.api.get(SETTINGS)["status"]["api"].get("previous", ())}


def proxy_containers(cluster: Cluster) -> list[Any]:
    return [each["containerID"] for pod in cluster.api.items(PROXIES) for each in pod["status"]["containerStatuses"]]


@pytest.mark.slow
def test_planned_stops_of_the_announcing_node_fail_and_repeat_no_request(
    cluster: Cluster, kubectl: Program, site: RecordingSite
) -> None:
    first = announcer(cluster)
    (second,) = {worker.name for worker in cluster.workers} - {first}
    until(
        "the Ingress shows the floating address",
        lambda: json.loads(kubectl.out("get", "ingress", "site", "-o", "json"))["status"].get("loadBalancer"),
        holds=lambda status: status == {"ingress": [{"ip": ADDRESS}]},
    )
    load, proxies = Load(ADDRESS, HOST), proxy_containers(cluster)
    with load.running(), closing(load.connect()) as idle, closing(load.connect()) as slow, ThreadPoolExecutor() as pool:
        try:
            load.send(idle)
            held = pool.submit(load.send, slow, prefix="/held/")
            until("a request is in flight", lambda: any("/held/" in path for path in site.paths), holds=bool)
            cluster.cli("cordon", first)
            wait_until_clients_use(cluster, second)
            wait_for_response(cluster.lab[first].ip, HOST, READY_PATH, status=503)
            wait_for_response(cluster.lab[second].ip, HOST, READY_PATH)
        finally:
            site.release.set()
        held.result()
        until("the old proxy closes the idle connection", lambda: reuse(load, idle), holds=lambda is_open: not is_open)
        slow.close()
        cluster.cli("drain", first, "--ignore-daemonsets", "--force", timeout_seconds=180)
        assert phases(cluster).get(first, "Idle") == "Idle"
        cluster.cli("uncordon", first)

        cluster.stop(second, "worker")
        wait_until_clients_use(cluster, first)
        cluster.start_worker(second)
        cluster.wait_nodes()
        load.wait_for_more_requests()
        assert proxy_containers(cluster) == proxies

        cluster.lab[first].run([ORCHESTR8, "worker", "stop", "--shutdown"], timeout_seconds=180)
        cluster.processes.pop(f"{first}-worker").wait(timeout=60)
        cluster.lab[first].power_off()
        load.wait_for_more_requests()
    load.check(site)
    assert site.clients == {CLIENT}
