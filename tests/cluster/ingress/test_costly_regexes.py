"""A namespace's editor tries to crash the shared ingress proxy with regular expressions on a real cluster."""

from __future__ import annotations

import json

import pytest

from tests.cluster.api import until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import Asking, ask
from tests.cluster.ingress.conftest import apply
from tests.support.cluster.ingress.ingress import STATUS, ingress, proxy_on, wait_for_response, web

WHO, BACKEND = "/cgi-bin/who", "beside-regexes"  # the page responds with the pod's name, which is the marker


@pytest.mark.cannot("crash the ingress proxy with regular expressions")
def test_editor_cannot_crash_the_proxy(ingress_on: Cluster, kubectl: Program) -> None:
    worker = ingress_on.workers[0]
    kubectl("create", "rolebinding", "ed", "--clusterrole=edit", "--user=ed")
    apply(kubectl, *web(BACKEND), ingress("calm", ("calm.lab", "/", BACKEND)))
    paths = [WHO, *(f"/.*.*a*[!#]{number}" for number in range(650))]
    costly = ingress("costly", *(("costly.lab", path, BACKEND) for path in paths))
    costly["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/use-regex": "true"}
    for rule in costly["spec"]["rules"]:
        rule["http"]["paths"][0]["pathType"] = "ImplementationSpecific"
    kubectl("create", "--as=ed", "-f", "-", stdin=json.dumps(costly))
    for host in ("calm.lab", "costly.lab"):
        assert wait_for_response(worker.ip, host, WHO).startswith(BACKEND)
    restarts = proxy_on(ingress_on, worker.name)["restartCount"]

    with Asking(worker.ip, "calm.lab", path=WHO) as visitors:
        for length in (200, 1000, 4000, 8000, 30_000):
            assert ask(worker.ip, "costly.lab", "/" + "a" * length + "-0123456789")[0] == 404
        visitors.wait_for_responses(visitors.count + 3)
    assert not visitors.failures
    assert proxy_on(ingress_on, worker.name)["restartCount"] == restarts
    until(
        "the status reports the expressions",
        lambda: json.dumps(ingress_on.api.get(STATUS)["problems"]),
        holds=lambda problems: "the regular expressions that one request can meet" in problems,
    )
    kubectl("delete", "ingress", "costly")
