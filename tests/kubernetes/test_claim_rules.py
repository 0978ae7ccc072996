"""Compare the validation of pods with resource claims, and of PVCs that change their attributes class."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kubernetes.comparison import Answer, ServerPair

MERGE = "application/merge-patch+json"
GPU = {"name": "gpu", "resourceClaimName": "a"}


def refused_fields(answer: Answer) -> list[str]:
    return [] if answer.is_success else sorted({cause["field"] for cause in answer.value["details"]["causes"]})


@pytest.mark.parametrize(
    ("claims", "uses", "is_taken"),
    [
        ([GPU, {"name": "own", "resourceClaimTemplateName": "a.b"}], [{"name": "own"}], True),
        ([GPU], [{"name": "gpu", "request": "a"}, {"name": "gpu", "request": "b"}], True),
        ([GPU, GPU], [], False),
        ([{"name": "gpu"}], [], False),
        ([{**GPU, "resourceClaimTemplateName": "a"}], [], False),
        ([{**GPU, "name": "a.b"}], [], False),
        ([{**GPU, "resourceClaimName": "A"}], [], False),
        ([{**GPU, "resourceClaimName": ""}], [], False),
        ([], [{"name": "gpu"}], False),
        ([GPU], [{"name": "gpu", "request": "a/b"}], False),
        ([GPU], [{"name": "gpu"}, {"name": "gpu", "request": "a"}], False),
        ([GPU], [{"name": "gpu", "request": "a"}, {"name": "gpu"}], False),
    ],
)
async def test_both_servers_reject_the_same_pod_claim_fields(
    both: ServerPair, claims: Any, uses: Any, is_taken: bool
) -> None:
    container = {"name": "main", "image": "web", "resources": {"claims": uses}}
    pod = {"metadata": {"name": "claiming"}, "spec": {"containers": [container], "resourceClaims": claims}}
    theirs, ours = await both.ask("POST", "/api/v1/namespaces/default/pods?dryRun=All", pod)
    assert (ours.is_success, refused_fields(ours), ours.warnings) == (is_taken, refused_fields(theirs), ())


async def test_attributes_class_changes_only_when_bound_and_cannot_be_removed(both: ServerPair) -> None:
    claims = "/api/v1/namespaces/default/persistentvolumeclaims"
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": ""}
    await both.ask("POST", claims, {"metadata": {"name": "tuned"}, "spec": spec})
    for subresource, patch, status in (
        ("", {"spec": {"volumeAttributesClassName": "fast"}}, 422),
        ("/status", {"status": {"phase": "Bound"}}, 200),
        ("", {"spec": {"volumeAttributesClassName": "fast"}}, 200),
        ("/status", {"status": {"currentVolumeAttributesClassName": "fast"}}, 200),
        ("", {"spec": {"volumeAttributesClassName": None}}, 422),
    ):
        answers = await both.ask("PATCH", f"{claims}/tuned{subresource}", patch, MERGE)
        assert [each.status for each in answers] == [status, status], patch


async def test_attributes_class_gets_its_finalizer_on_creation(both: ServerPair) -> None:
    fast = {"metadata": {"name": "fast"}, "driverName": "disks.example", "parameters": {"iops": "500"}}
    theirs, ours = await both.ask("POST", "/apis/storage.k8s.io/v1/volumeattributesclasses?dryRun=All", fast)
    assert ours.value["metadata"]["finalizers"] == theirs.value["metadata"]["finalizers"]
