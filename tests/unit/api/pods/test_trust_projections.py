"""Tests of validation for the clusterTrustBundle and podCertificate projected volume sources."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.validation.objects import validate_create
from tests.support.api.valid_objects import changed

BUNDLE = {"name": "roots", "path": "roots"}
OWN = {"signerName": "example.com/mesh", "keyType": "RSA3072", "keyPath": "key"}


def refused(*sources: dict[str, Any]) -> list[str]:
    pod = changed("Pod", "spec.volumes", [{"name": "tmp", "projected": {"sources": list(sources)}}])
    return [cause.field.removeprefix("spec.volumes[0].projected.sources") for cause in validate_create(pod)]


@pytest.mark.parametrize(
    ("source", "change", "field"),
    [
        ("clusterTrustBundle", {"name": None}, ""),
        ("clusterTrustBundle", {"signerName": "example.com/mesh"}, ""),
        ("clusterTrustBundle", {"labelSelector": {}}, ".labelSelector"),
        ("clusterTrustBundle", {"path": "/etc/roots"}, ".path"),
        ("podCertificate", {"signerName": "mesh"}, ".signerName"),
        ("podCertificate", {"keyType": "RSA1024"}, ".keyType"),
        ("podCertificate", {"keyPath": None}, ""),
        ("podCertificate", {"credentialBundlePath": "key"}, ".keyPath"),
        ("podCertificate", {"userAnnotations": {"plain": "a"}}, ".userAnnotations"),
        ("podCertificate", {"signerName": "kubernetes.io/a", "maxExpirationSeconds": 86_401}, ".maxExpirationSeconds"),
    ],
)
def test_validation_error_names_the_field(source: str, change: dict[str, Any], field: str) -> None:
    good = BUNDLE if source == "clusterTrustBundle" else OWN
    assert refused({source: good}) == []
    assert refused({source: good | change}) == [f"[0].{source}{field}"]


def test_two_sources_cannot_have_the_same_file() -> None:
    both = ({"podCertificate": OWN}, {"clusterTrustBundle": BUNDLE | {"path": "key"}})
    assert refused(*both) == ["[1].clusterTrustBundle.path"]
