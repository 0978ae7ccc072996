"""Tests of validation and authorization for ClusterTrustBundles and PodCertificateRequests."""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest

from orchestr8.pki import ca
from tests.support import pod_signer
from tests.support.apiserver.certificates import ANN, GROUP, RBAC
from tests.support.apiserver.every_kind import MERGE, example, path_of
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.apiserver.local_api import Api

BUNDLES, REQUESTS = path_of("ClusterTrustBundle"), path_of("PodCertificateRequest")
ROOT = AUTHORITY.certificate_pem.decode()
SIGNER = "example.com/mesh"


async def allow_ann(api: Api, name: str, *rules: dict[str, Any]) -> None:
    named = {"metadata": {"name": name}}
    await api.request(
        "POST", f"{RBAC}/clusterroles", named | {"rules": [each | {"apiGroups": [GROUP]} for each in rules]}
    )
    binding = {"roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [{"kind": "User", "name": "ann"}]}
    await api.request("POST", f"{RBAC}/clusterrolebindings", named | binding)


async def test_trust_bundle_accepts_only_ca_certificates(api: Api) -> None:
    request = await api.request("POST", REQUESTS, example("PodCertificateRequest"))
    leaf = pod_signer.issue(AUTHORITY, request, api.deps.clock.now())["certificateChain"]
    for text, why in (
        ("", "at least one PEM certificate"),
        (ROOT + ROOT, "duplicate trust anchor"),
        (ROOT + leaf, "entry 1 does not have the CA bit set"),
        (ROOT + ca.key_to_pem(ca.new_key()).decode(), "only CERTIFICATE blocks"),
    ):
        answer = await api.call("POST", BUNDLES, {"metadata": {"name": "a"}, "spec": {"trustBundle": text}})
        assert answer.status == 422 and why in answer.value["message"]
    await api.request("POST", BUNDLES, {"metadata": {"name": "a"}, "spec": {"trustBundle": f"our root\n{ROOT}"}})


@pytest.mark.parametrize(
    ("name", "signer", "status"),
    [("example.com:mesh:a", SIGNER, 201), ("a", SIGNER, 422), ("example.com:mesh:a", "", 422), ("mesh:a", "mesh", 422)],
)
async def test_a_bundle_is_named_after_its_signer(api: Api, name: str, signer: str, status: int) -> None:
    body = {"metadata": {"name": name}, "spec": {"trustBundle": ROOT, "signerName": signer}}
    assert (await api.call("POST", BUNDLES, body)).status == status


async def test_attesting_and_signing_require_signer_permission(api: Api) -> None:
    await allow_ann(
        api, "write", {"resources": ["clustertrustbundles", "podcertificaterequests/status"], "verbs": ["*"]}
    )
    bundle = {"metadata": {"name": "example.com:mesh:a"}, "spec": {"trustBundle": ROOT, "signerName": SIGNER}}
    request = await api.request("POST", REQUESTS, example("PodCertificateRequest"))
    issued = {"status": pod_signer.issue(AUTHORITY, request, api.deps.clock.now())}

    async def attempt() -> list[int]:
        attested = await api.call("POST", BUNDLES, bundle, who=ANN)
        signed = await api.call("PATCH", f"{REQUESTS}/web/status", issued, content_type=MERGE, who=ANN)
        return [attested.status, signed.status]

    assert await attempt() == [403, 403]
    await allow_ann(api, "sign", {"resources": ["signers"], "resourceNames": [SIGNER], "verbs": ["attest", "sign"]})
    assert await attempt() == [201, 200]


async def test_issued_certificate_must_match_the_request_and_is_immutable(api: Api) -> None:
    body, now = example("PodCertificateRequest"), api.deps.clock.now()
    unsigned = body | {"spec": body["spec"] | {"stubPKCS10Request": "eA=="}}
    assert "spec.stubPKCS10Request" in (await api.call("POST", REQUESTS, unsigned)).value["message"]
    request = await api.request("POST", REQUESTS, body)
    good = pod_signer.issue(AUTHORITY, request, now)

    async def answer(status: dict[str, Any]) -> str:
        patched = await api.call("PATCH", f"{REQUESTS}/web/status", {"status": status}, content_type=MERGE)
        return str(patched.value.get("message", ""))

    def issued(**spec: Any) -> dict[str, Any]:
        return pod_signer.issue(AUTHORITY, request | {"spec": request["spec"] | spec}, now)

    assert "requested public key" in await answer(issued(stubPKCS10Request=pod_signer.stub_request()))
    assert "3600 to 86400 seconds" in await answer(issued(maxExpirationSeconds=86_401))
    assert "within 5 minutes" in await answer(pod_signer.issue(AUTHORITY, request, now - dt.timedelta(hours=1)))
    assert "must match the first" in await answer(issued(maxExpirationSeconds=7_200) | {"notAfter": good["notAfter"]})
    assert "Issued condition" in await answer(good | {"conditions": []})
    assert await answer(good) == ""
    assert "immutable" in await answer(issued(maxExpirationSeconds=7_200))
