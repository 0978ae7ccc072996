"""RPC methods that a node needs to serve the kubelet API: certificate issuance and client authorization.

Source: Kubernetes, "Kubelet authentication/authorization".
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.errors import Forbidden, NotFound
from orchestr8.master.access.oidc.authenticator import retry_with_keys
from orchestr8.master.apiserver.authentication import authenticate
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Request
from orchestr8.master.controllers.network.kubernetes_service import api_server_names
from orchestr8.master.nodes.sessions import node_name
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki import certificates
from orchestr8.rpc.methods import nodes as node_rpc
from orchestr8.rpc.methods.certificates import SignedCertificate
from orchestr8.rpc.service import RpcPeer, RpcService

# For each path, the Node subresources that grant access (any one is enough). Other paths require nodes/proxy.
_SUBRESOURCES = {
    "/healthz": ("healthz", "proxy"),
    "/logs": ("log",),
    "/metrics": ("metrics",),
    "/pods": ("pods", "proxy"),
    "/stats": ("stats",),
}


def kubelet_access_service(deps: ApiDeps) -> RpcService:
    """Return the RPC service. A node can only make requests about itself."""

    async def certificate(peer: RpcPeer, params: node_rpc.KubeletCertificateParams) -> SignedCertificate:
        node = deps.store.view().get(Node, "", node_name(peer))
        if node is None:
            raise NotFound(f"node {node_name(peer)} is not registered: register first")
        key = certificates.read_request(params.csr_pem).public_key
        reserved = {"localhost", *deps.masters.host_names(), *api_server_names(deps.service_cidr)}
        reserved.update(cluster_settings(deps.store.view()).spec.api.hosts)
        names = server_names(node, peer.address.rpartition(":")[0].strip("[]"), reserved)
        subject = certificates.kubelet_server(node.metadata.name, names)
        signed = certificates.issue(deps.trust.authorities.server, key, subject, deps.clock.now())
        return SignedCertificate(certificate_pem=signed, ca_pem=deps.trust.authorities.bundle_pem)

    async def authorize(peer: RpcPeer, query: node_rpc.KubeletClient) -> None:
        node = node_name(peer)
        await deps.store.read_barrier()
        request = Request("GET", "", headers={"authorization": query.authorization}, certificate=query.certificate)
        identity = await retry_with_keys(lambda: authenticate(request, deps.verifier, deps.is_master, deps.trust))
        view = deps.store.view()
        subresources = _SUBRESOURCES.get(query.path, ("proxy",))
        if not any(
            is_allowed(identity, Attributes("get", "", "nodes", each, name=node), view) for each in subresources
        ):
            needed = " ".join(subresources)
            raise Forbidden(f"Forbidden (user={identity.user}, verb=get, resource=nodes, subresource(s)=[{needed}])")

    return RpcService(
        node_rpc.KUBELET_CERTIFICATE.handled_by(certificate), node_rpc.KUBELET_AUTHORIZE.handled_by(authorize)
    )


def server_names(node: Node, source: str, reserved: Collection[str]) -> tuple[str, ...]:
    """Return the names allowed in the node's certificate, so that it cannot impersonate a master or another host.

    Node addresses are self-reported, so only the source address of the connection (``source``) is trusted. All
    addresses are trusted for a node on this master's own host. ``reserved`` holds the names that masters use.
    """
    name = node.metadata.name
    if _is_address(source) and ipaddress.ip_address(source).is_loopback:
        return (*node.internal_addresses, name)
    verified = tuple(each for each in node.internal_addresses if each == source)
    return verified if name in reserved or _is_address(name) else (*verified, name)


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
