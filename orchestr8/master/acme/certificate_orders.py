"""Decide which certificates must be obtained or renewed now. Pure: from the state and the time to orders.

An Ingress's ``tls`` entry with hosts and a secretName, or a listener with a hostname and a Secret in its own namespace,
is handled here when the Secret does not exist or was made here. A Secret that somebody else made is never changed, and
what is meant for cert-manager is left to it. Wildcards cannot be validated over HTTP and are left to their owners.
"""

from __future__ import annotations

import datetime as dt
import zlib
from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.api.config import Secret
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.api.network import load_balancer
from orchestr8.api.syntax import subdomain
from orchestr8.api.well_known import TLS_SECRET
from orchestr8.master.batches import key_of
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.gateway.addresses import service_of
from orchestr8.master.controllers.gateway.hosts import hosts
from orchestr8.master.controllers.gateway.objects import Parsed
from orchestr8.master.controllers.gateway.references import kind_text
from orchestr8.master.controllers.gateway.survey import survey
from orchestr8.master.controllers.ingress import certificates, routing
from orchestr8.master.settings import cluster_settings
from orchestr8.pki.acme import certificate_id, validity
from orchestr8.store.command import Key
from orchestr8.store.view import View

HOSTS_ANNOTATION = "orchestr8.io/acme-hosts"
RENEW_AT_ANNOTATION = "orchestr8.io/acme-renew-at"
_CERT_MANAGER_ISSUERS = ("cert-manager.io/issuer", "cert-manager.io/cluster-issuer")
_HOSTS_MAX = 100  # the limit of public authorities for one certificate
_RENEW_AFTER = 2 / 3  # of its lifetime
_RENEW_LATEST = 0.9  # whatever the authority suggests


class CertificateOrder(msgspec.Struct, frozen=True, kw_only=True):
    """Ask for a certificate for ``hosts``, to be stored in the Secret ``namespace``/``secret``.

    ``subject``: who wants it, and gets the events. ``addresses``: of its Gateway, if that has some of a pool.
    """

    namespace: str
    secret: str
    subject: Key
    addresses: tuple[str, ...] = ()
    hosts: tuple[str, ...]

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.secret}"


def due_orders(view: View, settings: AcmeSettings, now: dt.datetime) -> list[CertificateOrder]:
    """Return the orders of Ingresses by age, then those of listeners; at most one for each Secret."""
    orders: dict[str, CertificateOrder] = {}
    for order in (*_of_ingresses(view), *_of_listeners(view)) if settings.directory else ():
        if len(order.hosts) <= _HOSTS_MAX and not any("*" in host for host in order.hosts):
            orders.setdefault(order.name, order)
    return [order for order in orders.values() if _is_due(view, order, settings, now)]


def _of_ingresses(view: View) -> Iterator[CertificateOrder]:
    ingresses = routing.served_ingresses(view) if cluster_settings(view).spec.ingress.enabled else []
    owned = certificates.host_owners(ingresses)
    for ingress in ingresses:
        namespace = ingress.metadata.namespace
        for tls in () if _is_for_cert_manager(view, ingress) else ingress.spec.tls:
            named = tuple(dict.fromkeys(host.lower() for host in tls.hosts))
            if not tls.secret_name or not named or certificates.ownership_problem(ingress, tls, owned):
                continue
            if not any(hosts(view).older_claim(host, namespace, None) for host in named):
                subject = Key("Ingress", namespace, ingress.metadata.name)
                yield CertificateOrder(namespace=namespace, secret=tls.secret_name, subject=subject, hosts=named)


def _of_listeners(view: View) -> Iterator[CertificateOrder]:
    """Yield an order for the hosts of all listeners of one Gateway or ListenerSet that name the same Secret first."""
    found = survey(view)
    for gateway in found.placed:
        service = service_of(view, gateway.resource) if found.has_pools else None
        addresses = load_balancer.addresses(service) if service is not None else ()
        wanted: dict[tuple[Parsed[Any], str], dict[str, None]] = {}
        for listener in gateway.accepted if addresses or not found.has_pools else ():
            owner, host = listener.owner, listener.spec.hostname
            for to in listener.spec.tls.certificate_refs[:1] if host and listener.spec.ends_tls else ():
                is_own = kind_text(to) == "Secret" and to.namespace in ("", owner.namespace) and not subdomain(to.name)
                if is_own and not hosts(view).older_claim(host, owner.namespace, gateway):
                    wanted.setdefault((owner, to.name), {})[host] = None
        for (owner, secret), named in wanted.items():
            if not _is_for_cert_manager(view, owner.obj) and not _is_for_cert_manager(view, gateway.resource.obj):
                yield CertificateOrder(
                    namespace=owner.namespace,
                    secret=secret,
                    subject=key_of(owner.obj),
                    addresses=addresses,
                    hosts=tuple(sorted(named)),
                )


def _is_for_cert_manager(view: View, obj: Object) -> bool:
    """Return whether it names an issuer of cert-manager, and that is installed."""
    names_issuer = any(each in obj.metadata.annotations for each in _CERT_MANAGER_ISSUERS)
    return names_issuer and view.stored("CustomResourceDefinition", "", "certificates.cert-manager.io") is not None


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
