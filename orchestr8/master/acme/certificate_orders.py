"""Decide which certificates must be obtained or renewed now. Pure: from the state and the time to orders.

An Ingress's ``tls`` entry with hosts and a secretName is handled here when its Secret does not exist or was made here.
A Secret that somebody else made is never changed. Wildcards cannot be validated over HTTP and are left to their owners.
"""

from __future__ import annotations

import datetime as dt
import zlib

import msgspec

from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.api.config import Secret
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.well_known import TLS_SECRET
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.ingress import certificates, routing
from orchestr8.pki.acme import certificate_id, validity
from orchestr8.store.view import View

HOSTS_ANNOTATION = "orchestr8.io/acme-hosts"
RENEW_AT_ANNOTATION = "orchestr8.io/acme-renew-at"
_HOSTS_MAX = 100  # the limit of public authorities for one certificate
_RENEW_AFTER = 2 / 3  # of its lifetime
_RENEW_LATEST = 0.9  # whatever the authority suggests


class CertificateOrder(msgspec.Struct, frozen=True, kw_only=True):
    """Ask for a certificate for ``hosts``, to be stored in the Secret ``namespace``/``secret``."""

    namespace: str
    secret: str
    ingress: str
    hosts: tuple[str, ...]

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.secret}"


def due_orders(view: View, settings: AcmeSettings, now: dt.datetime) -> list[CertificateOrder]:
    """Return the orders by the age of their Ingresses; at most one for each Secret."""
    orders: dict[str, CertificateOrder] = {}
    ingresses = routing.served_ingresses(view) if settings.directory else []
    owned = certificates.host_owners(ingresses)
    for ingress in ingresses:
        for tls in ingress.spec.tls:
            hosts = tuple(dict.fromkeys(host.lower() for host in tls.hosts))
            if not tls.secret_name or not hosts or len(hosts) > _HOSTS_MAX or any("*" in host for host in hosts):
                continue
            if certificates.ownership_problem(ingress, tls, owned):
                continue
            order = CertificateOrder(
                namespace=ingress.metadata.namespace, secret=tls.secret_name, ingress=ingress.metadata.name, hosts=hosts
            )
            if order.name not in orders and _is_due(view, order, settings, now):
                orders[order.name] = order
    return list(orders.values())


def certificate_secret(
    order: CertificateOrder, existing: Secret | None, directory: str, chain: bytes, key: bytes, renew_at: dt.datetime
) -> Secret:
    """Return the Secret with a new certificate."""
    annotations = {
        names.MADE_BY_ACME: directory,
        HOSTS_ANNOTATION: ",".join(order.hosts),
        RENEW_AT_ANNOTATION: renew_at.isoformat(),
    }
    meta = existing.metadata if existing is not None else ObjectMeta(name=order.secret, namespace=order.namespace)
    meta = msgspec.structs.replace(meta, annotations={**meta.annotations, **annotations})
    return Secret(metadata=meta, type=TLS_SECRET, data={"tls.crt": chain, "tls.key": key})


def renewal_time(valid_from: dt.datetime, valid_until: dt.datetime) -> dt.datetime:
    return valid_from + (valid_until - valid_from) * _RENEW_AFTER


def identifier_at(secret: Secret | None, directory: str) -> str:
    """Return the identifier of the Secret's certificate if this authority has issued it to us, else ""."""
    is_its = secret is not None and secret.metadata.annotations.get(names.MADE_BY_ACME) == directory
    return certificate_id(secret.data.get("tls.crt", b"")) if secret is not None and is_its else ""


def renewed_within(secret: Secret, start: dt.datetime, end: dt.datetime) -> Secret:
    """Return the Secret with a time of renewal in the authority's window.

    The certificate decides where in it: renewals are spread as by chance, and the same window changes nothing.
    """
    renew_at = start + (end - start) * (zlib.crc32(secret.data["tls.crt"]) / 2**32)
    valid_from, valid_until = validity(secret.data["tls.crt"])
    renew_at = min(renew_at, valid_from + (valid_until - valid_from) * _RENEW_LATEST)
    return with_metadata(secret, annotations={**secret.metadata.annotations, RENEW_AT_ANNOTATION: renew_at.isoformat()})


def _is_due(view: View, order: CertificateOrder, settings: AcmeSettings, now: dt.datetime) -> bool:
    secret = view.get(Secret, order.namespace, order.secret)
    if secret is None:
        return True
    annotations = secret.metadata.annotations
    if names.MADE_BY_ACME not in annotations:
        return False
    if annotations[names.MADE_BY_ACME] != settings.directory or annotations.get(HOSTS_ANNOTATION) != ",".join(
        order.hosts
    ):
        return True
    try:
        return now >= dt.datetime.fromisoformat(annotations.get(RENEW_AT_ANNOTATION, ""))
    except (ValueError, TypeError):
        return True  # somebody has changed the annotation
