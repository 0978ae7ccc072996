"""Tests of the route that shows certificate dates, and no other Secret data, to users who may list Ingresses."""

from __future__ import annotations

import base64
import dataclasses

from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.ingress import certificates_route
from orchestr8.pki import certificates
from tests.support.apiserver.local_api import AUTHORITY
from tests.support.apiserver.read_access import ANN, allow_ann

ROUTE = "/orchestr8/v1/ingress-certificates"


async def test_route_returns_only_the_dates_of_certificates_that_ingresses_use(api):
    routes = {"ingress-certificates": certificates_route.answer}
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes=routes))
    pem = AUTHORITY.certificate_pem
    for name, content in (("site", pem), ("garbage", b"x"), ("unnamed", pem)):
        secret = {"metadata": {"name": name}, "data": {"tls.crt": base64.b64encode(content).decode()}}
        await api.request("POST", "/api/v1/namespaces/default/secrets", secret)
    spec = {
        "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}},
        "tls": [{"secretName": name} for name in ("site", "garbage", "missing")],
    }
    ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
    await api.request("POST", ingresses, {"metadata": {"name": "web"}, "spec": spec})
    assert (await api.call("GET", f"{ROUTE}/default", **ANN)).status == 403
    await allow_ann(api, "networking.k8s.io", "ingresses")
    dates = await api.request("GET", f"{ROUTE}/default", **ANN)
    assert dates == await api.request("GET", ROUTE)
    assert dates.pop("default/site")["validUntil"] == f"{certificates.read(pem).not_after:%Y-%m-%dT%H:%M:%SZ}"
    assert dates == {"default/garbage": None, "default/missing": None}
    assert (await api.call("GET", ROUTE, **ANN)).status == 403
