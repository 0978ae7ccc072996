"""Tests that the API accepts unusual objects and requests from well-known programs, as Kubernetes does."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.volume import StorageClass
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map

SERVICES = "/api/v1/namespaces/default/services"
SERVICE: dict[str, Any] = {"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}}

EMPTY_PULL_SECRET = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: nopull}
spec:
  selector: {matchLabels: {app: nopull}}
  template:
    metadata: {labels: {app: nopull}}
    spec:
      imagePullSecrets: [{name: ""}]
      containers: [{name: main, image: web}]
"""
SYS_ADMIN = """
apiVersion: v1
kind: Pod
metadata: {name: speaker}
spec:
  containers:
  - name: main
    image: web
    securityContext: {allowPrivilegeEscalation: false, capabilities: {add: [SYS_ADMIN]}}
"""
SLIPS = """
apiVersion: v1
kind: Pod
metadata: {name: slips}
spec:
  nodeSelector: {beta.kubernetes.io/os: linux}
  containers:
  - name: main
    image: web
    env: [{name: MODE, value: a}, {name: MODE, value: b}]
    ports: [{containerPort: 80}, {containerPort: 80}]
    resources: {limits: {memory: 512m}}
"""
EMPTY_NAME_OF_ACCOUNT = """
apiVersion: v1
kind: ServiceAccount
metadata: {name: app}
imagePullSecrets: [{name: ""}]
"""
OLD_CLASS = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: old-style
  annotations: {volume.beta.kubernetes.io/storage-class: shared}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
"""


@pytest.mark.parametrize(
    ("manifest", "warnings"),
    [
        (EMPTY_PULL_SECRET, ['spec.template.spec.imagePullSecrets[0].name: invalid empty name ""']),
        (EMPTY_NAME_OF_ACCOUNT, []),
        (SYS_ADMIN, []),
        (
            SLIPS,
            [
                'resources.limits[memory]: fractional byte value "512m" is invalid, must be an integer',
                'env[1]: hides previous definition of "MODE"',
                "ports[1]: duplicate port definition with spec.containers[0].ports[0]",
                'nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead',
            ],
        ),
    ],
)
async def test_manifests_are_accepted_with_the_kubernetes_warnings(
    api: Api, tmp_path: Path, manifest: str, warnings: list[str]
) -> None:
    async with kubectl_for(api, tmp_path) as kubectl:
        for mode in (("--dry-run=server",), ()):
            stderr = (await kubectl("apply", "-f", "-", *mode, stdin=manifest)).stderr
            assert all(warning in stderr for warning in warnings), stderr
            assert ("Warning" in stderr) == bool(warnings), stderr


async def test_claim_uses_the_beta_storage_class_annotation(api: Api, tmp_path: Path) -> None:
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    api.store.put(StorageClass(metadata=ObjectMeta(name="local", annotations=default), provisioner="x"))
    async with kubectl_for(api, tmp_path) as kubectl:
        stderr = (await kubectl("apply", "-f", "-", stdin=OLD_CLASS)).stderr
        assert 'deprecated since v1.8; use "storageClassName" attribute instead' in stderr
        assert (await kubectl("get", "pvc", "old-style", "-o", "jsonpath={.spec.storageClassName}")).stdout == ""
        assert "shared" in (await kubectl("get", "pvc", "old-style", "--no-headers")).stdout


async def test_disabling_session_affinity_clears_its_config(api: Api) -> None:
    created = await api.request(
        "POST", SERVICES, {**SERVICE, "spec": {**SERVICE["spec"], "sessionAffinity": "ClientIP"}}
    )
    assert created["spec"]["sessionAffinityConfig"]
    created["spec"]["sessionAffinity"] = "None"
    assert "sessionAffinityConfig" not in (await api.request("PUT", f"{SERVICES}/s", created))["spec"]


async def test_a_json_patch_without_a_value_means_null(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("c", a="b"))
    operations = [{"op": "add", "path": "/data/x"}]
    patched = await api.request("PATCH", f"{CONFIG_MAPS}/c", operations, content_type="application/json-patch+json")
    assert patched["data"]["a"] == "b"


async def test_event_may_have_an_empty_deprecated_source(api: Api) -> None:
    event = {
        "metadata": {"name": "e"},
        "eventTime": "2026-01-01T00:00:00.000000Z",
        **dict.fromkeys(("action", "reason", "reportingController", "reportingInstance"), "x"),
        "type": "Normal",
        "regarding": {"kind": "Pod", "namespace": "default", "name": "p"},
    }
    path = "/apis/events.k8s.io/v1/namespaces/default/events"
    assert (await api.call("POST", path, {**event, "deprecatedSource": {"component": "x"}})).status == 422
    await api.request("POST", path, {**event, "deprecatedSource": {}})


async def test_allocated_node_port_error_matches_kubernetes(api: Api) -> None:
    ports = {"spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}}
    await api.request("POST", SERVICES, {"metadata": {"name": "a"}, **ports})
    message = (await api.call("POST", SERVICES, {"metadata": {"name": "b"}, **ports})).value["message"]
    assert "spec.ports[0].nodePort: Invalid value: 30080: provided port is already allocated" in message


@pytest.mark.parametrize(
    ("path", "body", "kind"),
    [
        (SERVICES, SERVICE, "Service"),
        ("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "s"}}, "ServiceAccount"),
        (CONFIG_MAPS, config_map("s"), "Status"),
    ],
)
async def test_delete_response_kind_matches_kubernetes(api: Api, path: str, body: dict[str, Any], kind: str) -> None:
    await api.request("POST", path, body)
    taken = (await api.call("POST", path, body)).value["details"]
    assert (taken["name"], taken["kind"]) == ("s", path.rpartition("/")[2])
    assert (await api.request("DELETE", f"{path}/s"))["kind"] == kind


async def test_a_patch_of_the_scale_may_name_the_workloads_kind(api: Api) -> None:
    pods = {"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [{"name": "main", "image": "web"}]}}
    spec = {"selector": {"matchLabels": {"app": "d"}}, "template": pods}
    await api.request("POST", DEPLOYMENTS, {"metadata": {"name": "d"}, "spec": spec})
    change = {"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 3}}
    scale = await api.request("PATCH", f"{DEPLOYMENTS}/d/scale", change, content_type="application/merge-patch+json")
    assert (scale["kind"], scale["spec"]["replicas"]) == ("Scale", 3)
