"""Merge the cluster's Ingresses into listeners: one HTTP and one TLS listener per host. Pure.

If two Ingresses claim the same host and path, the older wins. A request is matched by host first (exact, then wildcard,
then rules without a host), then by the longest path, with Exact before Prefix at equal length. Unmatched requests go to
a default backend. Only the namespace that owns a host controls host-wide settings.

Source: Kubernetes, "Ingress".
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from orchestr8.api.network.ingress import OLD_CLASS, HTTPIngressPath, Ingress, IngressClass
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import nginx, rules
from orchestr8.master.ingress.classic.certificates import certificates, host_owners
from orchestr8.master.ingress.classic.nginx import Annotated
from orchestr8.master.ingress.proxy.checks import rule_problem
from orchestr8.master.ingress.proxy.frontends import CHALLENGE_PATH
from orchestr8.master.ingress.proxy.pods import node_proxies
from orchestr8.master.ingress.routes.model import (
    Certificate,
    ClientCertificates,
    HostPattern,
    Listener,
    Match,
    Redirect,
    Rule,
    VirtualHost,
)
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

# The kinds that the routes depend on.
KINDS = frozenset({"ClusterSettings", "EndpointSlice", "Ingress", "IngressClass", "Node", "Secret", "Service"})


class IngressRoutes(msgspec.Struct, frozen=True, kw_only=True):
    """The merged routes of all Ingresses.

    ``problems`` and ``ignored`` map an Ingress (namespace/name) to messages about unserved parts and ignored
    annotations.
    """

    listeners: tuple[Listener, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    problems: dict[str, tuple[str, ...]] = {}
    ignored: dict[str, tuple[str, ...]] = {}


@dataclass
class _Site:
    """The merged rules for one host.

    ``paths`` maps (path, exact) to its rule and to whether HTTP redirects to HTTPS.
    """

    since: str = ""
    paths: dict[tuple[str, bool], tuple[Rule, bool]] = field(default_factory=dict)
    default: Rule | None = None
    redirect: bool = False
    passthrough: Rule | None = None
    client_certificates: ClientCertificates | None = None


def served_ingresses(view: View) -> list[Ingress]:
    """Return the Ingresses that have one of our classes or no class, oldest first."""
    ingresses = [
        each for each in view.list(Ingress) if each.metadata.deletion_timestamp is None and _is_ours(each, view)
    ]
    return sorted(ingresses, key=lambda each: (str(each.metadata.creation_timestamp), full_name(each)))


def full_name(ingress: Ingress) -> str:
    return f"{ingress.metadata.namespace}/{ingress.metadata.name}"


def ingress_routes(view: View) -> IngressRoutes:
    """Return the routes of all served Ingresses."""
    return view.derived(KINDS, _merge_ingresses)


def _merge_ingresses(view: View) -> IngressRoutes:
    ingresses = served_ingresses(view)
    requested = [(ingress, nginx.annotated(view, ingress)) for ingress in ingresses]
    sites = _Sites(view, requested)
    found, host_certificates, problems = certificates(view, ingresses)
    for ingress, options in requested:
        problems[full_name(ingress)] = [*sites.add(ingress, options), *problems.get(full_name(ingress), ())]
    return IngressRoutes(
        listeners=tuple(sites.listeners(host_certificates)),
        certificates=found,
        problems={name: tuple(dict.fromkeys(texts)) for name, texts in problems.items() if texts},
        ignored={full_name(ingress): options.ignored for ingress, options in requested if options.ignored},
    )


class _Sites:
    def __init__(self, view: View, requested: list[tuple[Ingress, Annotated]]) -> None:
        self._view = view
        self._owned = host_owners(ingress for ingress, _ in requested)
        self._sites: dict[str, _Site] = defaultdict(_Site)
        self._fallbacks: list[tuple[bool, Rule]] = []
        self._with_regexes = {
            host
            for ingress, options in requested
            for host in ((rule.host or "").lower() for rule in ingress.spec.rules)
            if options.regex and self._owned[host] == ingress.metadata.namespace
        }

    def add(self, ingress: Ingress, requested: Annotated) -> Iterator[str]:
        """Add an Ingress, and yield a message for each part that cannot be served."""
        namespace, created, default = ingress.metadata.namespace, ingress.metadata.creation_timestamp, None
        if ingress.spec.default_backend is not None:
            reason = "a default backend also serves other hosts, which do not require client certificates"
            options = replace(
                requested, rewrite_target="", closed=reason if requested.client_certificates else requested.closed
            )
            default = rules.rule_of(self._view, namespace, ingress.spec.default_backend, options, Match(), "")
            yield from filter(None, [default.backends[0].problem])
            self._fallbacks.append((bool(ingress.spec.rules), default))
        for rule in ingress.spec.rules:
            host = (rule.host or "").lower()
            site, options = self._sites[host], requested
            site.since = site.since or (f"{created:%Y-%m-%dT%H:%M:%SZ}" if created else "")
            if self._owned[host] == namespace:
                site.default = site.default or default
                site.client_certificates = site.client_certificates or requested.client_certificates
                site.redirect |= ingress.metadata.annotations.get(names.REDIRECT) == "true" and bool(ingress.spec.tls)
                if requested.client_certificates not in (None, site.client_certificates):
                    options = replace(
                        requested, closed=f"an older Ingress sets different client CA certificates for {host}"
                    )
            elif requested.passthrough or requested.client_certificates or "$" in requested.rewrite_target:
                reason = (
                    f"{host or 'any host'} belongs to another namespace, and these annotations would affect the "
                    "whole host"
                )
                options = replace(requested, closed=reason, passthrough=False, regex=False)
            else:
                options = replace(requested, regex=False)  # a regular expression could capture the owner's paths
            for path in rule.http.paths if rule.http is not None else ():
                yield from filter(None, [self._add_path(ingress, options, host, path)])

    def _add_path(self, ingress: Ingress, requested: Annotated, host: str, path: HTTPIngressPath) -> str:
        site, text, exact = self._sites[host], path.path or "", path.path_type == "Exact"
        key = (text if exact else text.rstrip("/"), exact)
        if key in site.paths:
            return f"{host or 'any host'}{text or '/'} belongs to an older Ingress"
        match = rules.path_match(text, exact=exact, regex=requested.regex, among_regexes=host in self._with_regexes)
        rule = rules.rule_of(self._view, ingress.metadata.namespace, path.backend, requested, match, text)
        has_tls = any(not tls.hosts or {host, _wildcard(host)} & set(tls.hosts) for tls in ingress.spec.tls)
        redirect = requested.redirect_always or (requested.redirect_with_tls and (has_tls or requested.passthrough))
        site.paths[key] = rule, redirect and not text.startswith(CHALLENGE_PATH)
        if requested.passthrough:
            site.passthrough = site.passthrough or rule
        problem = rule_problem(rule)
        return f"{host or 'any host'}: {problem}" if problem else rule.backends[0].problem

    def listeners(self, host_certificates: dict[str, tuple[Certificate, ...]]) -> Iterator[Listener]:
        (_, http), (_, https) = node_proxies(cluster_settings.cluster_settings(self._view).spec.ingress).ports
        to_https = Rule(redirect=Redirect(status=308, scheme="https", port=https))
        fallback = min(self._fallbacks, key=lambda each: each[0])[1] if self._fallbacks else None
        for name in sorted({"", *self._owned}):
            # A host that appears only under spec.tls is served by the rules that cover it.
            site = next((self._sites[each] for each in (name, _wildcard(name), "") if each in self._sites), _Site())
            host, owner = HostPattern(name, one_label=name.startswith("*.")), self._owned.get(name, "")
            paths = [site.paths[key] for key in sorted(site.paths, key=lambda key: (-len(key[0]), not key[1]))]
            secure = VirtualHost(
                host=host, rules=tuple(rule for rule, _ in paths), default=site.default or fallback, since=site.since
            )
            if site.redirect or site.client_certificates is not None:
                plain = replace(secure, rules=(), default=to_https)
            else:
                redirected = (
                    replace(to_https, matches=rule.matches, namespace=rule.namespace) if redirects else rule
                    for rule, redirects in paths
                )
                plain = replace(secure, rules=tuple(redirected))
            yield Listener(port=http, host=host, virtual_hosts=(plain,), namespace=owner)
            if site.passthrough is not None:
                passed = replace(secure, rules=(replace(site.passthrough, matches=(Match(),)),))
                yield Listener(port=https, protocol="TLS", host=host, virtual_hosts=(passed,), namespace=owner)
            else:
                yield Listener(
                    port=https,
                    protocol="HTTPS",
                    host=host,
                    virtual_hosts=(secure,),
                    certificates=host_certificates.get(name, ()),
                    client_certificates=site.client_certificates,
                    namespace=owner,
                )


def _wildcard(host: str) -> str:
    return f"*.{host.partition('.')[2]}"


def _is_ours(ingress: Ingress, view: View) -> bool:
    name = ingress.spec.ingress_class_name
    name = ingress.metadata.annotations.get(OLD_CLASS) if name is None else name
    if name is None:
        return True
    known = view.get(IngressClass, "", name)
    return known is not None and known.spec.controller == names.CONTROLLER
