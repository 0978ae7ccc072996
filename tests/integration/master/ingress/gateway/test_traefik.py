"""Tests of running a second Gateway API controller, real Traefik, against our API over HTTPS."""

from __future__ import annotations

import http.client
import subprocess

import pytest

from orchestr8.master.ingress.gateway import CONTROLLER
from tests import ROOT
from tests.cluster.api import until
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.ingress.gateway.fixtures import own_address
from tests.support.ingress.gateway.manifests import custom, gateway, listener, route, rule

TRAEFIK = ROOT / ".tmp" / "traefik" / "bin" / "traefik"
THEIRS = "traefik.io/gateway-controller"


def backend_at(address):
    connection = http.client.HTTPConnection(address, 8000, timeout=60)
    try:
        connection.request("GET", "/")
        return connection.getresponse().getheader("x-echo-backend")
    except ConnectionError:
        return None
    finally:
        connection.close()


@pytest.mark.program(
    "Traefik", "ran its main job", "served a Gateway of its own class and a route shared with an orchestr8 Gateway"
)
def test_both_controllers_serve_a_shared_route_and_keep_separate_statuses(lab, tmp_path):
    lab.apply(custom("GatewayClass", "traefik", controllerName=THEIRS), gateway())
    lab.apply(
        gateway(listener(port=8000), name="theirs", gatewayClassName="traefik"), route(parents=["main", "theirs"])
    )
    address = own_address()
    command = [TRAEFIK, f"--entrypoints.web.address={address}:8000", "--global.checknewversion=false"]
    command += ["--providers.providersthrottleduration=50ms", "--providers.kubernetesgateway.nativelbbydefault=true"]

    def accepted_by():
        lab.settle()
        found = lab.get("HTTPRoute", "web")
        current = {"type": "Accepted", "status": "True", "observedGeneration": found["metadata"]["generation"]}.items()
        parents = found["status"]["parents"]
        accepted = sorted(
            (each["controllerName"], each["parentRef"]["name"])
            for each in parents
            if any(current <= condition.items() for condition in each["conditions"])
        )
        # Traefik 3.7 also writes a status for our Gateway
        return [each for each in accepted if each != (THEIRS, "main")]

    with lab.portal.wrap_async_context_manager(kubectl_for(lab.api, tmp_path)) as kubectl:
        with subprocess.Popen(command, env={"KUBECONFIG": str(kubectl.kubeconfig())}, cwd=tmp_path) as traefik:
            try:
                for name in ("v1", "v2"):
                    lab.patch("HTTPRoute", "web", {"spec": {"rules": [rule(name)]}})
                    until(
                        f"Traefik routes to {name}",
                        lambda: backend_at(address),
                        holds=lambda it, name=name: it == name,
                        seconds=60,
                    )
                    until(
                        "both controllers have accepted the route",
                        accepted_by,
                        holds=[(CONTROLLER, "main"), (THEIRS, "theirs")].__eq__,
                    )
                    assert lab.reaches() == name
            finally:
                traefik.kill()
    lab.settle()  # Traefik may have written a status after the controllers last ran
    assert lab.says("GatewayClass", "traefik")["Accepted"] == "Handled"
    assert lab.says("Gateway", "theirs")["Programmed"] == lab.says("Gateway", "main")["Programmed"] == "Programmed"
    assert not lab.exists("Service", "theirs-traefik")
