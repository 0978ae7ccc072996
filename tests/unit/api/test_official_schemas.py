"""Tests that our field annotations match Kubernetes' schemas on how lists and maps merge, and by which keys.

Clients use these annotations to build patches, and the server uses them to merge. A mismatch loses or duplicates list
items. The failure message shows the expected value, and ``fields.about`` explains how to set it.
"""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api import openapi
from tests.support.api.official_schemas import official

NOTES = {
    "x-kubernetes-list-type": "list_type",
    "x-kubernetes-list-map-keys": "map_keys",
    "x-kubernetes-map-type": "atomic",
    "x-kubernetes-patch-merge-key": "merge_key",
    "x-kubernetes-patch-strategy": "strategy",
}
# The values that apply when the annotation is absent.
SILENT = {"x-kubernetes-list-type": "atomic", "x-kubernetes-map-type": "granular"}
OURS = (
    "io.k8s.metrics.",  # a separate API that the official schemas omit
    "io.orchestr8.",
    "io.k8s.api.core.v1.NewestImage",
    "io.k8s.api.core.v1.NodeOverlay",
    "io.k8s.api.core.v1.WireGuardKey",
)


def differences(where: str, ours: dict[str, Any], theirs: dict[str, Any]) -> list[str]:
    return [
        f"{where}: {note} is {ours.get(name)!r} here, in Kubernetes {theirs.get(name)!r}"
        for name, note in NOTES.items()
        if (ours.get(name) or SILENT.get(name)) != (theirs.get(name) or SILENT.get(name))
    ]


@pytest.mark.parametrize(("group", "version"), openapi.group_versions())
def test_merge_annotations_match_the_kubernetes_schemas(group: str, version: str) -> None:
    mismatches: list[str] = []
    for name, schema in openapi.document(group, version)["components"]["schemas"].items():
        if name.startswith(OURS):
            continue
        theirs = official().get(name)
        if theirs is None:
            mismatches.append(
                f"Kubernetes has no schema {name}: if it is at home elsewhere, say so in api/openapi/names.py"
            )
            continue
        short = name.rpartition(".")[2]
        mismatches += differences(short, schema, theirs)
        stricter = set(schema.get("required", ())) - set(theirs.get("required", ()))
        mismatches += [f"{short}.{field} is optional: list it in api/openapi/schemas.py" for field in sorted(stricter)]
        for field, official_field in theirs.get("properties", {}).items():
            ours = schema["properties"].get(field)
            if ours is None:
                mismatches.append(f"{short}.{field} is missing")
            else:
                mismatches += differences(f"{short}.{field}", ours, official_field)
    assert not mismatches, "\n".join(mismatches)


def test_wrong_annotation_is_detected() -> None:
    theirs = official()["io.k8s.api.core.v1.PodSpec"]["properties"]["volumes"]
    assert differences("PodSpec.volumes", {**theirs, "x-kubernetes-patch-strategy": "merge"}, theirs) == [
        "PodSpec.volumes: strategy is 'merge' here, in Kubernetes 'merge,retainKeys'"
    ]
