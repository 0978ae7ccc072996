"""Tests of ResourceQuotas through the API, including concurrent writes on several masters."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request, Response
from orchestr8.master.controllers.cluster import resource_quotas
from tests.support.apiserver.every_kind import example, path_of
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import ADMIN, Api
from tests.support.apiserver.samples import CONFIG_MAPS, PODS, SERVICES, config_map, pod, service
from tests.support.apiserver.versions import crontabs
from tests.support.apiserver.versions.crontabs import control

conformance, param = pytest.mark.conformance, pytest.param
QUOTAS = "/api/v1/namespaces/default/resourcequotas"


def quota(name: str = "quota", **hard: str) -> dict[str, Any]:
    named = {key.replace("__", "/").replace("_", "."): most for key, most in hard.items()}
    return {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name}, "spec": {"hard": named}}


def used(api: Api) -> dict[str, str]:
    stored_quota = api.store.view().get(ResourceQuota, "default", "quota")
    assert stored_quota is not None
    return stored_quota.status.used


async def test_create_charges_the_quota_atomically_and_excess_is_rejected(api: Api) -> None:
    await api.request("POST", QUOTAS, quota(pods="1"))
    proposals = api.store.proposals
    await api.request("POST", PODS, pod("a"))
    assert (api.store.proposals, used(api)) == (proposals + 1, {"pods": "1"})
    refused = await api.call("POST", PODS, pod("b"))
    assert (refused.status, refused.value["message"]) == (
        403,
        'pods "b" is forbidden: exceeded quota: quota, requested: pods=1, used: pods=1, limited: pods=1',
    )
    assert (await api.call("POST", f"{PODS}?dryRun=All", pod("b"))).status == 403
    assert (await api.call("POST", PODS.replace("default", "other"), pod("b"))).status == 201


async def test_update_that_exceeds_the_quota_is_rejected(api: Api) -> None:
    await api.request("POST", QUOTAS, quota(services_nodeports="0"))
    await api.request("POST", SERVICES, service())
    how = {"content_type": "application/merge-patch+json"}
    assert (await api.call("PATCH", f"{SERVICES}/web", {"metadata": {"labels": {"a": "b"}}}, **how)).status == 200
    refused = await api.call("PATCH", f"{SERVICES}/web", {"spec": {"type": "NodePort"}}, **how)
    assert refused.status == 403 and "requested: services.nodeports=1" in refused.value["message"]


@pytest.mark.parametrize(
    ("counted", "kind"),
    [
        param("configmaps", "ConfigMap", marks=conformance("ResourceQuota, object count quota, configmap")),
        param(
            "count__replicasets_apps", "ReplicaSet", marks=conformance("ResourceQuota, object count quota, replicaSet")
        ),
        param(
            "replicationcontrollers",
            "ReplicationController",
            marks=conformance("ResourceQuota, object count quota, replicationController"),
        ),
        param("secrets", "Secret", marks=conformance("ResourceQuota, object count quota, secret")),
        param("services", "Service", marks=conformance("ResourceQuota, object count quota, service")),
    ],
)
async def test_usage_starts_at_zero_and_tracks_creation_and_deletion(api: Api, counted: str, kind: str) -> None:
    await api.request("POST", QUOTAS, quota(**{counted: "5"}))
    control(api, resource_quotas)
    (name,) = used(api)
    assert used(api) == {name: "0"}
    created = await api.request("POST", path_of(kind), example(kind))
    assert used(api) == {name: "1"}
    await api.request("DELETE", f"{path_of(kind)}/{created['metadata']['name']}?propagationPolicy=Background")
    control(api, resource_quotas)
    assert used(api) == {name: "0"}


@pytest.mark.conformance("ResourceQuota, object count quota, pod", "ResourceQuota, object count quota, resourcequotas")
async def test_pod_requests_are_charged_and_released(api: Api) -> None:
    hard = {"cpu": "1", "memory": "500Mi", "ephemeral-storage": "50Gi", "requests.example.com/dongle": "3"}
    body = quota()
    body["spec"]["hard"] = hard | {"resourcequotas": "2", "pods": "5"}
    await api.request("POST", QUOTAS, body)
    control(api, resource_quotas)
    nothing = {**dict.fromkeys(body["spec"]["hard"], "0"), "resourcequotas": "1"}
    assert used(api) == nothing

    def asks(name: str, cpu: str) -> dict[str, Any]:
        limits = {"example.com/dongle": "2"}
        requests = {"cpu": cpu, "memory": "252Mi", "ephemeral-storage": "30Gi", **limits}
        resources = {"requests": requests, "limits": limits}
        return pod(name, containers=[{"name": "main", "image": "a:1", "resources": resources}])

    await api.request("POST", PODS, asks("a", "500m"))
    taken = {"cpu": "500m", "memory": "252Mi", "ephemeral-storage": "30Gi", "requests.example.com/dongle": "2"}
    assert used(api) == nothing | taken | {"pods": "1"}
    assert (await api.call("POST", PODS, asks("b", "600m"))).status == 403
    assert (await api.call("PUT", f"{PODS}/a", asks("a", "100m"))).status == 422, "a pod's requests are immutable"
    await api.request("DELETE", f"{PODS}/a")
    control(api, resource_quotas)
    assert used(api) == nothing


async def test_concurrent_writes_on_several_masters_fill_the_quota_exactly(api: Api) -> None:
    await api.request("POST", QUOTAS, quota(count__configmaps="7"))
    masters = [ApiHandler(api.deps) for _ in range(3)]
    codes: list[int] = []

    async def create(number: int) -> None:
        body = b'{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c%d"}}' % number
        headers = {"content-type": "application/json"}
        request = Request("POST", CONFIG_MAPS, Query.parse(""), headers, body, certificate=ADMIN)
        answer = await masters[number % 3].handle(request)
        assert isinstance(answer, Response)
        codes.append(answer.status)

    async with trio.open_nursery() as nursery:
        for number in range(30):
            nursery.start_soon(create, number)
    assert sorted(codes) == [201] * 7 + [403] * 23
    assert used(api) == {"count/configmaps": "7"}


async def test_kubectl_shows_quotas_and_limit_ranges(api: Api, tmp_path: Path) -> None:
    await api.request("POST", QUOTAS, quota(pods="5", limits_cpu="2", count__configmaps="3"))
    await api.request("POST", CONFIG_MAPS, config_map())
    bounds = """{apiVersion: v1, kind: LimitRange, metadata: {name: bounds}, spec: {limits: [
        {type: Container, max: {cpu: "1"}, min: {cpu: 100m}, maxLimitRequestRatio: {cpu: "4"}}]}}"""
    async with kubectl_for(api, tmp_path) as kubectl:
        await kubectl("apply", "-f", "-", stdin=bounds)
        (_, row) = (await kubectl("get", "quota")).stdout.splitlines()
        assert "count/configmaps: 1/3, pods: 0/5" in row and "limits.cpu: 0/2" in row
        assert "bounds" in (await kubectl("get", "limits")).stdout
        described = [
            (await kubectl("describe", *words)).stdout
            for words in (("quota", "quota"), ("limits", "bounds"), ("ns", "default"))
        ]
    quota_output, limits_output, both = (" ".join(each.split()) for each in described)
    for output in (quota_output, both):
        assert "count/configmaps 1 3" in output
    for output in (limits_output, both):
        assert "Container cpu 100m 1 1 1 4" in output


async def test_custom_resources_are_counted_by_crd_name(api: Api) -> None:
    await crontabs.define(api)
    await api.request("POST", crontabs.CRONTABS, crontabs.crontab("a"))
    await api.request("POST", QUOTAS, quota(count__crontabs_stable_example_com="2"))
    await api.request("POST", crontabs.CRONTABS, crontabs.crontab("b"))
    assert used(api) == {"count/crontabs.stable.example.com": "2"}
    refused = await api.call("POST", crontabs.CRONTABS, crontabs.crontab("c"))
    assert refused.status == 403 and "used: count/crontabs.stable.example.com=2" in refused.value["message"]


async def test_a_quota_can_forbid_affinity_to_pods_of_other_namespaces(api: Api) -> None:
    body = quota(pods="0")
    body["spec"]["scopes"] = ["CrossNamespacePodAffinity"]
    await api.request("POST", QUOTAS, body)
    control(api, resource_quotas)
    for term, code in (({}, 201), ({"namespaces": ["other"]}, 403), ({"namespaceSelector": {}}, 403)):
        terms = [{"topologyKey": "zone", "labelSelector": {}, **term}]
        affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
        assert (await api.call("POST", f"{PODS}?dryRun=All", pod(affinity=affinity))).status == code
