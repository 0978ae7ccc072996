"""Tests of validation ratcheting.

Objects that release 40eb196 accepted but the current rules reject must stay editable and keep their pods.
"""

from __future__ import annotations

import dataclasses
import json
from typing import Any

import pytest
import trio

from orchestr8.api import kinds
from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation import objects
from orchestr8.master.apiserver.admission.own_writes import OwnWriteAdmission
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.controller_registry import run_controllers
from tests.releases import read_json
from tests.support.api.valid_objects import changed_json
from tests.support.apiserver.admission.controller_pods import PODS, Beating
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import SERVICES, service
from tests.support.apiserver.versions.webhook import CONFIGURATIONS, configuration, patch, webhook

MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"
SCOPED_ADDRESS = "fe80::1%eth0"
DNS = {"searches": ["Corp.example"]}

POD_SPECS = {
    "Pod": "spec",
    "PodTemplate": "template.spec",
    "CronJob": "spec.jobTemplate.spec.template.spec",
    **dict.fromkeys(
        ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "ReplicationController"), "spec.template.spec"
    ),
}
# name -> (kind, path, value)
CASES: dict[str, tuple[str, str, Any]] = {
    **{kind: (kind, f"{path}.dnsConfig", DNS) for kind, path in POD_SPECS.items()},
    "empty selector": ("Job", "spec.selector", {}),
    "undeclared claim": ("Deployment", "spec.template.spec.containers[0].resources.claims", [{"name": "gpu"}]),
    "data source": ("PersistentVolumeClaim", "spec.dataSource", {"kind": "PersistentVolumeClaim", "name": "a"}),
    "Endpoints": ("Endpoints", "subsets[0].addresses[0].ip", SCOPED_ADDRESS),
    "Ingress": ("Ingress", "spec.defaultBackend.service.port.name", "HTTP"),
    "Node": ("Node", "spec.podCIDRs", [SCOPED_ADDRESS]),
}


def manifest_of(case: str) -> dict[str, Any]:
    kind = kinds.by_name(CASES[case][0])
    manifest = {**changed_json(*CASES[case]), "apiVersion": kind.api_version, "kind": kind.kind}
    manifest["metadata"] = {**manifest["metadata"], "uid": "u1", "finalizers": ["example.com/hold"]}
    return manifest


@pytest.fixture(scope="module")
def released() -> dict[str, Any]:
    """Return each case as the release's own code defaulted, validated and encoded it."""
    stored = read_json("40eb196", "newer-rules.json")
    return {case: codec.decode(CASES[case][0], json.dumps(stored[case]).encode()) for case in CASES}


def store(api: Api, obj: Any) -> str:
    """Store an object without admission, and return its path."""
    api.store.put(obj)
    kind = kinds.by_name(obj.kind)
    namespace = "namespaces/default/" if kind.namespaced else ""
    return f"/{'apis' if kind.group else 'api'}/{kind.api_version}/{namespace}{kind.plural}/{obj.metadata.name}"


@pytest.mark.parametrize("case", CASES)
async def test_every_kind_of_write_is_accepted(api: Api, released: dict[str, Any], case: str) -> None:
    kind, manifest = kinds.by_name(CASES[case][0]), manifest_of(case)
    labels = {"labels": {"a": "b"}}
    labelled = {**manifest, "metadata": {**manifest["metadata"], **labels}}
    writes = [
        ("PUT", "", labelled, "application/json"),
        ("PATCH", "", {"metadata": labels}, MERGE),
        ("PATCH", "", {"metadata": labels}, STRATEGIC),
        ("PATCH", "?fieldManager=test&force=true", labelled, APPLY),
    ]
    for method, query, body, content_type in writes:
        written = await api.request(method, store(api, released[case]) + query, body, content_type=content_type)
        assert written["metadata"]["labels"]["a"] == "b"

    path = store(api, released[case])
    if kind.subresource("status"):
        body = {"metadata": {"annotations": {"c": "d"}}}
        written = await api.request("PATCH", f"{path}/status", body, content_type=MERGE)
        assert written["metadata"]["annotations"]["c"] == "d"
    if kind.subresource("scale"):
        await api.request("PATCH", f"{path}/scale", {"spec": {"replicas": 7}}, content_type=MERGE)
        assert (await api.request("GET", path))["spec"]["replicas"] == 7
    await api.request("DELETE", f"{path}?propagationPolicy=Background")
    await api.request("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)
    assert (await api.call("GET", path)).status == 404


@pytest.mark.parametrize("case", [*POD_SPECS, "undeclared claim", "Endpoints", "Ingress", "Node"])
def test_the_same_object_cannot_be_created(released: dict[str, Any], case: str) -> None:
    assert objects.validate_create(released[case])


async def test_only_the_stored_invalid_value_is_tolerated(api: Api, released: dict[str, Any]) -> None:
    path = store(api, released["Deployment"])

    async def refused_fields(spec: dict[str, Any]) -> list[str]:
        body = {"spec": {"template": {"spec": spec}}}
        answer = await api.call("PATCH", f"{path}?dryRun=All", body, content_type=STRATEGIC)
        return [cause["field"] for cause in answer.value["details"]["causes"]] if answer.status != 200 else []

    searches = "spec.template.spec.dnsConfig.searches"
    assert await refused_fields({"containers": [{"name": "web", "image": "web:2"}]}) == []
    assert await refused_fields({"dnsConfig": {"searches": ["first.example", "Corp.example"]}}) == []
    assert await refused_fields({"dnsConfig": {"searches": ["Other.example"]}}) == [f"{searches}[0]"]
    assert await refused_fields({"dnsConfig": {"searches": ["Corp.example"] * 2}}) == [f"{searches}[1]"]
    assert await refused_fields({"hostname": "Not Valid"}) == ["spec.template.spec.hostname"]


async def test_job_with_an_empty_selector_can_be_suspended_but_keeps_its_selector(
    api: Api, released: dict[str, Any]
) -> None:
    path = store(api, released["empty selector"])
    other = {"spec": {"selector": {"matchLabels": {"job-name": "web"}}}}
    assert b"field is immutable" in (await api.call("PATCH", path, other, content_type=MERGE)).body
    assert (await api.request("PATCH", path, {"spec": {"suspend": True}}, content_type=MERGE))["spec"]["suspend"]


async def test_a_pod_can_be_resized_and_debugged(api: Api, released: dict[str, Any]) -> None:
    path = store(api, released["Pod"])
    resources = {"containers": [{"name": "web", "resources": {"requests": {"cpu": "200m"}}}]}
    await api.request("PATCH", f"{path}/resize", {"spec": resources}, content_type=STRATEGIC)
    debugger = {"ephemeralContainers": [{"name": "debug", "image": "tools:1"}]}
    spec = (await api.request("PATCH", f"{path}/ephemeralcontainers", {"spec": debugger}, content_type=STRATEGIC))[
        "spec"
    ]
    assert spec["containers"][0]["resources"]["requests"]["cpu"] == "200m" and spec["ephemeralContainers"]


async def test_new_defaults_do_not_make_pod_security_check_a_running_pod(api: Api, released: dict[str, Any]) -> None:
    pod = codec.to_builtins(released["Pod"])
    pod["spec"]["containers"][0]["env"] = [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}}]
    stored = codec.from_builtins("Pod", pod)
    assert objects.with_current_defaults(stored) != stored
    path = store(api, stored)
    restricted = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}
    await api.request("PATCH", "/api/v1/namespaces/default", restricted, content_type=MERGE)
    await api.request("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)


async def test_a_stored_unsupported_field_does_not_block_other_changes(api: Api) -> None:
    hardened = {"metadata": {"name": "cluster"}, "spec": {"security": {"defaults": "hardened"}}}
    api.store.put(codec.from_builtins("ClusterSettings", hardened))
    stored = codec.from_builtins("Deployment", changed_json("Deployment", "spec.template.spec.os", {"name": "windows"}))
    path = store(api, with_metadata(stored, uid="u1"))
    await api.request("PATCH", path, {"spec": {"replicas": 0}}, content_type=MERGE)
    other = {"spec": {"template": {"spec": {"os": {"name": "plan9"}}}}}
    assert (await api.call("PATCH", path, other, content_type=MERGE)).status == 422


async def test_a_service_keeps_a_node_port_outside_a_smaller_range(api: Api) -> None:
    await api.request("POST", SERVICES, service(type="NodePort", ports=[{"port": 80, "nodePort": 32000}]))
    api.handler = ApiHandler(dataclasses.replace(api.deps, node_port_range="30000-31000"))
    await api.request("PATCH", f"{SERVICES}/web", {"metadata": {"labels": {"a": "b"}}}, content_type=MERGE)
    moved = {"spec": {"ports": [{"port": 80, "nodePort": 32001}]}}
    assert (await api.call("PATCH", f"{SERVICES}/web", moved, content_type=MERGE)).status == 422


@pytest.mark.parametrize(
    "case", ["Deployment", "ReplicaSet", "StatefulSet", "Job", "ReplicationController", "empty selector"]
)
async def test_controllers_create_pods_that_a_webhook_mutates(api: Api, released: dict[str, Any], case: str) -> None:
    sidecar = {"op": "add", "path": "/spec/containers/0", "value": {"name": "side", "image": "side:1"}}
    async with webhook(lambda question: patch(sidecar)) as hook, trio.open_nursery() as nursery:
        body = configuration(hook.client(), "Mutating", rules=[PODS])
        await api.request("POST", f"{CONFIGURATIONS}/mutatingwebhookconfigurations", body)
        store(api, released[case])
        admit = OwnWriteAdmission(api.deps).admit_plan
        nursery.start_soon(
            run_controllers, api.store, api.store, api.deps.clock, api.deps.names, Beating(), None, admit
        )
        with trio.fail_after(60):
            async with api.store.watch(api.store.revision) as changes:
                async for _ in changes:
                    view = api.store.view()
                    failures = [event.message for event in view.list(Event) if event.reason == "FailedCreate"]
                    if failures or view.list(Pod):
                        break
        nursery.cancel_scope.cancel()
    assert failures == []
    spec = api.store.view().list(Pod)[0].spec
    assert spec.containers[0].name == "side"
    assert spec.dns_config == released[case].spec.template.spec.dns_config
