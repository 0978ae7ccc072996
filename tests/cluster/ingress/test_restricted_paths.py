"""A visitor tries to reach restricted pages through an open path of the same host, on a real cluster."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from orchestr8.compose.files import Options
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.from_docker.traefik_setup import TraefikSetup
from orchestr8.compose.objects import Notes
from orchestr8.compose.project import load
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import ask
from tests.cluster.ingress.conftest import apply
from tests.support.cluster.ingress.ingress import ingress, wait_for_response, web

WHO, BACKEND = "/cgi-bin/who", "web-http-80"  # the page responds with the pod's name, which is the marker
LABELS = {
    "traefik.http.routers.site.rule": "Host(`moved.lab`) || Host(`open.lab`)",
    "traefik.http.routers.admin.rule": "Host(`moved.lab`) && PathPrefix(`/cgi`)",
    "traefik.http.routers.admin.middlewares": "login",
    "traefik.http.middlewares.login.basicauth.users": "u:{SHA}UWuXg/ylF+7L0dBk2i0WUxCxl1k=",
}


@pytest.mark.cannot("reach a path without the password or address that Traefik's labels or nginx's annotations require")
@pytest.mark.cannot("be redirected to another server through a malformed `Host`")
def test_visitor_cannot_reach_a_restricted_page(
    ingress_on: Cluster, kubectl: Program, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": {"web": {"image": "a", "labels": LABELS}}}))
    setup = TraefikSetup(settings={"entrypoints.web.address": ":80"}, middlewares={}, exposed_ports={"web": ["80/tcp"]})
    routes = traefik.find_routes(load(Options()), setup, Notes())
    moved = (
        each for each in traefik.route_objects("shop", routes, {"web": "web"}) if each["kind"] in ("Ingress", "Secret")
    )
    office = ingress("office", ("nginx.lab", "/cgi", BACKEND))
    office["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "ImplementationSpecific"
    office["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/allowlist-source-range": "192.0.2.1"}
    secure = ingress("secure", ("secure.lab", "/", BACKEND))
    secure["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/force-ssl-redirect": "true"}
    apply(
        kubectl,
        *web(BACKEND),
        *moved,
        office,
        secure,
        ingress("rest", ("nginx.lab", "/", BACKEND), ("last.lab", "/", BACKEND)),
    )
    address = ingress_on.workers[0].ip
    for host in ("open.lab", "last.lab"):
        assert wait_for_response(address, host, WHO).startswith(BACKEND)
    assert [ask(address, host, WHO)[0] for host in ("secure.lab:80", "secure.lab:80@evil.test")] == [308, 400]
    for path in (WHO, "/%63gi-bin/who", "//cgi-bin/who", "/x/../cgi-bin/who", "/cgi-bin%2Fwho"):
        assert ask(address, "moved.lab", path)[0] in (400, 401), path
        assert ask(address, "nginx.lab", path)[0] == 403, path
