"""Compare the responses to create, duplicate create, update and delete with kube-apiserver's."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api import kinds
from tests.kubernetes.comparison import MERGE, Answer, ServerPair, collection_path, unknown_differences
from tests.kubernetes.manifests import MANIFESTS, Manifest, good

# Excludes kinds whose objects would affect other tests' requests. test_odd_objects.py covers those with dry runs.
PLAIN = (
    *("ClusterRole", "ClusterRoleBinding", "ControllerRevision", "CronJob", "DaemonSet", "EndpointSlice", "Endpoints"),
    *("Event", "Ingress", "IngressClass", "Namespace", "PersistentVolume", "Pod", "PodTemplate", "PriorityClass"),
    *("ReplicaSet", "ReplicationController", "Role", "RoleBinding", "RuntimeClass", "ServiceAccount", "StorageClass"),
)
ALL: dict[str, Manifest] = MANIFESTS | {f"plain-{kind.lower()}": good(kind) for kind in PLAIN}


@pytest.mark.parametrize("name", ALL)
async def test_object_lifecycle_matches_kubernetes(both: ServerPair, name: str) -> None:
    manifest = ALL[name]
    path = collection_path(kinds.by_name(manifest.kind))
    body = {**manifest.body, "metadata": {**manifest.body["metadata"], "name": name}}
    differences: list[str] = []

    async def compare(method: str, *request: Any) -> Answer:
        theirs, ours = await both.ask(method, *request)
        differences.extend(f"{method} {each}" for each in unknown_differences(manifest.kind, theirs, ours))
        return theirs

    assert (await compare("POST", path, body)).is_success
    await compare("POST", path, body)
    for change in manifest.changes:
        await compare("PATCH", f"{path}/{name}/{change.subresource}".rstrip("/"), change.patch, change.content_type)
    if (await compare("DELETE", f"{path}/{name}")).value["metadata"].get("finalizers"):
        await compare("PATCH", f"{path}/{name}", {"metadata": {"finalizers": None}}, MERGE)
    await compare("GET", f"{path}/{name}")
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("name", ["old-class", "plain-endpoints"])
async def test_deprecated_usage_is_accepted_with_a_warning(both: ServerPair, name: str) -> None:
    manifest = ALL[name]
    body = {**manifest.body, "metadata": {**manifest.body["metadata"], "name": f"{name}-warned"}}
    theirs, ours = await both.ask("POST", f"{collection_path(kinds.by_name(manifest.kind))}?dryRun=All", body)
    assert theirs.warnings and ours.warnings == theirs.warnings


def test_comparison_detects_every_type_of_difference() -> None:
    taken = Answer(201, (), {"spec": {"a": [{}]}})
    for ours, line in (
        (Answer(422, (), {"message": "no"}), "refused: no"),
        (Answer(200, (), taken.value), "status 201 in Kubernetes, 200 here: None"),
        (Answer(201, ("odd",), taken.value), "only we warn: odd"),
        (Answer(201, (), {"spec": {"a": [{"b": 0}]}}), "spec.a[0].b is None in Kubernetes, 0 here"),
        (Answer(201, (), {}), "spec is {'a': [{}]} in Kubernetes, None here"),
    ):
        assert unknown_differences("Pod", taken, ours) == [f"Pod: {line}"]
