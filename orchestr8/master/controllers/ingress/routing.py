"""Combine the cluster's Ingresses into hosts, paths in the order in which they are tried, and addresses to dial. Pure.

Of two Ingresses that claim the same host and path the older one has it. A request is matched by its host first (exact,
then a wildcard, then rules without host), then by the longest path, at equal length Exact before Prefix. What nothing
matches goes to a default backend.

A backend is dialled by its Service's own address: the kernel of every node knows which pods are behind it and which of
them are terminating, so that a pod that comes or goes changes nothing here. A Service without an address is dialled by
its ready endpoints, an ExternalName by its name.

Source: Kubernetes, "Ingress".
"""

from __future__ import annotations

import ipaddress

import msgspec

from orchestr8.addresses import is_of_one_host
from orchestr8.api.cluster.node import Node
from orchestr8.api.network.ingress import OLD_CLASS, Ingress, IngressBackend, IngressClass
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service, ServicePort
from orchestr8.master import settings
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.ingress.certificates import (
    CertificateSelection,
    IngressCertificate,
    certificates,
    host_owners,
)
from orchestr8.store.view import View

_SECURE = ("https", "HTTPS")
_CLEAR_HTTP2 = "kubernetes.io/h2c"


class PathRoute(msgspec.Struct, frozen=True, kw_only=True):
    """Routes one path. ``path``: without a slash at its end, "" for all. ``exact``: nothing below it."""

    path: str
    exact: bool
    upstream: Upstream


class VirtualHost(msgspec.Struct, frozen=True, kw_only=True):
    """Routes one host. ``host`` "": any. ``default``: serves what no path matches."""

    host: str
    paths: tuple[PathRoute, ...]
    default: Upstream | None = None
    redirect: bool = False


class IngressRoutes(msgspec.Struct, frozen=True, kw_only=True):
    """Holds all routes. ``problems``: Ingress (namespace/name) -> what of it cannot be served."""

    virtual_hosts: tuple[VirtualHost, ...] = ()
    default: Upstream | None = None
    certificates: tuple[IngressCertificate, ...] = ()
    certificate_selections: tuple[CertificateSelection, ...] = ()
    problems: dict[str, tuple[str, ...]] = {}


def served_ingresses(view: View) -> list[Ingress]:
    """Return the Ingresses of our classes, and those without a class; the oldest first."""
    ingresses = [
        each for each in view.list(Ingress) if each.metadata.deletion_timestamp is None and _is_ours(each, view)
    ]
    return sorted(ingresses, key=lambda each: (str(each.metadata.creation_timestamp), full_name(each)))


def full_name(ingress: Ingress) -> str:
    return f"{ingress.metadata.namespace}/{ingress.metadata.name}"


def ingress_routes(view: View) -> IngressRoutes:
    """Return the routes of all served Ingresses."""
    ingresses = served_ingresses(view)
    owned = host_owners(ingresses)
    sites: dict[str, VirtualHost] = {}
    problems: dict[str, list[str]] = {}
    fallbacks: list[tuple[bool, Upstream]] = []
    for ingress in ingresses:
        ingress_problems = problems.setdefault(full_name(ingress), [])
        namespace = ingress.metadata.namespace
        own_default = None
        if ingress.spec.default_backend is not None:
            own_default = resolve_backend(view, namespace, ingress.spec.default_backend)
            ingress_problems += [own_default.problem] if own_default.problem else []
            fallbacks.append((bool(ingress.spec.rules), own_default))
        redirect = ingress.metadata.annotations.get(names.REDIRECT) == "true" and bool(ingress.spec.tls)
        for rule in ingress.spec.rules:
            host = (rule.host or "").lower()
            known = sites.get(host, VirtualHost(host=host, paths=()))
            taken = {(path.path, path.exact) for path in known.paths}
            added = []
            for path in rule.http.paths if rule.http is not None else ():
                exact = path.path_type == "Exact"
                path_text = (path.path or "") if exact else (path.path or "").rstrip("/")
                if (path_text, exact) in taken:
                    ingress_problems.append(f"{host or 'any host'}{path.path or '/'} belongs to an older Ingress")
                    continue
                taken.add((path_text, exact))
                upstream = resolve_backend(view, namespace, path.backend)
                ingress_problems += [upstream.problem] if upstream.problem else []
                added.append(PathRoute(path=path_text, exact=exact, upstream=upstream))
            sites[host] = VirtualHost(
                host=host,
                paths=(*known.paths, *added),
                default=known.default or (own_default if owned[host] == namespace else None),
                redirect=known.redirect or (redirect and owned[host] == namespace),
            )
    found_certificates, shown, wrong = certificates(view, ingresses)
    for name, texts in wrong.items():
        problems.setdefault(name, []).extend(texts)
    return IngressRoutes(
        virtual_hosts=tuple(_in_order(site) for site in sorted(sites.values(), key=_specific_first)),
        default=min(fallbacks, key=lambda each: each[0])[1] if fallbacks else None,
        certificates=found_certificates,
        certificate_selections=shown,
        problems={name: tuple(dict.fromkeys(texts)) for name, texts in problems.items() if texts},
    )


def _is_ours(ingress: Ingress, view: View) -> bool:
    name = ingress.spec.ingress_class_name
    name = ingress.metadata.annotations.get(OLD_CLASS) if name is None else name
    if name is None:
        return True
    known = view.get(IngressClass, "", name)
    return known is not None and known.spec.controller == names.CONTROLLER


def _specific_first(site: VirtualHost) -> tuple[int, int, str]:
    kind = 2 if not site.host else 1 if site.host.startswith("*.") else 0
    return kind, -len(site.host), site.host


def _in_order(site: VirtualHost) -> VirtualHost:
    ordered = sorted(site.paths, key=lambda path: (-len(path.path), not path.exact))
    return msgspec.structs.replace(site, paths=tuple(ordered))


class Upstream(msgspec.Struct, frozen=True, kw_only=True):
    """Says what the proxy dials for one backend.

    ``dials``: host and port of each. ``problem``: why there is none, for the Ingress's owner.
    """

    dials: tuple[str, ...] = ()
    secure: bool = False
    clear_http2: bool = False
    problem: str = ""


def resolve_backend(view: View, namespace: str, backend: IngressBackend) -> Upstream:
    reference = backend.service
    if reference is None or reference.port is None:
        return Upstream(problem="only Services are served as backends")
    service = view.get(Service, namespace, reference.name)
    if service is None:
        return Upstream(problem=f"there is no service {namespace}/{reference.name}")
    port = _port(service, reference.port.name, reference.port.number)
    if port is None:
        return Upstream(
            problem=f"service {namespace}/{reference.name} has no port {reference.port.name or reference.port.number}"
        )
    if refused := _refused(view, service):
        return Upstream(problem=f"service {namespace}/{reference.name} {refused}")
    dials = _dials(view, service, port)
    return Upstream(
        dials=dials,
        secure=port.app_protocol in _SECURE,
        clear_http2=port.app_protocol == _CLEAR_HTTP2,
        problem="" if dials else f"service {namespace}/{reference.name} has no address and no ready endpoint",
    )


def _refused(view: View, service: Service) -> str:
    """Return why the proxy, which is on its node's own network, must not go where an ExternalName leads, or ""."""
    name = (service.spec.external_name or "").lower().removesuffix(".")
    if service.spec.type != "ExternalName" or not name:
        return ""
    allowed = [each.lower() for each in settings.cluster_settings(view).spec.ingress.external_names]
    if not any(_matches(each, name) for each in allowed):
        return f"leads to {name}, which spec.ingress.externalNames of the ClusterSettings does not allow"
    labels, hosts = name.split("."), _of_hosts(view)
    # A wildcard for the company's domain also matches the names that the hosts have in it.
    is_host = name in hosts or (labels[0] in hosts and name not in allowed)
    if is_host or "localhost" in (labels[0], labels[-1]) or _is_local(name):
        return f"leads to {name}, which is a host of the cluster itself"
    return ""


def _matches(pattern: str, name: str) -> bool:
    return name == pattern or (pattern.startswith("*.") and name.partition(".")[2] == pattern[2:])


def _is_local(text: str) -> bool:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return text.rpartition(".")[2].isdecimal()  # resolvers take 127.1 for an address
    return not is_of_one_host(address)


def _of_hosts(view: View) -> set[str]:
    """Return the names and addresses of nodes, and the addresses of masters."""
    nodes, api = view.list(Node), view.get(EndpointSlice, *API_SERVICE)
    return {
        *(node.metadata.name for node in nodes),
        *(each.address for node in nodes for each in node.status.addresses),
        *(address for each in (api.endpoints if api is not None else ()) for address in each.addresses),
    }


def _port(service: Service, name: str | None, number: int | None) -> ServicePort | None:
    for port in service.spec.ports:
        if (name and port.name == name) or (number and port.port == number):
            return port
    if service.spec.type == "ExternalName" and number:  # it need not list its ports
        return ServicePort(port=number)
    return None


def _dials(view: View, service: Service, port: ServicePort) -> tuple[str, ...]:
    """Return host and port of what the Service is reached by."""
    spec = service.spec
    if spec.type == "ExternalName":
        return (f"{spec.external_name}:{port.port}",) if spec.external_name else ()
    if spec.cluster_ip and spec.cluster_ip != "None":
        return (_joined(spec.cluster_ip, port.port),)
    namespace, name = service.metadata.namespace, service.metadata.name
    dials = {
        _joined(address, target.port)
        for part in view.list(EndpointSlice, namespace)
        if part.metadata.labels.get(SERVICE_NAME) == name
        for target in part.ports
        if target.port and (target.name or "") == (port.name or "")
        for endpoint in part.endpoints
        if endpoint.conditions is not None and endpoint.conditions.ready
        for address in endpoint.addresses
        if not _is_local(address)
    }
    return tuple(sorted(dials))


def _joined(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
