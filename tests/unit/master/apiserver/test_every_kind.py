"""Tests of the API operations that the Kubernetes conformance suite requires for each kind."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.kinds import by_name
from tests.support import pod_signer
from tests.support.api.valid_objects import DRIVER
from tests.support.apiserver.every_kind import CONDITIONS, MERGE, TIMED, example, path_of
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import control
from tests.support.apiserver.watch import watching

VERBS = {"create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"}
NAMES = {
    "CustomResourceDefinition": ("as.example.com", "bs.example.com", "cs.example.com"),
    "IPAddress": ("192.0.2.1", "2001:db8::1", "192.0.2.3"),
}
conformance, param = pytest.mark.conformance, pytest.param


@pytest.mark.parametrize(
    "kind",
    [
        param("CertificateSigningRequest", marks=conformance("CertificateSigningRequest API")),
        param("ConfigMap", marks=conformance("ConfigMap lifecycle", "ConfigMap Update")),
        param("ControllerRevision", marks=conformance("ControllerRevision, resource lifecycle")),
        param("CronJob", marks=conformance("CronJob API Operations")),
        param(
            "CustomResourceDefinition",
            marks=conformance(
                "Custom Resource Definition, create",
                "Custom Resource Definition, discovery",
                "Custom Resource Definition, list",
                "Custom Resource Definition, watch",
            ),
        ),
        param("DaemonSet", marks=conformance("DaemonSet, list and delete a collection of DaemonSets")),
        param("Deployment", marks=conformance("Deployment, completes the lifecycle of a Deployment")),
        param("EndpointSlice", marks=conformance("EndpointSlice API")),
        param("Endpoints", marks=conformance("Endpoint resource lifecycle")),
        param("Event", marks=conformance("Event, delete a collection", "Event, manage lifecycle of an Event")),
        param("Ingress", marks=conformance("Ingress API")),
        param("IngressClass", marks=conformance("IngressClass API")),
        param("Job", marks=conformance("Jobs, manage lifecycle")),
        param("Lease", marks=conformance("lease API should be available")),
        param("LimitRange", marks=conformance("LimitRange, list, patch and delete a LimitRange by collection")),
        param("MutatingAdmissionPolicy", marks=conformance("MutatingAdmissionPolicy API")),
        param("MutatingAdmissionPolicyBinding", marks=conformance("MutatingAdmissionPolicyBinding API")),
        param("MutatingWebhookConfiguration", marks=conformance("Admission webhook, discovery document")),
        param("Node", marks=conformance("Node, resource lifecycle")),
        param("PersistentVolume", marks=conformance("PersistentVolumes(Claims), lifecycle")),
        param("PersistentVolumeClaim", marks=conformance("PersistentVolumes(Claims), lifecycle")),
        param("Pod", marks=conformance("Pods, delete a collection", "Pods, update")),
        param(
            "PodDisruptionBudget",
            marks=conformance(
                "PodDisruptionBudget: create, update, patch, and delete object",
                "PodDisruptionBudget: list and delete collection",
            ),
        ),
        param(
            "PodTemplate",
            marks=conformance("PodTemplate lifecycle", "PodTemplate, delete a collection", "PodTemplate, replace"),
        ),
        param("PriorityClass", marks=conformance("Scheduler, Verify PriorityClass endpoints")),
        param(
            "ReplicaSet",
            marks=conformance(
                "ReplicaSet, is created, Replaced and Patched",
                "ReplicaSet, list and delete a collection of ReplicaSets",
            ),
        ),
        param("ReplicationController", marks=conformance("Replication Controller, lifecycle")),
        param(
            "ResourceQuota",
            marks=conformance("ResourceQuota, manage lifecycle of a ResourceQuota", "ResourceQuota, update and delete"),
        ),
        param("RuntimeClass", marks=conformance("RuntimeClass API")),
        param("Secret", marks=conformance("Secret patching")),
        param("Service", marks=conformance("Service, deletes a collection of services")),
        param(
            "ServiceAccount",
            marks=conformance("ServiceAccount lifecycle test", "ServiceAccount, update a ServiceAccount"),
        ),
        param("StatefulSet", marks=conformance("StatefulSet, list, patch and delete a collection of StatefulSets")),
        param("StorageClass", marks=conformance("StorageClass, lifecycle")),
        param("ValidatingAdmissionPolicy", marks=conformance("ValidatingAdmissionPolicy API")),
        param("ValidatingAdmissionPolicyBinding", marks=conformance("ValidatingadmissionPolicyBinding API")),
        param("ValidatingWebhookConfiguration", marks=conformance("Admission webhook, discovery document")),
        param("CSIDriver", marks=conformance("CSIDriver, lifecycle")),
        param("CSINode", marks=conformance("CSINode, lifecycle")),
        param("CSIStorageCapacity", marks=conformance("CSIStorageCapacity API")),
        param("FlowSchema", marks=conformance("Priority and Fairness FlowSchema API")),
        param("IPAddress", marks=conformance("IPAddress API")),
        param("PriorityLevelConfiguration", marks=conformance("Priority and Fairness PriorityLevelConfiguration API")),
        param("VolumeAttachment", marks=conformance("VolumeAttachment, lifecycle")),
        param("VolumeAttributesClass", marks=conformance("VolumeAttributesClass, lifecycle")),
        param("ServiceCIDR", marks=conformance("ServiceCIDR API")),
        param("ClusterTrustBundle", marks=conformance("CRUD operations for clustertrustbundles")),
        param("DeviceClass", marks=conformance("CRUD operations for deviceclasses")),
        param("DeviceTaintRule", marks=conformance("CRUD operations for devicetaintrules")),
        param("PodCertificateRequest", marks=conformance("PodCertificateRequest API operations")),
        param("ResourceClaim", marks=conformance("CRUD operations for resourceclaims")),
        param("ResourceClaimTemplate", marks=conformance("CRUD operations for resourceclaimtemplates")),
        param("ResourceSlice", marks=conformance("CRUD operations for resoureslices")),
        param("StorageVersionMigration", marks=conformance("CRUD operations for storageversionmigrations")),
    ],
)
async def test_create_list_watch_update_and_delete(api: Api, kind: str) -> None:
    kind_info, path = by_name(kind), path_of(kind)
    served = await api.request("GET", f"/apis/{kind_info.api_version}" if kind_info.group else "/api/v1")
    (resource,) = (each for each in served["resources"] if each["name"] == kind_info.plural)
    assert set(resource["verbs"]) == VERBS

    first, second, stranger = NAMES.get(kind, ("as", "bs", "cs"))
    async with watching(api, f"{path}?labelSelector=set=mine") as seen:
        for name, label in ((first, "mine"), (second, "mine"), (stranger, "other")):
            await api.request("POST", path, example(kind, name, {"set": label}))
        mine = await api.request("GET", f"{path_of(kind, everywhere=True)}?labelSelector=set=mine")
        assert [each["metadata"]["name"] for each in mine["items"]] == [first, second]

        one = f"{path}/{first}"
        await api.request("PATCH", one, {"metadata": {"labels": {"patched": "yes"}}}, content_type=MERGE)
        read = await api.request("GET", one)
        assert read["metadata"]["labels"] == {"set": "mine", "patched": "yes"}
        read["metadata"]["annotations"] = {"updated": "yes"}
        await api.request("PUT", one, read)
        assert (await api.request("GET", one))["metadata"]["annotations"] == {"updated": "yes"}

        await api.request("DELETE", one)
        control(api)
        assert (await api.call("GET", one)).status == 404
        await api.request("DELETE", f"{path}?labelSelector=set=mine")
        control(api)
        left = [each["metadata"]["name"] for each in (await api.request("GET", path))["items"]]
        assert stranger in left and second not in left
        changes = await seen.settle()
    assert changes[:3] == [("ADDED", first), ("ADDED", second), ("MODIFIED", first)]
    assert [name for change, name in changes if change == "DELETED"] == [first, second]


BALANCED = {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}
BALANCED_BY_VIP = {"loadBalancer": {"ingress": [{"ip": "203.0.113.1", "ipMode": "VIP"}]}}


@pytest.mark.parametrize(
    ("kind", "status"),
    [
        param("CertificateSigningRequest", CONDITIONS, marks=conformance("CertificateSigningRequest API")),
        param("CronJob", {"lastScheduleTime": "2026-01-01T00:00:00Z"}, marks=conformance("CronJob API Operations")),
        param(
            "CustomResourceDefinition",
            CONDITIONS,
            marks=conformance("Custom Resource Definition, status sub-resource"),
        ),
        param("DaemonSet", CONDITIONS, marks=conformance("DaemonSet, status sub-resource")),
        param(
            "Deployment",
            CONDITIONS,
            marks=conformance("Deployment, completes the lifecycle of a Deployment", "Deployment, status sub-resource"),
        ),
        param("Ingress", BALANCED, marks=conformance("Ingress API")),
        param("Job", CONDITIONS, marks=conformance("Jobs, apply changes to status")),
        param("Namespace", CONDITIONS, marks=conformance("Namespace, apply changes to a namespace status")),
        param(
            "PersistentVolume",
            {"reason": "Test", "message": "by a test"},
            marks=conformance("PersistentVolumes(Claims), apply changes to a pv/pvc status"),
        ),
        param(
            "PersistentVolumeClaim",
            CONDITIONS,
            marks=conformance("PersistentVolumes(Claims), apply changes to a pv/pvc status"),
        ),
        param(
            "Pod",
            CONDITIONS,
            marks=conformance("Pods, completes the lifecycle of a Pod and the PodStatus", "Pods, patching status"),
        ),
        param("PodDisruptionBudget", CONDITIONS, marks=conformance("PodDisruptionBudget: update and patch status")),
        param("ReplicaSet", CONDITIONS, marks=conformance("ReplicaSet, status sub-resource")),
        param(
            "ResourceQuota",
            {"hard": {"pods": "5"}},
            marks=conformance("ResourceQuota, apply changes to a ResourceQuota status"),
        ),
        param("Service", BALANCED_BY_VIP, marks=conformance("Service, complete ServiceStatus lifecycle")),
        param("StatefulSet", CONDITIONS, marks=conformance("StatefulSet, status sub-resource")),
        param("ValidatingAdmissionPolicy", CONDITIONS, marks=conformance("ValidatingAdmissionPolicy API")),
        param("FlowSchema", CONDITIONS, marks=conformance("Priority and Fairness FlowSchema API")),
        param(
            "PriorityLevelConfiguration",
            CONDITIONS,
            marks=conformance("Priority and Fairness PriorityLevelConfiguration API"),
        ),
        param(
            "VolumeAttachment",
            {"attached": True},
            marks=conformance("VolumeAttachment, apply changes to a volumeattachment status"),
        ),
    ],
)
async def test_status_subresource_supports_get_patch_and_put(api: Api, kind: str, status: dict[str, Any]) -> None:
    made = await api.request("POST", path_of(kind), example(kind))
    path = f"{path_of(kind)}/{made['metadata']['name']}/status"
    assert (await api.request("GET", path))["spec"] == made["spec"]

    patch = {"spec": None, "status": status}
    await api.request("PATCH", path, patch, content_type=MERGE)
    read = await api.request("GET", path.removesuffix("/status"))
    assert read["status"] | status == read["status"]
    assert read["spec"] == made["spec"]

    for key in status:
        del read["status"][key]
    await api.request("PUT", path, read)
    after = (await api.request("GET", path)).get("status", {})
    assert not any(after.get(key) for key in status)


@pytest.mark.parametrize(
    "kind",
    [
        param("Deployment", marks=conformance("Deployment, completes the scaling of a Deployment subresource")),
        param("ReplicaSet", marks=conformance("ReplicaSet, completes the scaling of a ReplicaSet subresource")),
        param(
            "ReplicationController",
            marks=conformance("Replication Controller, get and update ReplicationController scale"),
        ),
        param("StatefulSet", marks=conformance("StatefulSet resource Replica scaling")),
    ],
)
async def test_scale_subresource_supports_get_put_and_patch(api: Api, kind: str) -> None:
    made = await api.request("POST", path_of(kind), example(kind))
    path = f"{path_of(kind)}/{made['metadata']['name']}"
    scale = await api.request("GET", f"{path}/scale")
    assert scale["kind"] == "Scale" and scale["spec"]["replicas"] == 1
    scale["spec"]["replicas"] = 2
    assert (await api.request("PUT", f"{path}/scale", scale))["spec"]["replicas"] == 2
    await api.request("PATCH", f"{path}/scale", {"spec": {"replicas": 4}}, content_type=MERGE)
    assert (await api.request("GET", path))["spec"]["replicas"] == 4


@pytest.mark.conformance(
    "Namespace patching", "Namespace, apply finalizer to a namespace", "Namespace, apply update to a namespace"
)
async def test_namespace_supports_patch_update_and_finalize(api: Api) -> None:
    path = f"{path_of('Namespace')}/web"
    await api.request("POST", path_of("Namespace"), example("Namespace"))
    await api.request("PATCH", path, {"metadata": {"labels": {"patched": "yes"}}}, content_type=MERGE)
    read = await api.request("GET", path)
    assert read["metadata"]["labels"]["patched"] == "yes"
    read["metadata"]["labels"]["updated"] = "yes"
    assert (await api.request("PUT", path, read))["metadata"]["labels"]["updated"] == "yes"

    read = await api.request("GET", path)
    read["spec"]["finalizers"] = [*read["spec"]["finalizers"], "example.com/mine"]
    assert (await api.request("PUT", f"{path}/finalize", read))["spec"]["finalizers"] == [
        "kubernetes",
        "example.com/mine",
    ]
    read = await api.request("GET", path)
    read["spec"]["finalizers"] = ["kubernetes"]
    await api.request("PUT", f"{path}/finalize", read)
    assert (await api.request("GET", path))["spec"]["finalizers"] == ["kubernetes"]


WAYS = ("update", "apply-patch+yaml", "json-patch+json", "merge-patch+json", "strategic-merge-patch+json")
ALLOCATED = {"allocation": {"devices": {"results": [{"request": "a", "driver": DRIVER, "pool": "w1", "device": "a"}]}}}


async def _write(api: Api, way: str, path: str, part: str, value: dict[str, Any]) -> dict[str, Any]:
    """Add ``value`` to an object's metadata or status, using one of the write methods in WAYS."""
    read = await api.request("GET", path)
    whole = read.get(part, {}) | value
    if way == "update":
        return dict(await api.request("PUT", path, read | {part: whole}))
    named = {key: read["metadata"][key] for key in ("name", "uid")}
    body: Any = {"apiVersion": read["apiVersion"], "kind": read["kind"], "metadata": named}
    body[part] = body.get(part, {}) | value
    if way == "json-patch+json":
        body = [{"op": "add", "path": f"/{part}/{key}", "value": each} for key, each in value.items()]
    return dict(await api.request("PATCH", f"{path}?fieldManager=test", body, content_type=f"application/{way}"))


@pytest.mark.parametrize(
    ("kind", "status"),
    [
        param("ClusterTrustBundle", None, marks=conformance("CRUD operations for clustertrustbundles")),
        param("DeviceClass", None, marks=conformance("CRUD operations for deviceclasses")),
        param("DeviceTaintRule", TIMED, marks=conformance("CRUD operations for devicetaintrules")),
        param("PodCertificateRequest", {}, marks=conformance("PodCertificateRequest API operations")),
        param("ResourceClaim", ALLOCATED, marks=conformance("CRUD operations for resourceclaims")),
        param("ResourceClaimTemplate", None, marks=conformance("CRUD operations for resourceclaimtemplates")),
        param("ResourceSlice", None, marks=conformance("CRUD operations for resoureslices")),
        param("StorageVersionMigration", TIMED, marks=conformance("CRUD operations for storageversionmigrations")),
    ],
)
async def test_object_and_status_support_put_and_every_patch_type(
    api: Api, kind: str, status: dict[str, Any] | None
) -> None:
    for way in WAYS:
        made = await api.request("POST", path_of(kind), example(kind))
        path = f"{path_of(kind)}/{made['metadata']['name']}"
        changed = await _write(api, way, path, "metadata", {"labels": {"way": "any"}})
        assert changed["metadata"]["labels"] == {"way": "any"} and changed["spec"] == made["spec"], way
        assert int(changed["metadata"]["resourceVersion"]) > int(made["metadata"]["resourceVersion"])
        if kind == "PodCertificateRequest":
            status = pod_signer.issue(AUTHORITY, made, api.deps.clock.now())
        if status is not None:
            assert (await _write(api, way, f"{path}/status", "status", status))["status"] == status, way
        await api.request("DELETE", path, {"preconditions": {"uid": made["metadata"]["uid"]}})
        assert (await api.call("GET", path)).status == 404


@pytest.mark.conformance("CSIInlineVolumes should support Pods with inline volumes")
async def test_pod_with_inline_csi_volumes_is_accepted(api: Api) -> None:
    body, path = example("Pod"), f"{path_of('Pod')}/web"
    sources = [{"driver": DRIVER}, {"driver": DRIVER, "fsType": "ext4", "readOnly": True}]
    body["spec"]["volumes"] += [{"name": f"csi-{index}", "csi": source} for index, source in enumerate(sources)]
    made = await api.call("POST", path_of("Pod"), body)
    assert made.status == 201 and not any("csi" in warning for warning in made.warnings)
    assert (await api.call("POST", path_of("Pod"), body)).status == 409
    assert [each["csi"] for each in (await api.request("GET", path))["spec"]["volumes"] if "csi" in each] == sources
    assert (await api.request("GET", path_of("Pod")))["items"] == [made.value]
    patched = await api.request("PATCH", path, {"metadata": {"annotations": {"patched": "true"}}}, content_type=MERGE)
    assert patched["metadata"]["annotations"] == {"patched": "true"}
    await api.request("DELETE", path)
    assert (await api.call("GET", path)).status == 404
