"""Tests of changing a Service's type: its cluster IP, node ports and DNS records."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.network.service import Service
from orchestr8.worker.dns.zone import Zone
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import SERVICES, service
from tests.support.dns.objects import known

conformance, param = pytest.mark.conformance, pytest.param
OUTSIDE = {"type": "ExternalName", "externalName": "foo.example.com"}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        param("ClusterIP", "ExternalName", marks=conformance("Service, change type, ClusterIP to ExternalName")),
        param(
            "ExternalName",
            "ClusterIP",
            marks=conformance("DNS, for ExternalName Services", "Service, change type, ExternalName to ClusterIP"),
        ),
        param("ExternalName", "NodePort", marks=conformance("Service, change type, ExternalName to NodePort")),
        param("NodePort", "ExternalName", marks=conformance("Service, change type, NodePort to ExternalName")),
    ],
)
async def test_type_change_updates_cluster_ip_node_port_and_dns(api: Api, before: str, after: str) -> None:
    def spec(kind: str) -> dict[str, Any]:
        return OUTSIDE if kind == "ExternalName" else {"type": kind, "externalName": None}

    await api.request("POST", SERVICES, service(**spec(before)))
    for kind in (before, after):
        await api.request("PATCH", f"{SERVICES}/web", {"spec": spec(kind)}, content_type="application/merge-patch+json")
        stored = await api.request("GET", f"{SERVICES}/web")
        address = stored["spec"].get("clusterIP")
        assert bool(address) is (kind != "ExternalName")
        assert ("nodePort" in stored["spec"]["ports"][0]) is (kind == "NodePort")
        zone = Zone()
        zone.update(known(*api.store.view().list(Service)))
        records = zone.records("web.default.svc.cluster.local")
        assert records == ({"A": (address,)} if address else {"CNAME": ("foo.example.com",)})
