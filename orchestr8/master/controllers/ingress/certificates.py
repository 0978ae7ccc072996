"""Choose which certificates the proxies have, and for which hosts they present them. Pure.

A host belongs to the namespace of the oldest Ingress that names it: only that one's certificates are presented for it,
and only it may order one. A Secret that a proxy cannot read is left out, since one would make it refuse all.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from orchestr8.api.network.ingress import Ingress, IngressTLS
from orchestr8.master.controllers.routes.certificates import read_certificate
from orchestr8.master.controllers.routes.model import Certificate
from orchestr8.pki.brought import host_names
from orchestr8.store.view import View


def host_owners(ingresses: Iterable[Ingress]) -> dict[str, str]:
    """Return host -> namespace, where "" is any host that nobody names. ``ingresses``: the oldest first."""
    owners: dict[str, str] = {}
    for ingress in ingresses:
        for host in named_hosts(ingress):
            owners.setdefault(host, ingress.metadata.namespace)
    return owners


def named_hosts(ingress: Ingress) -> list[str]:
    named = [(rule.host or "").lower() for rule in ingress.spec.rules]
    named += [host.lower() for tls in ingress.spec.tls for host in tls.hosts]
    return [*named, *([""] if ingress.spec.default_backend is not None else [])]


def ownership_problem(ingress: Ingress, tls: IngressTLS, owned: Mapping[str, str]) -> str:
    """Return why ``tls`` is not allowed for all of its hosts, or ""."""
    others = [host for host in tls.hosts if owned.get(host.lower()) != ingress.metadata.namespace]
    return f"{', '.join(others)} belongs to an Ingress of another namespace, which is older" if others else ""


def certificates(
    view: View, ingresses: Sequence[Ingress]
) -> tuple[tuple[Certificate, ...], dict[str, tuple[Certificate, ...]], dict[str, list[str]]]:
    """Return all that can be served, those of each host, and for each Ingress (namespace/name) what is wrong."""
    owned = host_owners(ingresses)
    by_secret: dict[str, Certificate] = {}
    problems: dict[str, list[str]] = defaultdict(list)
    of_host: dict[str, list[Certificate]] = defaultdict(list)
    for ingress in ingresses:
        namespace, name = ingress.metadata.namespace, ingress.metadata.name
        for tls in ingress.spec.tls:
            if foreign := ownership_problem(ingress, tls, owned):
                problems[f"{namespace}/{name}"].append(foreign)
            if not tls.secret_name:
                continue
            found = read_certificate(view, namespace, tls.secret_name)
            if isinstance(found, str):
                problems[f"{namespace}/{name}"].append(f"secret {namespace}/{tls.secret_name} {found}")
                continue
            by_secret[found.secret] = found
            for host in tls.hosts:
                if owned[host.lower()] == namespace and found not in of_host[host.lower()]:
                    of_host[host.lower()].append(found)
    readable = tuple(by_secret[secret] for secret in sorted(by_secret))
    return readable, _shown(owned, of_host, readable), dict(problems)


def _shown(
    owned: Mapping[str, str], of_host: Mapping[str, list[Certificate]], readable: Iterable[Certificate]
) -> dict[str, tuple[Certificate, ...]]:
    """Return each host's certificates. One without any of its own has those of its namespace that fit, or else one."""
    of_namespace: dict[str, list[Certificate]] = defaultdict(list)
    naming: dict[tuple[str, str], list[Certificate]] = defaultdict(list)
    for certificate in readable:
        namespace = certificate.secret.partition("/")[0]
        of_namespace[namespace].append(certificate)
        for name in host_names(certificate.chain):
            naming[namespace, name].append(certificate)
    shown = {}
    for host, namespace in owned.items():
        fitting = naming.get((namespace, host)) or naming.get((namespace, f"*.{host.partition('.')[2]}"))
        others = of_namespace[namespace] if host[:1] in ("", "*") else fitting or of_namespace[namespace][:1]
        shown[host] = tuple(of_host.get(host) or others)
    return shown
