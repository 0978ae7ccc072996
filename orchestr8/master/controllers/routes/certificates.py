"""Read the certificates that users bring for proxies. Pure.

A proxy refuses its whole configuration for one that it cannot read, so each is checked and written anew before.
"""

from __future__ import annotations

from orchestr8.api.config import Secret
from orchestr8.master.controllers.routes.model import Certificate
from orchestr8.pki import brought
from orchestr8.store.view import View

_CHAIN, _KEY = "tls.crt", "tls.key"


def read_certificate(view: View, namespace: str, name: str) -> Certificate | str:
    """Return the certificate of a Secret, or what is wrong with it."""
    secret = view.get(Secret, namespace, name)
    if secret is None:
        return "does not exist"
    pair = brought.key_pair(secret.data.get(_CHAIN, b""), secret.data.get(_KEY, b""))
    return pair if isinstance(pair, str) else Certificate(secret=f"{namespace}/{name}", chain=pair[0], key=pair[1])


def authorities_problem(pem: str) -> str:
    """Return what is wrong with certificates that are to be trusted, or ""."""
    if len(pem) > brought.AUTHORITIES_BYTES_MAX:
        return f"holds more than {brought.AUTHORITIES_BYTES_MAX} bytes: leave only the authorities that are needed"
    return "" if brought.authorities(pem) else "holds no certificate that can be read"
