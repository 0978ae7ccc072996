"""Choose which certificates the proxies have, and for which hosts they present them. Pure.

A host belongs to the namespace of the oldest Ingress that names it: only that one's certificates are presented for it,
and only it may order one. A Secret that a proxy cannot read is left out, since one would make it refuse all.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from orchestr8.api.config import Secret
from orchestr8.api.network.ingress import Ingress, IngressTLS
from orchestr8.pki.certificates import key_pair_problem
from orchestr8.store.view import View

_CHAIN, _KEY = "tls.crt", "tls.key"


class IngressCertificate(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the PEM data of the Secret ``secret`` (namespace/name)."""

    secret: str
    chain: str
    key: str


class CertificateSelection(msgspec.Struct, frozen=True, kw_only=True):
    """Presents a certificate of ``secrets``, or none, to clients that ask for one of ``hosts``. No ``hosts``: all
    others."""

    hosts: tuple[str, ...]
    secrets: tuple[str, ...]


def host_owners(ingresses: Iterable[Ingress]) -> dict[str, str]:
    """Return host -> namespace, where "" is any host that nobody names. ``ingresses``: the oldest first."""
    owners: dict[str, str] = {}
    for ingress in ingresses:
        evidence_source = [(rule.host or "").lower() for rule in ingress.spec.rules]
        evidence_source += [host.lower() for tls in ingress.spec.tls for host in tls.hosts]
        for host in (*evidence_source, *([""] if ingress.spec.default_backend is not None else [])):
            owners.setdefault(host, ingress.metadata.namespace)
    return owners


def ownership_problem(ingress: Ingress, tls: IngressTLS, owned: Mapping[str, str]) -> str:
    """Return why ``tls`` is not allowed for all of its hosts, or ""."""
    others = [host for host in tls.hosts if owned.get(host.lower()) != ingress.metadata.namespace]
    return f"{', '.join(others)} belongs to an Ingress of another namespace, which is older" if others else ""


def certificates(
    view: View, ingresses: Sequence[Ingress]
) -> tuple[tuple[IngressCertificate, ...], tuple[CertificateSelection, ...], dict[str, list[str]]]:
    """Return what proxies get, for whom it is presented, and for each Ingress (namespace/name) what is wrong."""
    owned = host_owners(ingresses)
    by_secret: dict[str, IngressCertificate] = {}
    problems: dict[str, list[str]] = defaultdict(list)
    of_host: dict[str, list[str]] = defaultdict(list)
    for ingress in ingresses:
        namespace, name = ingress.metadata.namespace, ingress.metadata.name
        for tls in ingress.spec.tls:
            if foreign := ownership_problem(ingress, tls, owned):
                problems[f"{namespace}/{name}"].append(foreign)
            if not tls.secret_name:
                continue
            secret = f"{namespace}/{tls.secret_name}"
            pair = _read(view.get(Secret, namespace, tls.secret_name), secret)
            if isinstance(pair, str):
                problems[f"{namespace}/{name}"].append(f"secret {secret} {pair}")
                continue
            by_secret[secret] = pair
            for host in tls.hosts:
                if owned[host.lower()] == namespace:
                    of_host[host.lower()].append(secret)
    return (
        tuple(by_secret[secret] for secret in sorted(by_secret)),
        _shown(owned, of_host, sorted(by_secret)),
        dict(problems),
    )


def _shown(
    owned: Mapping[str, str], of_host: Mapping[str, list[str]], secrets: list[str]
) -> tuple[CertificateSelection, ...]:
    """Return the selections: names before wildcards before the rest.

    A host without a certificate of its own has those of its namespace.
    """
    groups: dict[tuple[int, tuple[str, ...]], list[str]] = defaultdict(list)
    for host, namespace in owned.items():
        own = of_host.get(host) or [secret for secret in secrets if secret.startswith(f"{namespace}/")]
        groups[2 if not host else int(host.startswith("*.")), tuple(sorted(set(own)))].append(host)
    return tuple(
        CertificateSelection(hosts=tuple(sorted(filter(None, evidence_source))), secrets=names)
        for (_, names), evidence_source in sorted(groups.items())
    )


def _read(secret: Secret | None, name: str) -> IngressCertificate | str:
    """Return the certificate of a Secret, or what is wrong with it."""
    if secret is None:
        return "does not exist"
    chain, key = secret.data.get(_CHAIN, b""), secret.data.get(_KEY, b"")
    wrong = key_pair_problem(chain, key)
    # Between the blocks of PEM may stand anything, such as a name in Latin-1.
    return wrong or IngressCertificate(
        secret=name, chain=chain.decode(errors="replace"), key=key.decode(errors="replace")
    )
