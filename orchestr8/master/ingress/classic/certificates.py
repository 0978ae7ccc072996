"""Select the certificates that the proxies load, and the hosts for which they present them. Pure.

Only the namespace that owns a host can supply its certificates. Invalid Secrets are skipped, because one would make the
proxy reject the whole configuration.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.ingress.routes.certificates import read_certificate
from orchestr8.master.ingress.routes.model import Certificate
from orchestr8.pki.user_certificates import host_names
from orchestr8.store.view import View


def certificates(
    view: View, ingresses: Sequence[Ingress], owned: Mapping[str, str]
) -> tuple[tuple[Certificate, ...], dict[str, tuple[Certificate, ...]], dict[str, list[str]]]:
    """Return all valid certificates, the certificates per host, and the problems per Ingress (namespace/name)."""
    read = cache(partial(read_certificate, view))  # many Ingresses can share a Secret
    by_secret: dict[str, Certificate] = {}
    problems: dict[str, list[str]] = defaultdict(list)
    by_host: dict[str, list[Certificate]] = defaultdict(list)
    for ingress in ingresses:
        namespace, name = ingress.metadata.namespace, ingress.metadata.name
        for tls in ingress.spec.tls:
            if not tls.secret_name:
                continue
            found = read(namespace, tls.secret_name)
            if isinstance(found, str):
                if not tls.hosts or any(owned.get(host.lower()) == namespace for host in tls.hosts):
                    problems[f"{namespace}/{name}"].append(f"secret {namespace}/{tls.secret_name} {found}")
                continue
            by_secret[found.secret] = found
            for host in tls.hosts:
                if owned.get(host.lower()) == namespace and found not in by_host[host.lower()]:
                    by_host[host.lower()].append(found)
    readable = tuple(by_secret[secret] for secret in sorted(by_secret))
    return readable, _certificates_by_host(owned, by_host, readable), dict(problems)


def _certificates_by_host(
    owned: Mapping[str, str], by_host: Mapping[str, list[Certificate]], readable: Iterable[Certificate]
) -> dict[str, tuple[Certificate, ...]]:
    """Return each host's certificates.

    A host without its own falls back to the matching certificates of its namespace, or else to any one of them.
    """
    by_namespace: dict[str, list[Certificate]] = defaultdict(list)
    by_name: dict[tuple[str, str], list[Certificate]] = defaultdict(list)
    for certificate in readable:
        namespace = certificate.secret.partition("/")[0]
        by_namespace[namespace].append(certificate)
        for name in host_names(certificate.chain):
            by_name[namespace, name].append(certificate)
    presented = {}
    for host, namespace in owned.items():
        if own := by_host.get(host):
            presented[host] = tuple(own)
        elif namespace in by_namespace:
            matching = by_name.get((namespace, host)) or by_name.get((namespace, f"*.{host.partition('.')[2]}"))
            others = by_namespace[namespace] if host[:1] in ("", "*") else matching or by_namespace[namespace][:1]
            presented[host] = tuple(others)
    return presented
