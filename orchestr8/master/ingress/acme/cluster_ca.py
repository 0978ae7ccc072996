"""Decide which certificates the cluster signs itself while ACME is not configured, and build their Secrets.

Only Ingresses with the annotation USE_CLUSTER_CA qualify. For any other Ingress, a missing Secret may be one that its
owner is about to create.
"""

from __future__ import annotations

import datetime as dt

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.well_known import TLS_SECRET
from orchestr8.applications.objects import USE_CLUSTER_CA
from orchestr8.errors import CorruptState
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.acme import certificate_orders
from orchestr8.master.ingress.acme.certificate_orders import CertificateOrder
from orchestr8.master.ingress.classic import summaries
from orchestr8.pki import ingress_ca
from orchestr8.pki.acme import validity
from orchestr8.store.view import View

_SEED_KEY = "seed"


def requested_orders(view: View, namespace: str = "") -> list[CertificateOrder]:
    """Return one order per Secret for the Ingresses that ask for the cluster's CA, by default in all namespaces."""
    asking = [
        each
        for each in summaries.served(view)
        if each.ingress.metadata.annotations.get(USE_CLUSTER_CA) == "true"
        and namespace in ("", each.ingress.metadata.namespace)
    ]
    return certificate_orders.one_per_secret(certificate_orders.ingress_orders(view, asking)) if asking else []


def new_seed_secret() -> Secret:
    meta = ObjectMeta(name=names.CA_SEED, namespace=names.NAMESPACE)
    return Secret(metadata=meta, type="Opaque", data={_SEED_KEY: ingress_ca.new_seed()})


def find_ca(view: View, order: CertificateOrder) -> ingress_ca.IngressCA | None:
    """Return the CA for an order, or None if the seed is missing or damaged."""
    secret = view.get(Secret, names.NAMESPACE, names.CA_SEED)
    seed = secret.data.get(_SEED_KEY, b"") if secret is not None else b""
    return ingress_ca.IngressCA(seed, order.namespace, order.hosts) if len(seed) >= ingress_ca.SEED_BYTES else None


def is_due(view: View, order: CertificateOrder, now: dt.datetime) -> bool:
    """Return whether the order's Secret must be created or replaced now."""
    secret = view.get(Secret, order.namespace, order.secret)
    if secret is None:
        return True
    issuer, annotations = certificate_orders.issuer_of(secret), secret.metadata.annotations
    if issuer == "user":
        return False
    try:
        valid_from, valid_until = validity(secret.data.get("tls.crt", b""))
    except CorruptState:
        return True
    if issuer == "acme":  # ACME was disabled, but all clients trust its certificate for as long as that is valid
        ordered = annotations.get(certificate_orders.HOSTS_ANNOTATION, "").split(",")
        return now >= valid_until or set(ordered).isdisjoint(order.hosts)
    authority = find_ca(view, order)
    is_current = authority is not None and annotations.get(certificate_orders.CA_ID_ANNOTATION) == authority.id
    return not is_current or not valid_from <= now < certificate_orders.renewal_time(valid_from, valid_until)


def signed_secret(view: View, order: CertificateOrder, now: dt.datetime) -> Secret:
    """Return the order's Secret with a new key and certificate. Raises CorruptState."""
    if (authority := find_ca(view, order)) is None:
        raise CorruptState(f"secret {names.NAMESPACE}/{names.CA_SEED} has no valid {_SEED_KEY}: delete it")
    existing = view.get(Secret, order.namespace, order.secret)
    data = authority.issue(now, existing.data.get("ca.crt", b"") if existing is not None else b"")
    annotations = {
        certificate_orders.CA_ID_ANNOTATION: authority.id,
        certificate_orders.DIGEST_ANNOTATION: certificate_orders.chain_digest(data["tls.crt"]),
    }
    return Secret(metadata=certificate_orders.secret_metadata(order, existing, annotations), type=TLS_SECRET, data=data)
