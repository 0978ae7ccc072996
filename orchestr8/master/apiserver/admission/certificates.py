"""Admission of CertificateSigningRequests: the requester, approval, signing, and the signer's rules.

The server fills in the requester. A request that its signer would never sign is rejected immediately. Approving or
signing requires permission to do so for the request's signer.

Source: Kubernetes, "Certificates and Certificate Signing Requests" (authorization).
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Any

import msgspec

from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.errors import BadRequest, Cause, Forbidden, Invalid
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.admission.context import AdmissionContext
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki import signers
from orchestr8.store.view import View
from orchestr8.util.addresses import is_routable_unicast

DECISIONS = ("Approved", "Denied")


def with_requester(obj: Any, identity: Identity) -> Any:
    """Set the requester of a CertificateSigningRequest. Return any other object unchanged."""
    if not isinstance(obj, CertificateSigningRequest):
        return obj
    spec = msgspec.structs.replace(
        obj.spec,
        username=identity.user,
        uid=identity.uid or None,
        groups=identity.groups,
        extra=dict(identity.extra),
    )
    return msgspec.structs.replace(obj, spec=spec)


def may_use_signer(verb: str, signer: str, identity: Identity, view: View) -> bool:
    """Return whether the identity may ``verb`` (approve, sign or attest) for the signer or its whole domain."""
    return any(
        is_allowed(identity, Attributes(verb, "certificates.k8s.io", "signers", name=name), view)
        for name in (signer, f"{signer.partition('/')[0]}/*")
    )


def check_signer(verb: str, request: CertificateSigningRequest, identity: Identity, view: View) -> None:
    """Raise Forbidden unless the identity may approve or sign the request."""
    signer = request.spec.signer_name
    if may_use_signer(verb, signer, identity, view):
        return
    raise Forbidden(
        f'certificatesigningrequests.certificates.k8s.io "{request.metadata.name}" is forbidden: user not permitted to'
        f' {verb} requests with signerName "{signer}"'
    )


def check_signing(
    old: CertificateSigningRequest, new: CertificateSigningRequest, identity: Identity, view: View
) -> None:
    """Check a signer's status update. Raises Forbidden."""
    if any(find_condition(old, each) != find_condition(new, each) for each in DECISIONS):
        raise Forbidden("status.conditions: use the /approval subresource to approve or deny a request")
    if new.status != old.status:
        check_signer("sign", new, identity, view)


def check_signable(request: CertificateSigningRequest, view: View, context: AdmissionContext) -> None:
    """Raise Invalid if the request cannot be signed, or Forbidden if it violates a built-in signer's rules."""
    spec = request.spec
    try:
        if spec.signer_name in signers.SIGNERS:
            signers.check(spec.signer_name, spec.request, spec.usages)
            if spec.signer_name == signers.KUBELET_SERVING:
                _check_own_names(spec.request, view, context)
        else:
            signers.read(spec.request)
    except BadRequest as error:
        raise Invalid(error.message, (Cause("spec.request", error.message),)) from error


def _check_own_names(pem: bytes, view: View, context: AdmissionContext) -> None:
    """Reject a serving certificate for names or addresses that do not belong exclusively to the requesting node.

    A node with a certificate for a master's name could impersonate the API server to any client that trusts the CA.
    Node addresses are self-reported, so an address only counts if no other node reports it.
    """
    common_name, requested = signers.served_as(pem)
    name = common_name.removeprefix(signers.NODE)
    services = context.current_ranges(view).networks.values()
    reported = {node.metadata.name: {each.address for each in node.status.addresses} for node in view.list(Node)}
    own = {name} if name in reported else set()
    own |= {each for each in reported.pop(name, ()) if _is_host_address(each, services)}.difference(*reported.values())
    own -= set(cluster_settings(view).spec.api.hosts)
    if foreign_names := sorted(set(requested) - (own - context.master_addresses_fn())):
        raise Forbidden(
            f"{signers.KUBELET_SERVING}: these names and addresses do not belong exclusively to node {name}: "
            f"{', '.join(foreign_names)}"
        )


def _is_host_address(address: str, services: Iterable[IPv4Network | IPv6Network]) -> bool:
    try:
        parsed = ip_address(address)
    except ValueError:
        return False  # a DNS name can resolve to anything
    return is_routable_unicast(parsed) and not any(parsed in network for network in services)
