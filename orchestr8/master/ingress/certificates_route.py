"""Report the validity periods of the certificates of Ingresses and Gateways.

    GET /orchestr8/v1/ingress-certificates[/NAMESPACE]
    GET /orchestr8/v1/gateway-certificates[/NAMESPACE]

Every visitor to a site can see these dates, so permission to list Ingresses or Gateways is enough. The dashboard
therefore never has to fetch a Secret that contains a private key.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import Secret
from orchestr8.api.network.ingress import Ingress
from orchestr8.errors import CorruptState, NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.ingress.gateway import GROUP, objects, references
from orchestr8.pki.acme import validity


async def answer(deps: FeatureDeps, call: Call) -> Response:
    """Return ``validFrom`` and ``validUntil`` for each namespace/secret, or null if it has no certificate."""
    namespace = _allowed_namespace(call, "networking.k8s.io", "ingresses")
    view = deps.store.view()
    secrets = {
        (ingress.metadata.namespace, tls.secret_name)
        for ingress in view.list(Ingress, namespace or None)
        for tls in ingress.spec.tls
        if tls.secret_name
    }
    dates = {"/".join(key): _dates(view.get(Secret, *key)) for key in sorted(secrets)}
    return json_response(dates)


async def answer_for_gateways(deps: FeatureDeps, call: Call) -> Response:
    """Return the same for Gateway listeners. A Secret that a Gateway may not reference is reported as null."""
    namespace = _allowed_namespace(call, GROUP, "gateways")
    view = deps.store.view()
    dates: dict[str, dict[str, Any] | None] = {}
    for gateway in (each for each in objects.gateways(view) if namespace in ("", each.namespace)):
        for reference in (each for listener in gateway.spec.listeners for each in listener.tls.certificate_refs):
            secret_namespace = reference.namespace or gateway.namespace
            if references.kind_text(reference) == "Secret" and references.grant_fault(view, gateway, reference) is None:
                dates[f"{secret_namespace}/{reference.name}"] = _dates(
                    view.get(Secret, secret_namespace, reference.name)
                )
            else:
                dates.setdefault(f"{secret_namespace}/{reference.name}", None)
    return json_response(dates)


def _allowed_namespace(call: Call, group: str, plural: str) -> str:
    """Authorize the request and return its namespace, or "" for all. Raises NotFound or Forbidden."""
    if call.request.method != "GET" or len(call.rest) > 1:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace = "".join(call.rest)
    call.require(Attributes("list", group, plural, namespace=namespace))
    return namespace


def _dates(secret: Secret | None) -> dict[str, Any] | None:
    try:
        start, end = validity(secret.data.get("tls.crt", b"") if secret is not None else b"")
    except CorruptState:
        return None
    return {"validFrom": start, "validUntil": end}
