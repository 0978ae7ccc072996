"""Tests of Gateway API on a real cluster: alongside Ingress on the nodes, and on addresses from a pool."""

from __future__ import annotations

import contextlib
import json
import socket
import sys
from pathlib import Path

import pytest

from orchestr8.master.ingress.gateway import installation
from orchestr8.worker.agent.host.builtin_images import EXAMPLE_IMAGE
from tests.cluster.api import Refused, until
from tests.cluster.ingress.asking import Asking, ask
from tests.cluster.ingress.authority import acme_enabled
from tests.cluster.ingress.conftest import SETTINGS, apply
from tests.cluster.manifests import pod, service
from tests.cluster.services.conftest import POOL, use_pools
from tests.support.cluster.ingress.ingress import ingress, wait_for_response, web
from tests.support.cluster.ingress.visitors import DATABASE, SITE, Visitors, restart, wait_until_stored, workload
from tests.support.ingress.gateway.manifests import GROUP, backend, gateway, https, listener, route, rule

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
ROLES = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
PODS = "/api/v1/namespaces/kube-system/pods?labelSelector=orchestr8.io%2Fingress%3Dgateway"
WHO = "/cgi-bin/who"
UDP_SERVER = """
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 5353))
while True:
    server.sendto(socket.gethostname().encode(), server.recvfrom(100)[1])
"""


def configure(cluster, **spec):
    cluster.api.request("PATCH", f"{SETTINGS}/cluster", {"spec": spec}, media_type="application/merge-patch+json")


@pytest.fixture(scope="module")
def gateways_on(ingress_on):
    api = ingress_on.api

    def installed():
        return [name for each in api.items(DEFINITIONS) if (name := each["metadata"]["name"]) in installation.NAMES]

    def classes():
        with contextlib.suppress(Refused):  # not served yet
            return api.items(f"/apis/{GROUP}/v1/gatewayclasses")

    configure(ingress_on, gateway={"enabled": True})
    until("the GatewayClass exists", classes, holds=bool)
    yield ingress_on
    configure(ingress_on, gateway=None, loadBalancer=None)
    until("the proxies of Gateways are gone", lambda: api.items(PODS), holds=lambda pods: not pods, seconds=40)
    for name in installed():
        api.request("DELETE", f"{DEFINITIONS}/{name}")
    for name in ("view", "edit", "admin"):
        api.request("DELETE", f"{ROLES}/orchestr8:gateway-api-{name}")
    until("the definitions are gone", installed, holds=lambda names: not names)


@pytest.fixture
def here(gateways_on, kubectl):
    """Return a function that applies objects to the test's namespace."""

    def applied(*objects):
        apply(kubectl, *({**each, "metadata": {**each["metadata"], "namespace": None}} for each in objects))

    return applied


def addresses_of(kubectl, name):
    kubectl("wait", "--for=condition=Programmed", f"gateway/{name}", "--timeout=50s")
    return [
        each["value"] for each in json.loads(kubectl.out("get", "gateway", name, "-o", "json"))["status"]["addresses"]
    ]


def to(name, *matches):
    return rule([backend(name, 80)], *matches)


def test_host_moves_from_ingress_to_gateway_and_gets_a_certificate(gateways_on, here, kubectl):
    nodes = [worker.ip for worker in gateways_on.workers]
    here(*web("a"), *web("b"), ingress("old", ("moving.lab", "/", "a")))
    here(
        gateway(listener(), https(hostname="moving.lab", secret="moving")),
        route(to("b"), parents=["main"], hostnames=["moving.lab", "new.lab"]),
    )
    # One ready proxy makes the Gateway Programmed, and the other node may have just rebooted.
    until("both nodes are listed", lambda: addresses_of(kubectl, "main"), holds=lambda found: found == sorted(nodes))
    for node in nodes:
        assert wait_for_response(node, "new.lab", WHO).startswith("b-")
        assert wait_for_response(node, "moving.lab", WHO).startswith("a-")
    with Asking(nodes[0], "moving.lab") as asking:
        asking.wait_for_responses(1)
        kubectl("delete", "ingress", "old")
        until(
            "the Gateway serves the host",
            lambda: ask(nodes[0], "moving.lab", WHO)[1],
            holds=lambda who: who[:2] == "b-",
        )
    assert not asking.failures
    with acme_enabled(gateways_on, names_are=nodes[1]) as authority:
        for node in nodes:
            assert wait_for_response(node, "moving.lab", WHO, trust=authority.issuer).startswith("b-")
    kubectl("delete", "gateway", "main")


@pytest.mark.conformance("HTTPRouteServiceTypes")
def test_gateways_get_pool_addresses_and_reach_every_service_type(gateways_on, here, kubectl):
    use_pools(gateways_on, POOL)
    port = {"name": "http", "port": 80, "targetPort": 8080}
    by_hand = {"manual": {}, "bare": {"clusterIP": "None"}}
    headless = service("a", port, clusterIP="None") | {"metadata": {"name": "headless"}}
    here(*web("a"), headless, *(service(name, port, selector=None, **spec) for name, spec in by_hand.items()))
    here(gateway(), gateway(https(hostname="own.lab", secret="own"), name="second"))
    names = ("a", "headless", *by_hand)
    here(*(route(to(name), name=name, parents=["main"], hostnames=[f"{name}.lab"]) for name in names))
    here(route(to("a"), name="own", parents=["second"]))
    kubectl("rollout", "status", "deployment/a", "--timeout=40s")
    pod_address = kubectl.out("get", "pods", "-l", "app=a", "-o", "jsonpath={.items[0].status.podIP}").strip()
    for name in by_hand:
        part = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4"}
        part |= {"endpoints": [{"addresses": [pod_address]}], "ports": [{"name": "http", "port": 8080}]}
        here(part | {"metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}}})
    (address,) = addresses_of(kubectl, "main")
    for name in names:
        assert wait_for_response(address, f"{name}.lab", WHO).startswith("a-")
    assert ask(address, "own.lab")[0] == 404
    assert [ask(worker.ip, "a.lab")[0] for worker in gateways_on.workers] == [404, 404]
    second = kubectl.out("get", "gateway", "second", "-o", "jsonpath={.status.addresses[0].value}").strip()
    assert second not in ("", address)
    with acme_enabled(gateways_on, names_are=second) as authority:
        assert wait_for_response(second, "own.lab", WHO, trust=authority.issuer).startswith("a-")
        assert ask(second, "a.lab")[0] == 404  # port 80 is open only for the challenges
    kubectl.until(("describe", "gateway", "second"), lambda text: "CertificateObtained" in text)


def test_requests_for_a_route_are_held_while_its_pod_or_database_restarts(gateways_on, here, kubectl):
    use_pools(gateways_on, POOL)
    port = {"name": "http", "port": 80, "targetPort": 8080}
    here(service("db", port), service("site", port), gateway(), route(to("site"), parents=["main"]))
    here(workload("db", DATABASE), workload("site", SITE))
    (address,) = addresses_of(kubectl, "main")
    wait_until_stored(address, "held.lab")
    with Visitors([address], "held.lab") as visitors:
        for name in ("site", "db"):
            restart(kubectl, name)
            visitors.wait_for_all_so_far()


def ask_by_udp(address, port):
    with socket.socket(type=socket.SOCK_DGRAM) as client, contextlib.suppress(OSError):
        client.settimeout(1)
        client.connect((address, port))
        client.send(b"?")
        return client.recv(100).decode()


@pytest.mark.conformance("UDPRoute")
def test_tcp_and_udp_routes_share_an_address_and_reach_pods_on_every_node(gateways_on, here, kubectl):
    use_pools(gateways_on, POOL)
    server = {  # the example image contains this machine's Python
        "name": "main",
        "image": EXAMPLE_IMAGE,
        "imagePullPolicy": "Never",
        "command": [str(Path(sys.executable).resolve()), "-S", "-c", UDP_SERVER],
    }
    nodes = dict(enumerate((worker.name for worker in gateways_on.workers), 80))
    listeners = [listener(node, port=port, protocol="UDP") for port, node in nodes.items()]
    here(
        *web("a"),
        gateway(listener("tcp", protocol="TCP"), *listeners),
        route(to("a"), kind="TCPRoute", parents=["main"]),
    )
    for node in nodes.values():
        here(
            pod(node, server, nodeName=node, terminationGracePeriodSeconds=0),
            service(node, {"port": 80, "targetPort": 5353, "protocol": "UDP"}),
            route(to(node), name=node, kind="UDPRoute", parents=[f"main#{node}"]),
        )
    (address,) = addresses_of(kubectl, "main")
    assert wait_for_response(address, "any.lab", WHO).startswith("a-")
    until(
        "each UDP port reaches its pod",
        lambda: {port: ask_by_udp(address, port) for port in nodes},
        holds=lambda answers: answers == nodes,
        seconds=60,
    )
