"""Determine which certificates must be obtained or renewed now. Pure.

An order covers an Ingress ``tls`` entry with hosts and a secretName, or a listener with a hostname and a Secret in its
own namespace, if that Secret is missing or was created by this issuer. Other Secrets are never modified, and objects
annotated for cert-manager are left to it. An order leaves out the wildcards for which it may not use DNS-01.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Literal

import msgspec

from orchestr8.api.cluster.dns01_settings import Dns01Solver, allowed_solver
from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.api.network import load_balancer
from orchestr8.api.validation.syntax import subdomain
from orchestr8.api.well_known import TLS_SECRET
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.classic.sites import wildcard_of
from orchestr8.master.ingress.gateway.addresses import service_of
from orchestr8.master.ingress.gateway.hosts import hosts, survey
from orchestr8.master.ingress.gateway.objects import Parsed
from orchestr8.master.ingress.gateway.references import kind_text
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki.acme import certificate_id, validity
from orchestr8.store.command import Key
from orchestr8.store.view import View

HOSTS_ANNOTATION = "orchestr8.io/acme-hosts"
RENEW_AT_ANNOTATION = "orchestr8.io/acme-renew-at"
CA_ID_ANNOTATION = "orchestr8.io/ingress-ca"
DIGEST_ANNOTATION = "orchestr8.io/ingress-ca-certificate"  # detects that a user has replaced the certificate
_ANNOTATIONS = (names.MADE_BY_ACME, HOSTS_ANNOTATION, RENEW_AT_ANNOTATION, CA_ID_ANNOTATION, DIGEST_ANNOTATION)
_CERT_MANAGER_ISSUERS = ("cert-manager.io/issuer", "cert-manager.io/cluster-issuer")
_HOSTS_MAX = 100  # public CAs' limit per certificate
_RENEW_AFTER = 2 / 3  # fraction of the certificate's lifetime
_RENEW_LATEST = 0.9  # upper bound, whatever the CA suggests

WildcardFilter = Callable[[str, str], bool]  # takes a namespace and a wildcard host


class CertificateOrder(msgspec.Struct, frozen=True, kw_only=True):
    """A request for a certificate for ``hosts``, to be stored in the Secret ``namespace``/``secret``.

    ``subject`` is the requesting object, which gets the events. ``addresses`` holds its Gateway's pool addresses, if
    any.
    """

    namespace: str
    secret: str
    subject: Key
    addresses: tuple[str, ...] = ()
    hosts: tuple[str, ...]

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.secret}"

    def dns_solvers(self, settings: AcmeSettings) -> dict[str, Dns01Solver]:
        """Return the solver of each host that uses DNS-01."""
        return {host: solver for host in self.hosts if (solver := allowed_solver(settings.dns01, self.namespace, host))}

    def identifiers(self) -> list[str]:
        """Return the names to order. Let's Encrypt rejects a name that a wildcard in the same order covers."""
        return [host for host in self.hosts if "*" in host or wildcard_of(host) not in self.hosts]


def due_orders(view: View, settings: AcmeSettings, now: dt.datetime) -> list[CertificateOrder]:
    if not settings.directory:
        return []
    requested = requested_orders(view, lambda namespace, host: bool(allowed_solver(settings.dns01, namespace, host)))
    return [order for order in requested if _is_due(view, order, settings, now)]


def requested_orders(view: View, allows_wildcard: WildcardFilter) -> list[CertificateOrder]:
    """Return at most one order per Secret: Ingresses first, oldest first, then listeners."""
    for_ingresses = ingress_orders(view, summaries.served(view), allows_wildcard)
    return one_per_secret((*for_ingresses, *_listener_orders(view, allows_wildcard)))


def is_permitted(view: View, order: CertificateOrder) -> bool:
    return all(hosts(view).ownership.may_order_certificate(host, order.namespace) for host in order.hosts)


def one_per_secret(requested: Iterable[CertificateOrder]) -> list[CertificateOrder]:
    orders: dict[str, CertificateOrder] = {}
    for order in requested:
        if len(order.hosts) <= _HOSTS_MAX:
            orders.setdefault(order.name, order)
    return list(orders.values())


def ingress_orders(
    view: View,
    served: Iterable[summaries.IngressSummary],
    allows_wildcard: WildcardFilter = lambda namespace, host: False,
) -> Iterator[CertificateOrder]:
    """Yield the orders of these Ingresses, without the hosts that belong to another namespace."""
    if not cluster_settings(view).spec.ingress.enabled or not hosts(view).ownership.is_recorded:
        return
    may_order = hosts(view).ownership.may_order_certificate
    for ingress in (each.ingress for each in served if each.ingress.spec.tls and not each.is_canary):
        namespace = ingress.metadata.namespace
        for tls in () if _is_for_cert_manager(view, ingress) else ingress.spec.tls:
            listed = dict.fromkeys(host.lower() for host in tls.hosts)
            named = tuple(host for host in listed if "*" not in host or allows_wildcard(namespace, host))
            if tls.secret_name and (named := tuple(host for host in named if may_order(host, namespace))):
                subject = Key("Ingress", namespace, ingress.metadata.name)
                yield CertificateOrder(namespace=namespace, secret=tls.secret_name, subject=subject, hosts=named)


def _listener_orders(view: View, allows_wildcard: WildcardFilter) -> Iterator[CertificateOrder]:
    """Yield one order per Gateway or ListenerSet and Secret, for the listeners whose first certificateRef it is."""
    found = survey(view)
    for gateway in found.placed if found.placed and hosts(view).ownership.is_recorded else ():
        service = service_of(view, gateway.resource) if found.has_pools else None
        addresses = load_balancer.addresses(service) if service is not None else ()
        hosts_by_secret: dict[tuple[Parsed[Any], str], dict[str, None]] = {}
        for listener in gateway.accepted if addresses or not found.has_pools else ():
            owner, host = listener.owner, listener.spec.hostname
            for to in listener.spec.tls.certificate_refs[:1] if host and listener.spec.ends_tls else ():
                is_own = kind_text(to) == "Secret" and to.namespace in ("", owner.namespace) and not subdomain(to.name)
                is_allowed = "*" not in host or allows_wildcard(owner.namespace, host)
                if is_own and is_allowed and hosts(view).ownership.may_order_certificate(host, owner.namespace):
                    hosts_by_secret.setdefault((owner, to.name), {})[host] = None
        for (owner, secret), named in hosts_by_secret.items():
            if not _is_for_cert_manager(view, owner.obj) and not _is_for_cert_manager(view, gateway.resource.obj):
                yield CertificateOrder(
                    namespace=owner.namespace,
                    secret=secret,
                    subject=key_of(owner.obj),
                    addresses=addresses,
                    hosts=tuple(sorted(named)),
                )


def _is_for_cert_manager(view: View, obj: Object) -> bool:
    """Return whether the object names a cert-manager issuer and cert-manager is installed."""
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
    meta = secret_metadata(order, existing, annotations)
    return Secret(metadata=meta, type=TLS_SECRET, data={"tls.crt": chain, "tls.key": key})


def secret_metadata(order: CertificateOrder, existing: Secret | None, annotations: dict[str, str]) -> ObjectMeta:
    """Return the Secret's metadata, with these annotations instead of those of the previous certificate."""
    meta = existing.metadata if existing is not None else ObjectMeta(name=order.secret, namespace=order.namespace)
    kept = {key: value for key, value in meta.annotations.items() if key not in _ANNOTATIONS}
    return msgspec.structs.replace(meta, annotations=kept | annotations)


def chain_digest(chain: bytes) -> str:
    return hashlib.sha256(chain).hexdigest()


def issuer_of(secret: Secret) -> Literal["acme", "cluster", "user"]:
    """Return where the Secret's certificate came from. A user's certificate is never replaced."""
    annotations = secret.metadata.annotations
    if names.MADE_BY_ACME in annotations:
        return "acme"
    return "cluster" if annotations.get(DIGEST_ANNOTATION) == chain_digest(secret.data.get("tls.crt", b"")) else "user"


def renewal_time(valid_from: dt.datetime, valid_until: dt.datetime) -> dt.datetime:
    return valid_from + (valid_until - valid_from) * _RENEW_AFTER


def identifier_at(secret: Secret | None, directory: str) -> str:
    """Return the identifier of the Secret's certificate if it was obtained from this CA, or ""."""
    is_from_directory = secret is not None and secret.metadata.annotations.get(names.MADE_BY_ACME) == directory
    return certificate_id(secret.data.get("tls.crt", b"")) if secret is not None and is_from_directory else ""


def renewed_within(secret: Secret, start: dt.datetime, end: dt.datetime) -> Secret:
    """Return the Secret with a renewal time inside the CA's suggested window.

    The position in the window is a hash of the certificate, which spreads renewals out and is stable for the same
    window.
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
        return issuer_of(secret) == "cluster"
    # A wildcard that is no longer ordered stays until the renewal, so that a mistake in the settings breaks no site.
    issued = [
        each for each in annotations.get(HOSTS_ANNOTATION, "").split(",") if "*" not in each or each in order.hosts
    ]
    if annotations[names.MADE_BY_ACME] != settings.directory or tuple(issued) != order.hosts:
        return True
    try:
        return now >= dt.datetime.fromisoformat(annotations.get(RENEW_AT_ANNOTATION, ""))
    except (ValueError, TypeError):
        return True  # a user has edited the annotation
