"""Route the Ingress of `dashboard --host` to the masters (applications/public_host.py). Pure."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.network.ingress import Ingress, IngressBackend
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.pods.token_volume import ROOT_CA
from orchestr8.applications.public_host import MASTERS_KIND, PUBLIC_NAME, PUBLIC_NAMESPACE, TOKEN_HEADER
from orchestr8.master.access.public_host import proxy_token
from orchestr8.master.ingress.routes.backends import service_backend
from orchestr8.master.ingress.routes.model import BackendTls, HeaderChanges, RuleBackend
from orchestr8.store.view import View

_SERVER_NAME = "kubernetes.default.svc"  # only masters have a certificate for it


def is_for_masters(ingress: Ingress, backend: IngressBackend) -> bool:
    is_own = (ingress.metadata.namespace, ingress.metadata.name) == (PUBLIC_NAMESPACE, PUBLIC_NAME)
    return is_own and (backend.resource or {}).get("kind") == MASTERS_KIND


def masters_backend(view: View) -> RuleBackend:
    """Return the API's Service. Editors of its namespace can change it, so the proxy verifies whom it reaches."""
    published, token = view.get(ConfigMap, PUBLIC_NAMESPACE, ROOT_CA), proxy_token(view)
    if not token:
        return RuleBackend(problem=f"secret {PUBLIC_NAME} has no token: run `orchestr8 dashboard --host HOSTNAME`")
    if published is None or not (authorities := published.data.get("ca.crt")):
        return RuleBackend(problem=f"configmap {ROOT_CA} does not have the cluster's CA yet")
    return replace(
        service_backend(view, *API_SERVICE, "https"),
        tls=BackendTls(server_name=_SERVER_NAME, authorities=authorities),
        request_headers=HeaderChanges(set=((TOKEN_HEADER, token),)),
    )
