"""Serve what a node needs to offer the kubelet's API on its own port: a certificate, and who may ask for what.

    kubelet.certificate   {csr_pem}                                            -> {certificate_pem, ca_pem}
    kubelet.authorize     {path, authorization, certificate}                   -> {}, Unauthenticated or Forbidden

Source: Kubernetes, "Kubelet authentication/authorization".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection
from typing import Any

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.errors import Forbidden, NotFound
from orchestr8.master.apiserver.authentication import authenticate
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import ClientCertificate, Request
from orchestr8.master.kubernetes_service import api_server_names
from orchestr8.master.nodes.sessions import node_name
from orchestr8.pki import certificates
from orchestr8.rpc.service import NODES, RpcPeer, RpcService

# The subresources of a Node of which one must be allowed; every other path needs nodes/proxy.
_SUBRESOURCES = {
    "/healthz": ("healthz", "proxy"),
    "/logs": ("log",),
    "/metrics": ("metrics",),
    "/pods": ("pods", "proxy"),
    "/stats": ("stats",),
}


class _CertificateParams(msgspec.Struct, frozen=True):
    csr_pem: bytes


class _AuthorizeParams(msgspec.Struct, frozen=True):
    """Hold the first part of the path, the client's Authorization header, and what its certificate says."""

    path: str
    authorization: str = ""
    certificate: ClientCertificate | None = None


def kubelet_access_service(deps: ApiDeps) -> RpcService:
    """Return the two methods; a node can only ask about itself."""

    async def certificate(peer: RpcPeer, params: Any) -> dict[str, bytes]:
        node = deps.store.view().get(Node, "", node_name(peer))
        if node is None:
            raise NotFound(f"node {node_name(peer)} is not registered: register first")
        key = certificates.read_request(msgspec.convert(params, _CertificateParams).csr_pem).public_key
        reserved = {"localhost", *deps.masters.host_names(), *api_server_names(deps.service_cidr)}
        names = server_names(node, peer.address.rpartition(":")[0].strip("[]"), reserved)
        subject = certificates.kubelet_server(node.metadata.name, names)
        signed = certificates.issue(deps.trust.authorities.server, key, subject, deps.clock.now())
        return {"certificate_pem": signed, "ca_pem": deps.trust.authorities.bundle_pem}

    async def authorize(peer: RpcPeer, params: Any) -> dict[str, Any]:
        node, asked = node_name(peer), msgspec.convert(params, _AuthorizeParams)
        await deps.store.read_barrier()
        request = Request("GET", "", headers={"authorization": asked.authorization}, certificate=asked.certificate)
        identity, view = authenticate(request, deps.verifier, deps.is_master, deps.trust), deps.store.view()
        subresources = _SUBRESOURCES.get(asked.path, ("proxy",))
        if not any(
            is_allowed(identity, Attributes("get", "", "nodes", each, name=node), view) for each in subresources
        ):
            needed = " ".join(subresources)
            raise Forbidden(f"Forbidden (user={identity.user}, verb=get, resource=nodes, subresource(s)=[{needed}])")
        return {}

    return RpcService({"kubelet.certificate": certificate, "kubelet.authorize": authorize}, roles=(NODES,))


def server_names(node: Node, source: str, reserved: Collection[str]) -> tuple[str, ...]:
    """Return what the node's certificate may name, so that it cannot pose as a master or as another host.

    A node says its addresses itself. So only the one counts that its connection comes from, ``source``; all count for
    a node on this master's own host. ``reserved`` are the names under which masters serve.
    """
    name = node.metadata.name
    if _is_address(source) and ipaddress.ip_address(source).is_loopback:
        return (*node.internal_addresses, name)
    proven = tuple(each for each in node.internal_addresses if each == source)
    return proven if name in reserved or _is_address(name) else (*proven, name)


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
