"""The collection path and a valid example object of every kind."""

from __future__ import annotations

import copy
from typing import Any

from orchestr8.api.kinds import by_name
from tests.support import pod_signer
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.certificates import asks
from tests.support.apiserver.fakes import AUTHORITY

MERGE = "application/merge-patch+json"


def path_of(kind: str, *, everywhere: bool = False) -> str:
    kind_info = by_name(kind)
    root = f"/apis/{kind_info.api_version}" if kind_info.group else f"/api/{kind_info.version}"
    return f"{root}/{'namespaces/default/' if kind_info.namespaced and not everywhere else ''}{kind_info.plural}"


def example(kind: str, name: str = "", labels: dict[str, str] | None = None) -> dict[str, Any]:
    """Return a valid object of that kind, with another name if one is given."""
    body = {"apiVersion": by_name(kind).api_version, "kind": kind, **copy.deepcopy(GOOD[kind])}
    body["metadata"] = {**body["metadata"], "labels": labels or {}} | ({"name": name} if name else {})
    if kind == "CertificateSigningRequest":
        body["spec"] = asks()["spec"]
    if kind == "ClusterTrustBundle":
        body["spec"]["trustBundle"] = AUTHORITY.certificate_pem.decode()
    if kind == "PodCertificateRequest":
        body["spec"]["stubPKCS10Request"] = pod_signer.stub_request()
    if kind == "CustomResourceDefinition" and name:  # a CRD's name consists of its plural and group
        body["spec"]["names"] = {"plural": name.partition(".")[0], "kind": name.partition(".")[0].title()}
    return body


CONDITIONS = {"conditions": [{"type": "Told", "status": "True", "reason": "Test", "message": "by a test"}]}
TIMED = {"conditions": [CONDITIONS["conditions"][0] | {"lastTransitionTime": "2026-01-01T00:00:00Z"}]}
