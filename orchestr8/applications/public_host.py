"""The Ingress that serves the dashboard and git webhooks under a host name, for `dashboard --host`. Pure.

Its backend is not a Service, so no editor of another namespace can redirect it.
"""

from __future__ import annotations

from orchestr8.applications.objects import REDIRECT_TO_HTTPS, Document, annotations_of, https_ingress

PUBLIC_NAMESPACE = "kube-system"
PUBLIC_NAME = "orchestr8-dashboard"  # of the Ingress, and of the Secret with the proxies' token
TOKEN_KEY, TOKEN_HEADER = "token", "x-orchestr8-proxy"
MASTERS_KIND = "Masters"
WAKE_PATH = "/orchestr8/v1/wake/"  # for git webhooks, which pass a token in the query string (master/sources/)
_APP_ROOT, _RATE = "nginx.ingress.kubernetes.io/app-root", "nginx.ingress.kubernetes.io/limit-rps"
_REQUESTS_PER_SECOND = "100"  # for each client address; the dashboard loads about a hundred modules at once


def public_ingress(host: str, live: Document | None, *, is_webhook_only: bool) -> Document:
    """Return the Ingress. It keeps the annotations that an administrator has added, such as an allowlist."""
    ingress = https_ingress(PUBLIC_NAME, PUBLIC_NAMESPACE, host, 0, {})
    (path,) = ingress["spec"]["rules"][0]["http"]["paths"]
    path["path"] = WAKE_PATH if is_webhook_only else "/"
    path["backend"] = {"resource": {"apiGroup": "orchestr8.io", "kind": MASTERS_KIND, "name": "api"}}
    kept = {name: value for name, value in annotations_of(live or {}).items() if name != _APP_ROOT}
    annotations = {_RATE: _REQUESTS_PER_SECOND, **kept, REDIRECT_TO_HTTPS: "true"}
    metadata = live["metadata"] if live else {"name": PUBLIC_NAME, "namespace": PUBLIC_NAMESPACE}
    annotations |= {} if is_webhook_only else {_APP_ROOT: "/ui/"}
    return (live or ingress) | {"metadata": metadata | {"annotations": annotations}, "spec": ingress["spec"]}
