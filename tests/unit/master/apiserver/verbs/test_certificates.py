"""Tests of CertificateSigningRequests: approval, signing, and rejection of administrator or master identities."""

from __future__ import annotations

import base64
import datetime as dt
from typing import Any

import pytest
from cryptography import x509
from cryptography.x509.oid import NameOID

from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.cluster.api_settings import ApiSettings
from orchestr8.api.cluster.node import Node, NodeAddress, NodeStatus
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup.expiry import CertificateRequests
from orchestr8.pki import ca, certificates
from orchestr8.store.command import Key
from tests.support.apiserver.certificates import (
    ANN,
    APPROVED,
    CLIENT,
    GROUP,
    KUBELET,
    PATH,
    RBAC,
    REQUESTS,
    SERVING,
    asks,
)
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.apiserver.local_api import Api


async def decided(api: Api, condition: dict[str, Any]) -> Any:
    made = await api.request("GET", f"{PATH}/r")
    made["status"] = {"conditions": [condition]}
    return await api.call("PUT", f"{PATH}/r/approval", made)


@pytest.mark.conformance("CertificateSigningRequest API")
async def test_approved_request_is_signed_at_once_with_the_requested_lifetime(api: Api) -> None:
    made = await api.request("POST", PATH, asks("jo", "devs", "ops", expirationSeconds=3600))
    assert made["spec"]["username"] == "kubernetes-admin"
    status = (await decided(api, APPROVED)).value["status"]
    pem = base64.b64decode(status["certificate"])
    certificate = x509.load_pem_x509_certificate(pem)
    assert ca.is_issued_by(AUTHORITY.certificate, certificate)
    groups = [each.value for each in certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)]
    assert (certificates.read(pem).name, groups) == ("jo", ["devs", "ops"])
    assert certificate.not_valid_after_utc - api.deps.clock.now() <= dt.timedelta(hours=1)
    assert (await decided(api, {"type": "Denied", "status": "True"})).status == 422


async def test_certificate_is_backdated_by_five_minutes(api: Api) -> None:
    await api.request("POST", PATH, asks(expirationSeconds=3600))
    issued = certificates.read(base64.b64decode((await decided(api, APPROVED)).value["status"]["certificate"]))
    assert issued.not_after - issued.not_before == dt.timedelta(minutes=65)


async def test_a_denied_request_is_not_signed(api: Api) -> None:
    await api.request("POST", PATH, asks())
    status = (await decided(api, {"type": "Denied", "status": "True"})).value["status"]
    assert "certificate" not in status and status["conditions"][0]["type"] == "Denied"


@pytest.mark.parametrize(
    ("verb", "signer", "asked", "status"),
    [
        ("approve", CLIENT, CLIENT, 200),
        ("approve", "kubernetes.io/*", CLIENT, 200),
        ("approve", KUBELET, CLIENT, 403),
        ("sign", CLIENT, CLIENT, 403),
        ("approve", "", CLIENT, 403),
        ("sign", "example.com/own", "example.com/own", 200),
        ("sign", "example.com/*", "example.com/own", 200),
        ("approve", "example.com/own", "example.com/own", 200),
        ("sign", "other.com/*", "example.com/own", 403),
    ],
)
async def test_approving_or_signing_requires_permission_for_the_signer(
    api: Api, verb: str, signer: str, asked: str, status: int
) -> None:
    """Permission to update the request is not enough, and each verb allows only its own kind of write."""
    rules = [
        {"verbs": ["get", "update"], "apiGroups": [GROUP], "resources": [f"{REQUESTS}/approval", f"{REQUESTS}/status"]}
    ]
    if signer:
        rules.append({"verbs": [verb], "apiGroups": [GROUP], "resources": ["signers"], "resourceNames": [signer]})
    await api.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": "ann"}, "rules": rules})
    subject = {"kind": "User", "name": "ann"}
    bound = {"metadata": {"name": "ann"}, "roleRef": {"kind": "ClusterRole", "name": "ann"}, "subjects": [subject]}
    await api.request("POST", f"{RBAC}/clusterrolebindings", bound)
    made = await api.request("POST", PATH, asks(signer=asked))
    if verb == "sign" and asked != CLIENT:
        made["status"] = {"certificate": made["spec"]["request"]}
        answer = await api.call("PUT", f"{PATH}/r/status", made, who=ANN)
    else:
        made["status"] = {"conditions": [APPROVED]}
        answer = await api.call("PUT", f"{PATH}/r/approval", made, who=ANN)
    assert answer.status == status, answer.value


NODE = "system:node:w1"


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (asks("eve", "system:masters"), 403),
        (asks("eve", "devs", "system:masters-internal"), 403),
        (asks(NODE, "system:nodes"), 403),
        (asks(usage="server auth"), 403),
        (asks(NODE, "system:nodes", signer=KUBELET), 201),
        (asks("jo", "system:nodes", signer=KUBELET), 403),
        (asks(NODE, "system:nodes", "system:masters", signer=KUBELET), 403),
        (asks(NODE, "system:nodes", signer=KUBELET, host="w1"), 403),
        (asks(NODE, "system:nodes", signer=SERVING, usage="server auth", host="w1"), 201),
        (asks(NODE, "system:nodes", signer=SERVING, usage="server auth"), 403),
        (asks(NODE, "system:nodes", signer=SERVING, usage="server auth", host="kubernetes"), 403),
        (asks("eve", "system:masters", signer="example.com/own"), 201),
        (asks(request="eA=="), 422),
        (asks(expirationSeconds=599), 422),
        (asks(signerName="own"), 422),
    ],
)
async def test_each_signer_has_its_rules(api: Api, request_: dict[str, Any], status: int) -> None:
    api.store.put(Node(metadata=ObjectMeta(name="w1", uid="uid-w1")))
    answer = await api.call("POST", PATH, request_)
    assert answer.status == status, answer.value


@pytest.mark.parametrize(
    ("address", "status"),
    [
        ("10.0.0.7", 201),
        ("10.0.0.1", 403),  # a master's address
        ("10.0.0.8", 403),  # another node also claims this address
        ("10.0.0.9", 403),  # the floating API address
        ("127.0.0.1", 403),
        ("10.96.0.1", 403),
        ("m1", 403),
        ("web.default.svc", 403),
    ],
)
async def test_serving_certificate_is_limited_to_the_nodes_own_addresses(api: Api, address: str, status: int) -> None:
    spec = ClusterSettingsSpec(api=ApiSettings(address="10.0.0.9"))
    api.store.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=spec))
    for name, node_ip in (("w1", address), ("w2", "10.0.0.8")):
        node_status = NodeStatus(addresses=(NodeAddress(type="InternalIP", address=node_ip),))
        api.store.put(Node(metadata=ObjectMeta(name=name, uid=f"uid-{name}"), status=node_status))
    answer = await api.call("POST", PATH, asks(NODE, "system:nodes", signer=SERVING, usage="server auth", host=address))
    assert answer.status == status, answer.value


async def test_approve_permission_covers_neither_signing_nor_other_signers(api: Api) -> None:
    rights = "/apis/rbac.authorization.k8s.io/v1"
    group = "certificates.k8s.io"
    requests = [f"certificatesigningrequests{sub}" for sub in ("", "/approval", "/status")]
    rules = [
        {"apiGroups": [group], "resources": requests, "verbs": ["*"]},
        {"apiGroups": [group], "resources": ["signers"], "resourceNames": ["example.com/*"], "verbs": ["approve"]},
    ]
    await api.request("POST", f"{rights}/clusterroles", {"metadata": {"name": "r"}, "rules": rules})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "r"}
    eve = {"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "eve"}
    body = {"metadata": {"name": "r"}, "roleRef": role, "subjects": [eve]}
    await api.request("POST", f"{rights}/clusterrolebindings", body)

    async def written(signer: str, subresource: str, **status: Any) -> int:
        made = await api.request("POST", PATH, asks(signer=signer), who=ClientCertificate("eve"))
        answer = await api.call(
            "PUT", f"{PATH}/r/{subresource}", {**made, "status": status}, who=ClientCertificate("eve")
        )
        await api.request("DELETE", f"{PATH}/r")
        return answer.status

    assert await written("example.com/own", "approval", conditions=[APPROVED]) == 200
    assert await written(CLIENT, "approval", conditions=[APPROVED]) == 403
    assert await written("example.com/own", "status", certificate="eA==") == 403
    assert await written("example.com/own", "status", conditions=[APPROVED]) == 403


async def test_requests_are_deleted_an_hour_after_the_decision(api: Api) -> None:
    await api.request("POST", PATH, asks())
    await decided(api, APPROVED)
    key, now = Key("CertificateSigningRequest", "", "r"), api.deps.clock.now()
    assert api.store.view().get(CertificateSigningRequest, "", "r") is not None
    for minutes, gone in ((59, False), (61, True)):
        moment = Moment(now + dt.timedelta(minutes=minutes), 0.0)
        assert bool(CertificateRequests.decide(api.store.view(), key, moment).writes) == gone
