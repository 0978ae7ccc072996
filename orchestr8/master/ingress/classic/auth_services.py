"""Resolve an auth-url to a Service, to a path of another Ingress, or to an allowed external name. Pure.

The proxy is on the host network, so the leader chooses the destination. No part of a request can change it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote

from msgspec.structs import replace

from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.api.network.ingress import HTTPIngressPath, Ingress
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.network.request_holds import DORMANT, sleep_marks
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.master.ingress.classic import guards, rules
from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from orchestr8.master.ingress.classic.auth_annotations import HEADERS_CONFIG_MAP, SAME_HOST, auth_url_text, parse_url
from orchestr8.master.ingress.classic.nginx import Annotated
from orchestr8.master.ingress.routes import backends
from orchestr8.master.ingress.routes.model import AuthUrl, BackendTls, RuleBackend
from orchestr8.master.policy.host_names.claims import ClaimedPath
from orchestr8.store.command import Key
from orchestr8.store.view import View

SHARED = "ingress.orchestr8.io/auth-service"  # Service annotation: other namespaces may name it in an auth-url
_SERVICE_HOST = re.compile(rf"([^.]+)\.([^.]+)\.svc(?:\.{re.escape(OWN_DOMAIN)})?")
_CREDENTIALS = frozenset({"authorization", "cookie"})  # an application verifies these itself
_USE_SERVICE = f"use the URL of the auth Service, http://SERVICE.NAMESPACE.svc.{OWN_DOMAIN}:PORT/PATH"

TrustedPaths = frozenset[tuple[str, ClaimedPath]]  # the namespaces and paths of guests that may answer an auth-url


def auth_hosts(ingress: Ingress) -> list[str]:
    """Return the host of the Ingress's auth-url, if another Ingress may serve it."""
    url = parse_url(auth_url_text(ingress))
    return [url.host] if url and url.host != SAME_HOST and not _SERVICE_HOST.fullmatch(url.host) else []


def auth_inputs(ingress: Ingress) -> Iterator[Key]:
    """Yield the objects that the annotations refer to. A key without a name stands for all in its namespace."""
    if (url := parse_url(auth_url_text(ingress))) is None:
        return
    if service := _SERVICE_HOST.fullmatch(url.host):
        yield from (Key("Service", service[2], service[1]), Key("NetworkPolicy", service[2], ""))
    if config_map := ingress.metadata.annotations.get(PREFIX + HEADERS_CONFIG_MAP, "").strip():
        yield Key("ConfigMap", ingress.metadata.namespace, config_map.rpartition("/")[2])


class AuthServices:
    """The auth services of a group of Ingresses, which must be sorted oldest first."""

    def __init__(
        self, view: View, group: Sequence[tuple[Ingress, Annotated]], owned: Mapping[str, str], trusted: TrustedPaths
    ) -> None:
        self._view, self._owned, self._trusted = view, owned, trusted
        self._paths: dict[str, list[tuple[HTTPIngressPath, Ingress, Annotated]]] = defaultdict(list)
        self._identity_headers: dict[tuple[str, str], set[str]] = defaultdict(set)  # by namespace and host
        for ingress, options in group if any(each.rule.access.forward_auth for _, each in group) else ():
            for rule in ingress.spec.rules:
                host, paths = (rule.host or "").lower(), rule.http.paths if rule.http is not None else ()
                self._paths[host] += [(path, ingress, options) for path in paths]
                if (auth := options.rule.access.forward_auth) is not None:
                    self._identity_headers[ingress.metadata.namespace, host].update(auth.response_headers)

    def resolve(self, options: Annotated, namespace: str, host: str | None) -> Annotated:
        """Add the auth backend to ``options``, or close them. ``host`` is None for a default backend."""
        auth = options.rule.access.forward_auth
        # An application trusts its identity headers on every path, including those that are exempt from the login.
        if host is not None and (names := self._identity_headers.get((namespace, host))):
            untrusted = names.difference(_CREDENTIALS, auth.response_headers if auth else ())
            options = replace(options, rule=replace(options.rule, untrusted_headers=tuple(sorted(untrusted))))
        if auth is None or options.closed:
            return options
        backend = self._find_backend(auth.url, namespace, host)
        if not (backend.addresses or backend.external):
            return replace(options, closed=guards.closed_message(f"{PREFIX}auth-url", backend.problem))
        return replace(options, rule=replace(options.rule, auth_backend=backend))

    def _find_backend(self, url: AuthUrl, namespace: str, host: str | None) -> RuleBackend:
        if url.host in (SAME_HOST, host):
            if host is None:
                return RuleBackend(problem=f"a default backend cannot use {SAME_HOST}; {_USE_SERVICE}")
            return self._published_backend(url, namespace, host, is_same_host=True)
        port = url.port or (443 if url.tls else 80)
        if service := _SERVICE_HOST.fullmatch(url.host):
            backend = self._service_backend(namespace, service[2], service[1], port)
        # An external name comes first, or any namespace could replace that server by creating an Ingress for its name.
        elif backends.is_external_name(self._view, url.host):
            backend = backends.external_backend(self._view, url.host, port)
        elif url.host and url.host in self._paths:
            return self._published_backend(url, namespace, url.host, is_same_host=False)
        else:
            return RuleBackend(
                problem=f"no Ingress serves {url.host[:253]}, and spec.ingress.externalNames in ClusterSettings does "
                f"not allow it; {_USE_SERVICE}"
            )
        if service and backend.external is None:
            tls = BackendTls()  # as for other backends, the pods' certificates are not verified
        else:
            tls = BackendTls(server_name=backend.external[0] if backend.external else url.host, authorities="")
        return replace(backend, tls=tls if url.tls else None)

    def _service_backend(self, client_namespace: str, namespace: str, name: str, port: int) -> RuleBackend:
        if (namespace, name) == API_SERVICE:
            return RuleBackend(problem="the cluster's API cannot be an auth service")
        service = self._view.get(Service, namespace, name)
        is_private = service is not None and service.metadata.annotations.get(SHARED) != "true"
        # Network policies see the node as the source, so they cannot keep out another namespace's subrequests.
        if namespace != client_namespace and is_private and self._view.list(NetworkPolicy, namespace):
            return RuleBackend(
                problem=f"namespace {namespace} has network policies, so it must share the Service first: "
                f"orchestr8 annotate service {quote(name)} -n {namespace} {SHARED}=true"
            )
        return self._with_readiness(backends.service_backend(self._view, namespace, name, port), namespace, name, port)

    def _published_backend(self, url: AuthUrl, namespace: str, host: str, *, is_same_host: bool) -> RuleBackend:
        trusted, wanted = dict.fromkeys((namespace, self._owned[host])), url.target.partition("?")[0]
        serving = [
            (path, ingress, options)
            for path, ingress, options in self._paths[host]
            if _serves(path, wanted)
            # An application at / may respond with 200 to any path, so it must not replace a deleted auth Ingress.
            if not is_same_host or rules.path_key(path)[0]
        ]
        # A guest on the host could approve every request, so it never displaces these namespaces.
        candidates = [each for each in serving if each[1].metadata.namespace in trusted] or [
            (path, ingress, options)
            for path, ingress, options in serving
            if (ingress.metadata.namespace, ClaimedPath(host, path.path_type or "", path.path or "")) in self._trusted
        ]
        if not candidates:
            return RuleBackend(
                problem=f"no Ingress in namespace {' or '.join(trusted)} has a path for {host}{wanted[:100]}; "
                f"add one, or {_USE_SERVICE}"
            )
        path, ingress, options = max(candidates, key=lambda each: rules.path_key(each[0]))
        meta, service = ingress.metadata, path.backend.service
        if options.restrictions or options.rewrite_target or options.passthrough or options.rule.redirect:
            return RuleBackend(
                problem=f"Ingress {meta.namespace}/{meta.name} serves that URL with an access restriction, rewrite, "
                f"redirect or TLS passthrough; {_USE_SERVICE}"
            )
        backend = rules.backend_of(self._view, meta.namespace, path.backend, options)
        if service is None or service.port is None:
            return backend
        port = service.port.name or service.port.number or 0
        return self._with_readiness(backend, meta.namespace, service.name, port)

    def _with_readiness(self, backend: RuleBackend, namespace: str, name: str, port: int | str) -> RuleBackend:
        """Report a Service without ready pods. Its address stays, so that it recovers without a reload or a master."""
        if sleep_marks(self._view.list(EndpointSlice, namespace)).get((namespace, name)) == DORMANT:
            return backend
        if backend.addresses and backends.service_backend(self._view, namespace, name, port, endpoints=True).problem:
            problem = f"the auth service {namespace}/{name} has no ready pods, so all requests get a 503 response"
            return replace(backend, problem=problem)
        return backend


def _serves(path: HTTPIngressPath, wanted: str) -> bool:
    text, is_exact = rules.path_key(path)
    return wanted == text or (not is_exact and wanted.startswith(f"{text}/"))
