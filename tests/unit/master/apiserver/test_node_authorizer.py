"""Tests of the node authorizer: a node can access what its pods need, and little else.

The node w1 sends the requests. w1 and w2 each have one pod and the objects that the pod refers to.
"""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.mirror_pods import MIRROR
from tests.support.apiserver.local_api import Api, ClientCertificate
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, PODS, config_map, pod

NODE = ClientCertificate("system:node:w1", ("system:nodes",))
NODES = "/api/v1/nodes"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
SECRETS = "/api/v1/namespaces/default/secrets"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
MERGE = "application/merge-patch+json"


def node(name: str, **fields: Any) -> dict[str, Any]:
    labels = fields.pop("labels", {})
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, **fields}


def lease(name: str) -> dict[str, Any]:
    return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}}


def needs(name: str) -> dict[str, Any]:
    container = {
        "name": "main",
        "image": "i:1",
        "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": f"{name}-secret", "key": "k"}}}],
        "envFrom": [{"configMapRef": {"name": f"{name}-config"}}],
    }
    return {
        "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": f"{name}-claim"}}],
    }


@pytest.fixture
async def api(api: Api) -> Api:
    api.store.put(Namespace(metadata=ObjectMeta(name="kube-node-lease", uid="leases")))
    for name, on in (("mine", "w1"), ("theirs", "w2")):
        await api.request("POST", NODES, node(on))
        await api.request("POST", LEASES, lease(on))
        await api.request("POST", PODS, pod(name, nodeName=on, **needs(name)))
        await api.request("POST", SECRETS, {"metadata": {"name": f"{name}-secret"}})
        await api.request("POST", CONFIG_MAPS, config_map(f"{name}-config"))
        size = {"storage": "1Gi"}
        volume = {"capacity": size, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": f"/{name}"}}
        await api.request("POST", VOLUMES, {"metadata": {"name": f"{name}-volume"}, "spec": volume})
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "volumeName": f"{name}-volume"}
        await api.request("POST", CLAIMS, {"metadata": {"name": f"{name}-claim"}, "spec": claim})
    return api


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("GET", PODS + "/{}"),
        ("GET", PODS + "/{}/status"),
        ("PATCH", PODS + "/{}/status"),
        ("DELETE", PODS + "/{}"),
        ("GET", SECRETS + "/{}-secret"),
        ("GET", SECRETS + "?fieldSelector=metadata.name={}-secret"),
        ("GET", CONFIG_MAPS + "/{}-config"),
        ("GET", CLAIMS + "/{}-claim"),
        ("GET", VOLUMES + "/{}-volume"),
    ],
)
async def test_node_can_access_only_its_own_pods_and_their_objects(api: Api, method: str, path: str) -> None:
    body = {"status": {"phase": "Running"}} if method == "PATCH" else None
    theirs = await api.call(method, path.format("theirs"), body, who=NODE, content_type=MERGE)
    assert theirs.status == 403
    mine = await api.call(method, path.format("mine"), body, who=NODE, content_type=MERGE)
    assert mine.status == 200


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PATCH", NODES + "/{}/status", {"status": {"phase": "Running"}}),
        ("PATCH", NODES + "/{}", {"metadata": {"annotations": {"a": "b"}}}),
        ("GET", LEASES + "/{}", None),
        ("PATCH", LEASES + "/{}", {"spec": {"holderIdentity": "w1"}}),
        ("DELETE", LEASES + "/{}", None),
    ],
)
async def test_node_can_access_only_its_own_node_and_lease(api: Api, method: str, path: str, body: Any) -> None:
    for name, status in (("w2", 403), ("w1", 200)):
        assert (await api.call(method, path.format(name), body, who=NODE, content_type=MERGE)).status == status


async def test_node_can_create_only_its_own_node_and_lease(api: Api) -> None:
    for path, made in ((NODES, node), (LEASES, lease)):
        await api.request("DELETE", f"{path}/w1")
        for name, status in (("w3", 403), ("w1", 201)):
            assert (await api.call("POST", path, made(name), who=NODE)).status == status


RESERVED = (
    "node-role.kubernetes.io/control-plane",
    "node-restriction.kubernetes.io/pci",
    "kubernetes.io/anything",
    "orchestr8.io/pool",
)


@pytest.mark.parametrize("label", RESERVED)
async def test_node_cannot_change_reserved_labels(api: Api, label: str) -> None:
    path = f"{NODES}/w1"
    give, take = {"metadata": {"labels": {label: "x"}}}, {"metadata": {"labels": {label: None}}}
    refused = await api.call("PATCH", path, give, who=NODE, content_type=MERGE)
    assert refused.status == 403 and label in refused.value["message"]
    await api.request("PATCH", path, give, content_type=MERGE)
    assert (await api.call("PATCH", path, take, who=NODE, content_type=MERGE)).status == 403
    await api.request("DELETE", path)
    assert (await api.call("POST", NODES, node("w1", labels={label: "x"}), who=NODE)).status == 403
    await api.request("POST", NODES, node("w1", labels={"disk": "ssd", "kubernetes.io/arch": "amd64"}), who=NODE)


async def test_node_can_set_its_hostname_label_only_to_its_name(api: Api) -> None:
    for hostname, status in (("w2", 403), ("w1", 200), ("w2", 403), (None, 403)):
        change = {"metadata": {"labels": {"kubernetes.io/hostname": hostname}}}
        assert (await api.call("PATCH", f"{NODES}/w1", change, who=NODE, content_type=MERGE)).status == status
    await api.request("DELETE", f"{NODES}/w1")
    for hostname, status in (("w2", 403), ("w1", 201)):
        created = node("w1", labels={"kubernetes.io/hostname": hostname})
        assert (await api.call("POST", NODES, created, who=NODE)).status == status


@pytest.mark.parametrize("value", [None, "", "other"])
async def test_node_cannot_change_the_annotation_that_marks_a_mirror_pod(api: Api, value: str | None) -> None:
    await api.request("PATCH", f"{PODS}/mine", {"metadata": {"annotations": {MIRROR: "hash"}}}, content_type=MERGE)
    change = {"metadata": {"annotations": {MIRROR: value}}}
    refused = await api.call("PATCH", f"{PODS}/mine/status", change, who=NODE, content_type=MERGE)
    assert refused.status == 403 and MIRROR in refused.value["message"]


@pytest.mark.parametrize("spec", [{"unschedulable": True, "taints": []}, {"taints": []}, {"podCIDR": "10.70.0.0/16"}])
async def test_node_cannot_change_its_taints_or_pod_cidr(api: Api, spec: dict[str, Any]) -> None:
    taint = {"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}
    await api.request("PATCH", f"{NODES}/w1", taint, content_type=MERGE)
    assert (await api.call("PATCH", f"{NODES}/w1", {"spec": spec}, who=NODE, content_type=MERGE)).status == 403


async def test_node_can_cordon_but_not_uncordon_itself(api: Api) -> None:
    for name, cordon, status in (("w2", True, 403), ("w1", True, 200), ("w1", None, 403), ("w1", False, 403)):
        change = {"spec": {"unschedulable": cordon}}
        assert (await api.call("PATCH", f"{NODES}/{name}", change, who=NODE, content_type=MERGE)).status == status


async def test_node_can_list_only_its_own_pods(api: Api) -> None:
    assert (await api.call("GET", "/api/v1/pods?fieldSelector=spec.nodeName=w1", who=NODE)).status == 200
    for query in ("", "?fieldSelector=spec.nodeName=w2", "?fieldSelector=spec.nodeName!=w1"):
        assert (await api.call("GET", f"/api/v1/pods{query}", who=NODE)).status == 403


async def test_node_can_evict_only_its_own_pods(api: Api) -> None:
    for name, status in (("theirs", 403), ("mine", 201)):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        assert (await api.call("POST", f"{PODS}/{name}/eviction", eviction, who=NODE)).status == status


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("POST", PODS),
        ("PATCH", PODS + "/mine"),
        ("PUT", PODS + "/mine"),
        ("GET", PODS + "/mine/exec"),
        ("POST", PODS + "/mine/binding"),
        ("GET", SECRETS),
        ("DELETE", SECRETS + "/mine-secret"),
        ("DELETE", NODES + "/w1"),
        ("POST", DEPLOYMENTS),
        ("DELETE", PODS),
        ("GET", LEASES),
        ("POST", LEASES.replace("kube-node-lease", "default")),
    ],
)
async def test_other_node_requests_are_forbidden(api: Api, method: str, path: str) -> None:
    assert (await api.call(method, path, {}, who=NODE, content_type=MERGE)).status == 403


@pytest.mark.parametrize(
    "path", ["/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices", NODES, "/api/v1/endpoints"]
)
async def test_node_can_list_services_endpoints_and_nodes(api: Api, path: str) -> None:
    assert (await api.call("GET", path, who=NODE)).status == 200


async def test_node_name_without_the_nodes_group_is_forbidden(api: Api) -> None:
    assert (await api.call("GET", f"{PODS}/mine", who=ClientCertificate("system:node:w1"))).status == 403
