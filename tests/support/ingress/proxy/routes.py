"""Builders of proxy routes and certificates."""

from __future__ import annotations

import datetime as dt

from cryptography import x509

from orchestr8.master.ingress.routes.model import (
    Certificate,
    HostPattern,
    Listener,
    Match,
    Rule,
    RuleBackend,
    VirtualHost,
)
from orchestr8.pki import ca, certificates

HTTP, HTTPS = 8080, 8443
AUTHORITY = ca.create(dt.datetime.now(dt.UTC))
TRUST = AUTHORITY.certificate_pem.decode()


def certificate(name: str, *hosts: str, authority=AUTHORITY, key=None) -> Certificate:
    key = key or ca.new_key()
    subject = certificates.CertificateSubject(name, "", serves=True, addresses=hosts or (name,))
    chain = certificates.issue(authority, key.public_key(), subject, dt.datetime.now(dt.UTC))
    return Certificate(secret=f"shop/{name}", chain=chain.decode(), key=ca.key_to_pem(key).decode())


def shown(proxy, server_name: str, port: int = HTTPS) -> str:
    """Return the name in the certificate presented for ``server_name``, or "" if the handshake fails."""
    try:
        with proxy.connect(port, server_name, tls=True) as peer:
            found = x509.load_der_x509_certificate(peer.getpeercert(binary_form=True))
    except ConnectionRefusedError:
        raise
    except OSError:
        return ""
    return str(found.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)[0].value)


def to(address, path: str = "/", **more) -> Rule:
    return Rule(**{"matches": (Match(path=path),), "backends": (RuleBackend(addresses=(address,)),), **more})


def listener(*rules: Rule, host: str = "", port: int = HTTP, **more) -> Listener:
    return Listener(port=port, host=HostPattern(host), virtual_hosts=(VirtualHost(rules=rules),), **more)
