"""Tests of the routes behind `why` and `network reach`, which reveal only what the caller may read."""

from __future__ import annotations

import dataclasses
import json

import pytest

from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.explain import route
from tests.support.apiserver import samples
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.read_access import ANN, allow_ann
from tests.support.problems.volumes import claimed, user
from tests.support.volumes.replicated_states import in_state


@pytest.fixture
async def api():
    api = Api()
    routes = {"why": route.why, "reach": route.reach}
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes=routes))
    await allow_ann(api, "", "pods")
    return api


async def test_why_hides_node_details_from_a_namespace_user(api):
    await api.request("POST", "/api/v1/nodes", {"metadata": {"name": "vault-1", "labels": {"disk": "classified"}}})
    await api.request("POST", samples.PODS, samples.pod(nodeSelector={"disk": "ssd"}))
    whole = await api.request("GET", "/orchestr8/v1/why/default/p")
    assert "vault-1" in whole["text"] and "has disk=classified" in whole["text"]
    own = await api.request("GET", "/orchestr8/v1/why/default/p", **ANN)
    assert "0 of 1 nodes fit" in own["text"] and "didn't match Pod's node affinity/selector" in own["text"]
    assert "vault-1" not in json.dumps(own) and "classified" not in json.dumps(own)
    asked = ("default/none", "other/none", "default", "default/p/more/parts")
    assert [(await api.call("GET", f"/orchestr8/v1/why/{each}", **ANN)).status for each in asked] == [
        404,
        403,
        404,
        404,
    ]


async def test_why_of_a_pod_warns_about_its_degraded_volume(api):
    claim, volume = claimed()
    for each in (claim, in_state(volume, "Degraded", message="node w2 is not ready"), user("data")):
        api.store.put(each)
    last_line = (await api.request("GET", "/orchestr8/v1/why/shop/db"))["text"].splitlines()[-1]
    assert last_line.startswith("warning: persistentvolumeclaim shop/data: ") and "node w2 is not ready" in last_line


async def test_reach_lists_only_namespaces_that_the_caller_may_read(api):
    for number, (space, name) in enumerate((("default", "a"), ("default", "b"), ("other", "c")), 1):
        pods = f"/api/v1/namespaces/{space}/pods"
        made = await api.request("POST", pods, samples.pod(name))
        await api.request("PUT", f"{pods}/{name}/status", {**made, "status": {"podIP": f"10.70.0.{number}"}})

    async def seen(**who):
        answer = await api.request("GET", "/orchestr8/v1/reach/default/a", **who)
        return [each["workload"] for each in answer["egress"]["peers"]], answer["allNamespaces"]

    refused = await api.call("GET", "/orchestr8/v1/reach/default/a", **ANN)
    assert refused.status == 403 and "networkpolicies" in refused.value["message"]
    await allow_ann(api, "networking.k8s.io", "networkpolicies")
    assert await seen() == (["pod default/b", "pod other/c"], True)
    assert await seen(**ANN) == (["pod default/b"], False)


async def test_why_explains_a_claim_to_users_who_may_read_it(api):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claims, why = (
        "/api/v1/namespaces/default/persistentvolumeclaims",
        "/orchestr8/v1/why/default/persistentvolumeclaims",
    )
    await api.request("POST", claims, {"metadata": {"name": "data"}, "spec": spec})
    assert (await api.request("GET", f"{why}/data"))["text"].startswith("Claim data has no volume yet")
    assert (await api.call("GET", f"{why}/none")).status == 404
    assert (await api.call("GET", f"{why}/data", **ANN)).status == 403
