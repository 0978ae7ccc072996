"""Read user-supplied certificates for the proxies. Pure.

One unreadable certificate makes a proxy reject its whole configuration, so each is validated and re-encoded first.
"""

from __future__ import annotations

from orchestr8.api.core.configuration import Secret
from orchestr8.master.ingress.routes.model import Certificate
from orchestr8.pki import user_certificates
from orchestr8.store.view import View

_CHAIN, _KEY = "tls.crt", "tls.key"


def read_certificate(view: View, namespace: str, name: str) -> Certificate | str:
    """Return the certificate in a Secret, or an error message."""
    secret = view.get(Secret, namespace, name)
    if secret is None:
        return "does not exist"
    pair = user_certificates.key_pair(secret.data.get(_CHAIN, b""), secret.data.get(_KEY, b""))
    return pair if isinstance(pair, str) else Certificate(secret=f"{namespace}/{name}", chain=pair[0], key=pair[1])


def authorities_problem(pem: str) -> str:
    """Return an error message for an invalid CA bundle, or ""."""
    if len(pem) > user_certificates.AUTHORITIES_BYTES_MAX:
        limit = user_certificates.AUTHORITIES_BYTES_MAX
        return f"is larger than {limit} bytes: keep only the CA certificates that are needed"
    return "" if user_certificates.authorities(pem) else "contains no readable certificate"
