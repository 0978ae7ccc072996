"""Tests of object validation: valid objects pass, and every error names the field's path."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import with_metadata
from orchestr8.api.validation.objects import validate_create, validate_update
from tests.support.api.invalid_fields import BROKEN, C
from tests.support.api.valid_objects import META, POD_SPEC, changed, good


@pytest.mark.parametrize("kind", [kind.kind for kind in kinds.KINDS])
def test_a_good_object_passes(kind: str) -> None:
    assert validate_create(good(kind)) == ()
    assert validate_update(good(kind), good(kind)) == ()


@pytest.mark.parametrize(("kind", "path", "value", "field", "message"), BROKEN)
def test_validation_error_names_the_field(kind: str, path: str, value: Any, field: str, message: str) -> None:
    causes = validate_create(changed(kind, path, value))
    assert any(cause.field == field and message in cause.message for cause in causes), causes


@pytest.mark.parametrize(("kind", "path", "value", "field", "message"), BROKEN)
def test_update_is_rejected_only_if_it_changes_the_invalid_field(
    kind: str, path: str, value: Any, field: str, message: str
) -> None:
    stored = changed(kind, path, value)
    assert validate_update(stored, with_metadata(stored, labels={**stored.metadata.labels, "added": "yes"})) == ()
    causes = validate_update(good(kind), stored)
    if message == "cannot be set on create":  # a different rule rejects this in an update
        assert causes
    else:
        assert any(cause.field == field and message in cause.message for cause in causes), causes


def test_pod_with_a_user_namespace_cannot_share_host_namespaces() -> None:
    shared = {"hostUsers": False, "hostNetwork": True, "hostPID": True, "hostIPC": True}
    spec = {"containers": [{"name": "c", "image": "i"}], **shared}
    pod = codec.from_builtins("Pod", {"metadata": {"name": "a", "namespace": "b"}, "spec": spec})
    fields = {cause.field for cause in validate_create(apply_defaults(pod))}
    assert fields == {"spec.hostNetwork", "spec.hostPID", "spec.hostIPC"}


def test_all_errors_are_reported_together() -> None:
    pod = codec.from_builtins("Pod", {"metadata": {"name": "A"}, "spec": {"containers": [{"name": "B"}]}})
    fields = {cause.field for cause in validate_create(apply_defaults(pod))}
    assert fields == {"metadata.name", "metadata.namespace", f"{C}.name", f"{C}.image"}


# kind, path of the change, new value, path that the error names
FROZEN: list[tuple[str, str, Any, str]] = [
    ("Pod", "metadata.name", "other", "metadata.name"),
    ("Pod", "metadata.uid", "other", "metadata.uid"),
    ("Pod", f"{C}.command", ["x"], "spec"),
    ("Pod", "spec.nodeName", "n1", "spec"),
    ("Pod", "spec.tolerations", [], "spec.tolerations"),
    ("Pod", "spec.restartPolicy", "Never", "spec"),
    ("Deployment", "spec.selector.matchLabels", {"app": "other"}, "spec.selector"),
    ("ReplicaSet", "spec.selector.matchExpressions[0].operator", "Exists", "spec.selector"),
    ("StatefulSet", "spec.serviceName", "other", "spec"),
    ("StatefulSet", "spec.podManagementPolicy", "Parallel", "spec"),
    ("ControllerRevision", "data", {}, "data"),
    ("Secret", "type", "other", "type"),
    ("EndpointSlice", "addressType", "IPv6", "addressType"),
]


@pytest.mark.parametrize(("kind", "path", "value", "field"), FROZEN)
def test_immutable_fields_cannot_change(kind: str, path: str, value: Any, field: str) -> None:
    causes = validate_update(good(kind), changed(kind, path, value))
    assert field in {cause.field for cause in causes}


@pytest.mark.parametrize(
    ("kind", "path", "value"),
    [
        ("Pod", f"{C}.image", "web:2"),
        ("Pod", "metadata.labels", {"a": "b"}),
        ("Pod", "spec.activeDeadlineSeconds", 5),
        ("Deployment", "spec.replicas", 7),
        ("Deployment", "spec.template.spec.containers[0].image", "web:2"),
        ("Service", "spec.ports[0].port", 81),
        ("ConfigMap", "data", {"new": "1"}),
        ("Node", "spec.unschedulable", True),
    ],
)
def test_mutable_fields_can_change(kind: str, path: str, value: Any) -> None:
    assert validate_update(good(kind), changed(kind, path, value)) == ()


def test_a_toleration_may_be_added_and_its_seconds_changed() -> None:
    more = [*POD_SPEC["tolerations"], {"key": "b", "operator": "Exists"}]
    more[0] = {**more[0], "tolerationSeconds": 60}
    assert validate_update(good("Pod"), changed("Pod", "spec.tolerations", more)) == ()


def test_cluster_ip_is_immutable_except_when_switching_to_external_name() -> None:
    before = changed("Service", "spec.clusterIP", "10.0.0.1")
    assert validate_update(good("Service"), before) == ()
    moved = validate_update(before, changed("Service", "spec.clusterIP", "10.0.0.2"))
    assert {cause.field for cause in moved} == {"spec.clusterIP", "spec.clusterIPs[0]"}
    outside = {"type": "ExternalName", "externalName": "a.b"}
    assert validate_update(before, changed("Service", "spec", outside)) == ()


@pytest.mark.conformance("ConfigMap Volume, immutability", "Secrets Volume, immutability")
@pytest.mark.parametrize("kind", ["ConfigMap", "Secret"])
def test_immutable_data_cannot_change(kind: str) -> None:
    before = changed(kind, "immutable", True)
    assert validate_update(before, before) == ()
    assert {cause.field for cause in validate_update(before, good(kind))} == {"immutable"}
    data = {"data": {"new": "eA=="}, "immutable": True, "metadata": META}
    assert {cause.field for cause in validate_update(before, apply_defaults(codec.from_builtins(kind, data)))} == {
        "data"
    }


def test_node_pod_cidr_is_immutable_once_set() -> None:
    before = changed("Node", "spec.podCIDR", "10.1.0.0/24")
    assert validate_update(good("Node"), before) == ()
    assert [cause.field for cause in validate_update(before, good("Node"))] == ["spec.podCIDR"]


def test_finalizers_cannot_be_added_during_deletion() -> None:
    leaving = {**META, "deletionTimestamp": "2024-01-01T00:00:00Z", "finalizers": ["x/a"]}
    before = changed("ConfigMap", "metadata", leaving)
    more = changed("ConfigMap", "metadata", {**leaving, "finalizers": ["x/a", "x/b"]})
    fewer = changed("ConfigMap", "metadata", {**leaving, "finalizers": []})
    assert [cause.field for cause in validate_update(before, more)] == ["metadata.finalizers"]
    assert validate_update(before, fewer) == ()


def claim(**changes: Any) -> Any:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **changes}
    return apply_defaults(codec.from_builtins("PersistentVolumeClaim", {"metadata": META, "spec": spec}))


def test_a_claim_may_only_grow_once_it_is_bound() -> None:
    more = claim(resources={"requests": {"storage": "2Gi"}})
    assert [cause.field for cause in validate_update(claim(), more)] == ["spec.resources.requests.storage"]
    bound = msgspec.structs.replace(claim(), status=msgspec.structs.replace(claim().status, phase="Bound"))
    assert validate_update(bound, more) == ()
    less = claim(resources={"requests": {"storage": "1Mi"}})
    assert "less than its previous value" in validate_update(bound, less)[0].message


def test_class_and_volume_of_a_claim_may_be_filled_in_but_not_changed() -> None:
    assert validate_update(claim(), claim(storageClassName="local", volumeName="pv")) == ()
    assert [cause.field for cause in validate_update(claim(storageClassName="a"), claim(storageClassName="b"))] == [
        "spec"
    ]
    assert [cause.field for cause in validate_update(claim(), claim(accessModes=["ReadWriteMany"]))] == ["spec"]


def test_volume_source_and_node_affinity_are_immutable() -> None:
    moved = changed("PersistentVolume", "spec.local.path", "/srv/other")
    assert {cause.field for cause in validate_update(good("PersistentVolume"), moved)} == {"spec.local"}
    pinned = changed("PersistentVolume", "spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions", [])
    assert {cause.field for cause in validate_update(good("PersistentVolume"), pinned)} == {"spec.nodeAffinity"}


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"registries": [{"prefix": "https://r.lab"}]}, "spec.registries[0].prefix"),
        ({"registries": [{"mirrors": ["m.lab"]}]}, "spec.registries[0].prefix"),
        ({"registries": [{"prefix": "r.lab"}, {"prefix": "r.lab"}]}, "spec.registries[1].prefix"),
        ({"registries": [{"prefix": "r.lab", "mirrors": ["web"]}]}, "spec.registries[0].mirrors[0]"),
        ({"registries": [{"prefix": "r.lab", "caBundle": "x"}]}, "spec.registries[0].caBundle"),
        ({"registries": [{"prefix": "r.lab", "credentials": {}}]}, "spec.registries[0].credentials.name"),
        ({"images": {"parallelPulls": 0}}, "spec.images.parallelPulls"),
        ({"images": {"highThresholdPercent": 101}}, "spec.images.highThresholdPercent"),
        ({"images": {"highThresholdPercent": 50}}, "spec.images.lowThresholdPercent"),
    ],
)
def test_invalid_image_settings_name_the_field(spec: dict[str, Any], field: str) -> None:
    cluster_settings = codec.from_builtins("ClusterSettings", {"metadata": {"name": "cluster"}, "spec": spec})
    assert [cause.field for cause in validate_create(apply_defaults(cluster_settings))] == [field]


def test_a_registry_may_have_a_port_and_a_path() -> None:
    prefixes = ["docker.io", "registry.lab:5000/team/a", "localhost", "localhost:5000", "host:5000", "10.0.0.1:5000"]
    spec = {"registries": [{"prefix": prefix} for prefix in prefixes]}
    cluster_settings = codec.from_builtins("ClusterSettings", {"metadata": {"name": "cluster"}, "spec": spec})
    assert validate_create(apply_defaults(cluster_settings)) == ()
