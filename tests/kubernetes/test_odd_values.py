"""Tests of unusable values that Kubernetes accepts."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from tests.kubernetes.comparison import MERGE, ServerPair, collection_path, unknown_differences
from tests.support.api.valid_objects import changed_json
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
ODD_VALUES = (
    ("Pod", "spec.terminationGracePeriodSeconds", 2**62),
    ("Job", "spec.activeDeadlineSeconds", 2**62),
    ("CronJob", "spec.startingDeadlineSeconds", 2**62),
    ("CronJob", "spec.jobTemplate.metadata", {"labels": {"chart": "a-1+2"}}),
    ("Deployment", "spec.template.metadata.finalizers", ["/a"]),
    ("StatefulSet", "spec.volumeClaimTemplates", [CLAIM, CLAIM]),
    ("EndpointSlice", "ports", [{"port": 70_000}]),
    ("PersistentVolume", "spec.local.path", "mnt/disk"),
    ("EndpointSlice", "ports", [{"port": 0}]),
    ("LimitRange", "spec.limits", [{"type": "Container", "min": {"cpu": "-1"}}]),
    ("Pod", "spec.securityContext", {"seccompProfile": {"type": "Localhost", "localhostProfile": ""}}),
    ("Pod", "spec.resources", {"limits": {"memory": "1Gi"}}),
    ("Service", "spec.loadBalancerIP", "010.1.2.3"),
    ("CSIStorageCapacity", "maximumVolumeSize", "-1"),
)


def odd(kind: str, path: str, value: Any) -> tuple[str, Any]:
    """Return the dry-run create path and an otherwise valid object that has this value."""
    body = changed_json(kind, path, value) | {"metadata": {"name": "odd"}}
    return f"{collection_path(kinds.by_name(kind))}?dryRun=All", body


async def test_odd_values_are_accepted_as_in_kubernetes(both: ServerPair) -> None:
    for kind, path, value in ODD_VALUES:
        theirs, ours = await both.ask("POST", *odd(kind, path, value))
        assert theirs.is_success, theirs.value
        assert not unknown_differences(kind, theirs, ours), path


@pytest.mark.parametrize("is_sidecar", [False, True])
async def test_pod_level_requests_default_to_peak_container_requests(both: ServerPair, is_sidecar: bool) -> None:
    first, main = ({"name": name, "image": "a:1", "resources": {"requests": {"cpu": "200m"}}} for name in ("a", "b"))
    first |= {"restartPolicy": "Always"} if is_sidecar else {}
    body = pod(initContainers=[first], containers=[main], resources={"limits": {"memory": "1Gi"}})
    theirs, ours = (each.value["spec"]["resources"] for each in await both.ask("POST", f"{PODS}?dryRun=All", body))
    assert ours == theirs and ours["requests"]["cpu"] == ("400m" if is_sidecar else "200m")


async def test_pod_stored_with_fewer_requests_can_be_labelled() -> None:
    api, whole = Api(), {"limits": {"memory": "1Gi"}, "requests": {"memory": "1Gi"}}
    main = {"name": "a", "image": "a:1", "resources": {"requests": {"cpu": "200m"}}}
    made = await api.request("POST", f"{PODS}?dryRun=All", pod("stored", containers=[main], resources=whole))
    api.store.put(codec.from_builtins("Pod", made | {"spec": made["spec"] | {"resources": whole}}))
    labelled = await api.request("PATCH", f"{PODS}/stored", {"metadata": {"labels": {"a": "b"}}}, content_type=MERGE)
    assert labelled["spec"]["resources"] == whole


async def test_negative_grace_period_becomes_one_second(both: ServerPair) -> None:
    await both.ask("POST", PODS, pod("hurried", nodeName="w1"))
    answers = await both.ask("DELETE", f"{PODS}/hurried?gracePeriodSeconds=-1")
    await both.ask("DELETE", f"{PODS}/hurried?gracePeriodSeconds=0")
    assert [each.value["metadata"]["deletionGracePeriodSeconds"] for each in answers] == [1, 1]


@pytest.mark.parametrize("policy", ["SingleStack", "PreferDualStack", "RequireDualStack"])
@pytest.mark.parametrize("family", ["IPv4", "IPv6"])
async def test_a_headless_service_without_a_selector_may_have_any_family(
    both: ServerPair, policy: str, family: str
) -> None:
    spec = {"clusterIP": "None", "ipFamilyPolicy": policy, "ipFamilies": [family]}
    theirs, ours = await both.ask("POST", *odd("Service", "spec", spec))
    assert ours.is_success and ours.value["spec"] == theirs.value["spec"]


async def test_duplicate_owner_reference_is_stored_once(both: ServerPair) -> None:
    path = collection_path(kinds.by_name("ConfigMap"))
    owner = {"apiVersion": "v1", "kind": "Secret", "name": "a", "uid": "1", "controller": True}
    other = {**owner, "controller": False}
    body = {"metadata": {"name": "twice-owned", "ownerReferences": [owner, other, owner]}}
    for method, place in (("POST", path), ("PUT", f"{path}/twice-owned")):
        theirs, ours = await both.ask(method, place, body)
        assert ours.value["metadata"]["ownerReferences"] == [owner, other]
        assert not unknown_differences("ConfigMap", theirs, ours)
    await both.ask("DELETE", f"{path}/twice-owned")
