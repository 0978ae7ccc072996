"""The API calls that add a user with a certificate. They raise API errors."""

from __future__ import annotations

import base64
import secrets
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from orchestr8.api.access.rbac import DEVELOPER_ROLE, GROUP
from orchestr8.cli.access.local_master import CERTIFICATES, client_data
from orchestr8.cli.objects.create.grants import prepare_grant
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import ApiClient
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error
from orchestr8.pki import ca, certificates, kubeconfig, signers
from orchestr8.pki.certificates import ADMIN_BINDING_PREFIX, CertificateSubject
from orchestr8.pki.files import TlsIdentity

_BINDINGS = f"/apis/{GROUP}/v1/clusterrolebindings"
_SIGNING_REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"


def new_administrator(name: str) -> CertificateSubject:
    """Each certificate gets its own group, so that a later one for the same user does not revive a revoked one."""
    return certificates.person(name, (f"orchestr8:admin:{secrets.token_hex(8)}",))


def bind_administrator(api: ApiClient, subject: CertificateSubject) -> None:
    """Add the group of a new administrator to the binding that is named after the user."""
    (group,), binding = subject.groups, ADMIN_BINDING_PREFIX + subject.name
    path = f"{_BINDINGS}/{quote(binding, safe='')}"
    member = {"kind": "Group", "apiGroup": GROUP, "name": group}
    try:
        existing = api.get(path)
    except NotFound:
        role = {"kind": "ClusterRole", "apiGroup": GROUP, "name": "cluster-admin"}
        api.request("POST", _BINDINGS, {"metadata": {"name": binding}, "roleRef": role, "subjects": [member]})
    else:
        api.request("PUT", path, {**existing, "subjects": [*(existing.get("subjects") or ()), member]})


def bind_developer(api: ApiClient, name: str, namespace: str) -> None:
    """Prepare the namespace, and bind the developer unless that is done."""
    path = f"/apis/{GROUP}/v1/namespaces/{namespace}/rolebindings"
    role = {"kind": "ClusterRole", "apiGroup": GROUP, "name": DEVELOPER_ROLE}
    member = {"kind": "User", "apiGroup": GROUP, "name": name}
    binding = {"metadata": {"generateName": "developer-"}, "roleRef": role, "subjects": [member]}
    prepare_grant(api, namespace, binding)
    if not any(each["roleRef"] == role and member in (each.get("subjects") or ()) for each in api.get(path)["items"]):
        api.request("POST", path, binding)


def request_kubeconfig(cluster: Cluster, subject: CertificateSubject, servers: tuple[str, ...]) -> dict[str, Any]:
    """Return a kubeconfig whose certificate the cluster has signed, for a caller that does not have the CA's key."""
    api, key = cluster.api, ca.new_key()
    encoded = base64.b64encode(certificates.request_for_user(key, subject)).decode()
    spec = {"request": encoded, "signerName": signers.CLIENT, "usages": ["digital signature", "client auth"]}
    request = api.request("POST", _SIGNING_REQUESTS, {"metadata": {"generateName": "kubeconfig-"}, "spec": spec}).json()
    approval = {"type": "Approved", "status": "True", "reason": "Orchestr8Kubeconfig"}
    path = f"{_SIGNING_REQUESTS}/{request['metadata']['name']}/approval"
    status = api.request("PUT", path, {**request, "status": {"conditions": [approval]}}).json()["status"]
    if "certificate" not in status:
        raise Forbidden(status["conditions"][-1]["message"])
    trusted = api.get("/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt")["data"]["ca.crt"]
    identity = TlsIdentity(trusted.encode(), base64.b64decode(status["certificate"]), ca.key_to_pem(key))
    return kubeconfig.kubeconfig_for_identity(identity, subject.name, servers or cluster.access.servers)


def record_issued(api: ApiClient, document: dict[str, Any]) -> None:
    """Record a kubeconfig's user in the cluster, so that a CA rotation can list them. Errors are ignored."""
    with suppress(Orchestr8Error):
        api.request("POST", f"{CERTIFICATES}/issued", {"certificate": client_data(document, "certificate").decode()})
