"""A namespace's editor tries to take a neighbour's host names and certificate on a real cluster."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.api import until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import ask
from tests.support.cluster.ingress.ingress import ingress, wait_for_response, web

WHO = "/cgi-bin/who"  # responds with the pod's name, which is the marker
NEIGHBOUR = "host-neighbour"


@pytest.fixture
def neighbour(ingress_on: Cluster, kubectl: Program) -> Iterator[None]:
    kubectl("create", "namespace", NEIGHBOUR)
    yield
    kubectl("delete", "ingress", "--all")  # the default backend would answer the next test's requests
    for worker in ingress_on.workers:
        wait_for_response(worker.ip, "unknown.lab", WHO, status=404)
    kubectl("delete", "namespace", NEIGHBOUR, "--wait=false")


def with_certificate(made: dict[str, Any], *hosts: str) -> dict[str, Any]:
    made["metadata"]["annotations"] = {"ingress.orchestr8.io/cluster-ca": "true"}
    made["spec"]["tls"] = [{"hosts": hosts, "secretName": made["metadata"]["name"]}]
    return made


@pytest.mark.cannot("get the requests or certificates of another namespace's host names")
@pytest.mark.usefixtures("neighbour")
def test_editor_cannot_take_a_neighbours_host(ingress_on: Cluster, kubectl: Program) -> None:
    def apply_as(user: str, *objects: dict[str, Any]) -> str:
        documents = "\n---\n".join(map(json.dumps, objects))
        return kubectl("apply", f"--as={user}", "-n", namespaces[user], "-f", "-", stdin=documents).stderr

    def secret_of(user: str, name: str) -> Any:
        secrets = ingress_on.api.items(f"/api/v1/namespaces/{namespaces[user]}/secrets")
        return next((each for each in secrets if each["metadata"]["name"] == name), None)

    namespaces, address = {"ed": kubectl.namespace, "ot": NEIGHBOUR}, ingress_on.workers[0].ip
    for user, namespace in namespaces.items():
        kubectl("create", "rolebinding", user, "-n", namespace, "--clusterrole=edit", f"--user={user}")
    outpost = ingress("planted", ("bank.lab", "/outpost.goauthentik.io", "thief"))
    apply_as("ed", *web("thief"), ingress("old", ("old.lab", "/", "thief")), outpost)
    bank = with_certificate(ingress("bank", ("bank.lab", "/", "bank")), "bank.lab")
    apply_as("ot", *web("bank"), bank, ingress("star", ("*.bank.lab", "/", "bank"), ("api.lab", "/healthz", "bank")))
    report = f"/orchestr8/v1/ingress-hosts/{NEIGHBOUR}/bank.lab"
    trust = until("the owner has a certificate", lambda: ingress_on.api.get(report)["ca"], holds=bool)
    wait_for_response(address, "bank.lab", WHO, trust=trust)

    hosts = "bank.lab", "www.bank.lab", "api.lab", "mine.lab"
    edited = with_certificate(ingress("old", *((host, "/", "thief") for host in hosts)), *hosts)
    default = {"service": {"name": "thief", "port": {"name": "http"}}}
    newer = ingress("new", ("bank.lab", WHO, "thief"), ("*.thief.lab", "/", "thief"), defaultBackend=default)
    warnings = apply_as("ed", edited, newer)
    assert f"bank.lab{WHO} is not served, because the host belongs to namespace {NEIGHBOUR}" in warnings
    assert wait_for_response(address, "free.thief.lab", WHO).startswith("thief-"), "the proxy has the last write"
    answers = [
        ask(address, "bank.lab", WHO, trust=trust),
        ask(address, "bank.lab", WHO),
        ask(address, "www.bank.lab", WHO),
    ]
    assert [body.partition("-")[0] for _, body in answers] == ["bank"] * 3
    assert ask(address, "api.lab", WHO)[0] == 404
    until("the editor's own host has a certificate", lambda: secret_of("ed", "old"), holds=bool)
    own = ingress_on.api.get(f"/orchestr8/v1/ingress-hosts/{kubectl.namespace}/mine.lab")
    assert own["caHosts"] == ["mine.lab"]
    why = Program("orchestr8", kubectl.kubeconfig, kubectl.home)
    assert "bank.lab/outpost.goauthentik.io is not served" in " ".join(why("why", "ingress/planted").stdout.split())

    kubectl("delete", "ingress", "new", "--as=ed")
    why("revert", "ingress/new", "--yes", "-n", kubectl.namespace)
    until(
        "an administrator's revert has not approved the path",
        lambda: " ".join(why("why", "ingress/new").stdout.split()),
        holds=lambda text: f"bank.lab{WHO} is not served" in text,
    )
    assert ask(address, "bank.lab", WHO, trust=trust)[1].startswith("bank-")

    kubectl(
        "annotate",
        "--as=ot",
        "-n",
        NEIGHBOUR,
        "ingress",
        "bank",
        f"ingress.orchestr8.io/share-hosts={kubectl.namespace}",
    )
    until(
        "the owner's annotation admits the path",
        lambda: ask(address, "bank.lab", WHO, trust=trust)[1],
        holds=lambda body: body.startswith("thief-"),
    )
