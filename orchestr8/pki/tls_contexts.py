"""Builds TLS contexts from PEM. RPC uses only TLS 1.3; the API also accepts TLS 1.2.

Both servers request a client certificate but also accept clients without one: the API supports bearer tokens, and the
RPC server lets new hosts join.
"""

from __future__ import annotations

import os
import ssl

from orchestr8.pki.files import TlsIdentity
from orchestr8.util.descriptors import closing_fd

_ALPN_RPC = ["orchestr8-rpc/1"]


def rpc_server(identity: TlsIdentity) -> ssl.SSLContext:
    context = _server(identity)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.num_tickets = 0  # disable resumption, so that every connection presents its certificate
    context.set_alpn_protocols(_ALPN_RPC)
    return context


def rpc_client(ca_pem: bytes, identity: TlsIdentity | None = None) -> ssl.SSLContext:
    """Return a context for RPC calls. Without an identity, only public methods may be called."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_verify_locations(cadata=ca_pem.decode("ascii"))
    context.set_alpn_protocols(_ALPN_RPC)
    if identity is not None:
        reload(context, identity)
    return context


def rpc_client_unverified() -> ssl.SSLContext:
    """Return a context that trusts every server.

    Use it only to fetch the CA's certificate, which is then compared with the hash in a join token.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(_ALPN_RPC)
    return context


def api_server(identity: TlsIdentity) -> ssl.SSLContext:
    context = _server(identity)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.num_tickets = 1  # halves the cost of a client's next handshake; peer_certificate checks the expiry
    context.set_alpn_protocols(["http/1.1"])
    return context


def _server(identity: TlsIdentity) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_OPTIONAL
    context.load_verify_locations(cadata=identity.ca_pem.decode("ascii"))
    context.options |= ssl.OP_NO_RENEGOTIATION
    reload(context, identity)
    return context


def reload(context: ssl.SSLContext, identity: TlsIdentity) -> None:
    """Present the identity's certificate on new connections of ``context``.

    ``load_cert_chain`` accepts only paths. It is given a memfd, so that the key is never written to a temporary file.
    """
    with closing_fd(os.memfd_create("identity", os.MFD_CLOEXEC)) as descriptor:
        os.write(descriptor, identity.certificate_pem + identity.key_pem)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
