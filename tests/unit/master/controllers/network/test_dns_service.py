"""Tests of creating the kube-dns Service without taking over an existing Service or IP address."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cluster.dns_settings import DnsSettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.validation.objects import validate_create
from orchestr8.master.controllers.network.dns_service import missing_dns_service
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import SERVICES, service


@pytest.fixture
async def api() -> Api:
    api = Api()
    await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "kube-system"}})
    return api


def missing(api: Api, service_cidr: str = "10.96.0.0/16") -> list[Any]:
    return [write.obj for write in missing_dns_service(api.store.view(), service_cidr)]


async def test_service_is_created_once_with_the_standard_address_and_label(api: Api) -> None:
    (made,) = missing(api)
    assert (made.spec.cluster_ip, made.metadata.labels) == ("10.96.0.10", {"k8s-app": "kube-dns"})
    assert validate_create(made) == ()
    api.store.put(made)
    assert missing(api) == []


async def test_allocated_or_out_of_range_address_is_not_requested(api: Api) -> None:
    await api.request("POST", SERVICES, service(clusterIP="10.96.0.10"))
    assert [each.spec.cluster_ip for each in (*missing(api), *missing(api, "10.97.0.0/29"))] == [None, None]


async def test_service_is_not_created_when_disabled(api: Api) -> None:
    spec = ClusterSettingsSpec(dns=DnsSettings(kube_dns_service=False))
    api.store.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=spec))
    assert missing(api) == []
