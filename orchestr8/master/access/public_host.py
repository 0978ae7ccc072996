"""Read the host name under which the Ingress proxies serve the masters (applications/public_host.py). Pure."""

from __future__ import annotations

from orchestr8.api.cluster.ingress_settings import HTTPS_PORT
from orchestr8.api.core.configuration import Secret
from orchestr8.api.network.ingress import Ingress
from orchestr8.applications.public_host import PUBLIC_NAME, PUBLIC_NAMESPACE, TOKEN_KEY
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.view import View


def proxy_token(view: View) -> str:
    """Return the token with which a proxy vouches for a client's address, or "" if there is no usable one."""
    secret = view.get(Secret, PUBLIC_NAMESPACE, PUBLIC_NAME)
    token = secret.data.get(TOKEN_KEY, b"") if secret is not None else b""
    return token.decode() if token.isalnum() else ""


def public_url(view: View, path: str) -> str:
    """Return the public origin that serves ``path`` with a certificate, or ""."""
    ingress, settings = view.get(Ingress, PUBLIC_NAMESPACE, PUBLIC_NAME), cluster_settings(view).spec.ingress
    if ingress is None or not settings.enabled:
        return ""
    if not any(view.get(Secret, PUBLIC_NAMESPACE, each.secret_name or "") for each in ingress.spec.tls):
        return ""
    port = "" if settings.https_port in (None, HTTPS_PORT) else f":{settings.https_port}"
    for rule in ingress.spec.rules:
        if rule.host and rule.http and any(path.startswith(each.path or "/") for each in rule.http.paths):
            return f"https://{rule.host}{port}"
    return ""
