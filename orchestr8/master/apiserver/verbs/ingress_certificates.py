"""Tell how long the certificates of Ingresses and Gateways are valid.

    GET /orchestr8/v1/ingress-certificates[/NAMESPACE]
    GET /orchestr8/v1/gateway-certificates[/NAMESPACE]

Every client of a site is shown these dates, so the right to list Ingresses or Gateways is enough, and no page has to
fetch a Secret with its private key.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.access.rules import Attributes
from orchestr8.api.config import Secret
from orchestr8.api.network.ingress import Ingress
from orchestr8.errors import CorruptState, NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.controllers.gateway import GROUP, objects, references
from orchestr8.pki.acme import validity


async def answer(deps: ApiDeps, call: Call) -> Response:
    """Return ``validFrom`` and ``validUntil`` for each namespace/secret, or null if it holds no certificate."""
    namespace = _allowed_namespace(call, "networking.k8s.io", "ingresses")
    view = deps.store.view()
    named = {
        (ingress.metadata.namespace, tls.secret_name)
        for ingress in view.list(Ingress, namespace or None)
        for tls in ingress.spec.tls
        if tls.secret_name
    }
    dates = {"/".join(key): _dates(view.get(Secret, *key)) for key in sorted(named)}
    return json_response(dates)


async def answer_for_gateways(deps: ApiDeps, call: Call) -> Response:
    """Return the same for the listeners of Gateways. A Secret that they may not refer to counts as no certificate."""
    namespace = _allowed_namespace(call, GROUP, "gateways")
    view = deps.store.view()
    dates: dict[str, dict[str, Any] | None] = {}
    for gateway in (each for each in objects.gateways(view) if namespace in ("", each.namespace)):
        for named in (each for listener in gateway.spec.listeners for each in listener.tls.certificate_refs):
            place = named.namespace or gateway.namespace
            if references.kind_text(named) == "Secret" and references.grant_fault(view, gateway, named) is None:
                dates[f"{place}/{named.name}"] = _dates(view.get(Secret, place, named.name))
            else:
                dates.setdefault(f"{place}/{named.name}", None)
    return json_response(dates)


def _allowed_namespace(call: Call, group: str, plural: str) -> str:
    """Return the namespace that is asked about, or "" for all. Raises NotFound and Forbidden."""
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
