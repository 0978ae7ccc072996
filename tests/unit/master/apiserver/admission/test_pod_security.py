"""Tests of Pod Security admission by namespace label, and of the hostPathPrefixes setting."""

from __future__ import annotations

from typing import Any

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import DEPLOYMENTS, PODS, deployment, pod

NAMESPACE = "/api/v1/namespaces/default"
SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
MERGE = "application/merge-patch+json"


async def label(api: Api, **levels: str) -> int:
    labels = {f"pod-security.kubernetes.io/{mode}": level for mode, level in levels.items()}
    answer = await api.call("PATCH", NAMESPACE, {"metadata": {"labels": labels}}, content_type=MERGE)
    return answer.status


async def test_namespace_rejects_pods_that_violate_its_level(api: Api) -> None:
    assert (await api.call("POST", PODS, pod("before", hostPID=True))).status == 201
    assert await label(api, enforce="baseline") == 200
    answer = await api.call("POST", PODS, pod("after", hostPID=True))
    assert answer.status == 403
    assert answer.value["message"] == (
        'pods "after" is forbidden: violates PodSecurity "baseline:latest": host namespaces (hostPID=true)'
    )
    assert (await api.call("POST", PODS, pod("plain"))).status == 201
    assert await label(api, enforce="restricted") == 200
    assert (await api.call("POST", PODS, pod("plain2"))).status == 403


async def test_warn_mode_admits_pods_and_templates_with_a_warning(api: Api) -> None:
    await label(api, warn="baseline")
    for path, body in ((PODS, pod("p", hostPID=True)), (DEPLOYMENTS, deployment("web"))):
        if path == DEPLOYMENTS:
            body["spec"]["template"]["spec"]["hostPID"] = True
        answer = await api.call("POST", path, body)
        assert answer.status == 201
        assert any("would violate PodSecurity" in text for text in answer.warnings)


async def test_unknown_level_in_a_namespace_label_is_rejected(api: Api) -> None:
    assert await label(api, enforce="basline") == 422


async def test_host_paths_outside_the_allowed_prefixes_are_rejected(api: Api) -> None:
    def mounting(name: str, path: str) -> dict[str, Any]:
        return pod(name, volumes=[{"name": "v", "hostPath": {"path": path}}])

    assert (await api.call("POST", PODS, mounting("before", "/etc"))).status == 201
    settings = {"metadata": {"name": "cluster"}, "spec": {"nodes": {"hostPathPrefixes": ["/srv"]}}}
    assert (await api.call("POST", SETTINGS, settings)).status == 201
    answer = await api.call("POST", PODS, mounting("after", "/etc"))
    assert answer.status == 403
    assert answer.value["message"] == (
        'pods "after" is forbidden: violates hostPathPrefixes of this cluster (/srv): volume "v" is /etc'
    )
    assert (await api.call("POST", PODS, mounting("inside", "/srv/a"))).status == 201
    body = deployment("web")
    body["spec"]["template"]["spec"]["volumes"] = [{"name": "v", "hostPath": {"path": "/etc"}}]
    answer = await api.call("POST", DEPLOYMENTS, body)
    assert answer.status == 201 and any("would violate hostPathPrefixes" in text for text in answer.warnings)
