"""Tests of LimitRanges through the API: defaults for pods, and errors that list every violation."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

LIMITS = "/api/v1/namespaces/default/limitranges"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"


async def bound(api: Api, sort: str, **bounds: dict[str, str]) -> None:
    spec = {"limits": [{"type": sort, **bounds}]}
    body = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": sort.lower()}, "spec": spec}
    await api.request("POST", LIMITS, body)


def container(name: str = "main", **resources: dict[str, str]) -> dict[str, Any]:
    return {"name": name, "image": "registry/main:1", "resources": resources}


@pytest.mark.conformance("LimitRange, resources")
async def test_pod_without_resources_gets_defaults_and_matching_qos_class(api: Api) -> None:
    await bound(api, "Container", default={"cpu": "500m", "memory": "1Gi"}, defaultRequest={"cpu": "100m"})
    made = await api.request("POST", PODS, pod("p", containers=[container(), container("own", limits={"cpu": "2"})]))
    main, own = (each["resources"] for each in made["spec"]["containers"])
    assert main == {"limits": {"cpu": "500m", "memory": "1Gi"}, "requests": {"cpu": "100m", "memory": "1Gi"}}
    assert (own["limits"]["cpu"], own["requests"]["cpu"]) == ("2", "2")
    assert made["status"]["qosClass"] == "Burstable"


@pytest.mark.parametrize(
    ("sort", "bounds", "containers", "message"),
    [
        (
            "Container",
            {"max": {"cpu": "1"}},
            [container(limits={"cpu": "1500m"})],
            "maximum cpu usage per Container is 1, but limit is 1500m",
        ),
        (
            "Container",
            {"min": {"memory": "64Mi"}, "max": {"cpu": "1"}},
            [container(limits={"cpu": "2"}, requests={"memory": "32Mi"})],
            "[minimum memory usage per Container is 64Mi, but request is 32Mi, "
            "maximum cpu usage per Container is 1, but limit is 2]",
        ),
        (
            "Container",
            {"maxLimitRequestRatio": {"cpu": "2"}},
            [container(limits={"cpu": "1"}, requests={"cpu": "250m"})],
            "cpu max limit to request ratio per Container is 2, but provided ratio is 4.000000",
        ),
        (
            "Pod",
            {"max": {"memory": "1Gi"}},
            [container("a", limits={"memory": "600Mi"}), container("b", limits={"memory": "600Mi"})],
            "maximum memory usage per Pod is 1Gi, but limit is 1200Mi",
        ),
        (
            "Pod",
            {"min": {"cpu": "1"}},
            [container()],
            "minimum cpu usage per Pod is 1.  No request is specified",
        ),
        (
            "Container",
            {"default": {"cpu": "1"}},
            [container(requests={"cpu": "2"})],
            "must be less than or equal to cpu limit of 1",
        ),
    ],
)
async def test_resources_out_of_range_are_rejected(
    api: Api, sort: str, bounds: dict[str, Any], containers: list[dict[str, Any]], message: str
) -> None:
    await bound(api, sort, **bounds)
    answer = await api.call("POST", PODS, pod("p", containers=containers))
    assert answer.status in (403, 422) and message in answer.value["message"]


async def test_claim_size_is_checked_on_creation(api: Api) -> None:
    await bound(api, "PersistentVolumeClaim", min={"storage": "1Gi"}, max={"storage": "5Gi"})

    async def ask(size: str) -> Any:
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
        body = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": f"c{size.lower()}"}}
        return await api.call("POST", CLAIMS, {**body, "spec": spec})

    assert (await ask("2Gi")).status == 201
    refused = await ask("6Gi")
    assert refused.status == 403
    assert "maximum storage usage per PersistentVolumeClaim is 5Gi, but request is 6Gi" in refused.value["message"]
    assert "minimum storage usage" in (await ask("500Mi")).value["message"]


async def test_resize_out_of_range_is_rejected(api: Api) -> None:
    await bound(api, "Container", max={"cpu": "1"})
    await api.request("POST", PODS, pod("p", containers=[container(limits={"cpu": "500m"})]))
    patch = {
        "spec": {"containers": [{"name": "main", "resources": {"limits": {"cpu": "2"}, "requests": {"cpu": "2"}}}]}
    }
    how = {"content_type": "application/strategic-merge-patch+json"}
    answer = await api.call("PATCH", f"{PODS}/p/resize", patch, **how)
    assert answer.status == 403 and "maximum cpu usage per Container is 1" in answer.value["message"]
