"""Combine the cluster's Ingresses into listeners: for each host one for HTTP and one for TLS. Pure.

Of two Ingresses that claim the same host and path the older one has it. A request is matched by its host first (exact,
then a wildcard, then rules without host), then by the longest path, at equal length Exact before Prefix. What nothing
matches goes to a default backend. What concerns a whole host is up to the namespace that owns it.

Source: Kubernetes, "Ingress".
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from orchestr8.api.network.ingress import OLD_CLASS, HTTPIngressPath, Ingress, IngressClass
from orchestr8.master import settings
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.ingress import nginx, rules
from orchestr8.master.controllers.ingress.certificates import certificates, host_owners
from orchestr8.master.controllers.ingress.nginx import Annotated
from orchestr8.master.controllers.proxy.checks import rule_problem
from orchestr8.master.controllers.proxy.frontends import CHALLENGE_PATH
from orchestr8.master.controllers.proxy.pods import node_proxies
from orchestr8.master.controllers.routes.model import (
    Certificate,
    ClientCertificates,
    HostPattern,
    Listener,
    Match,
    Redirect,
    Rule,
    VirtualHost,
)
from orchestr8.store.view import View

# What the routes are made of.
KINDS = frozenset({"ClusterSettings", "EndpointSlice", "Ingress", "IngressClass", "Node", "Secret", "Service"})


class IngressRoutes(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what all Ingresses ask for.

    ``problems`` and ``ignored``: Ingress (namespace/name) -> what of it cannot be served, and what has no effect.
    """

    listeners: tuple[Listener, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    problems: dict[str, tuple[str, ...]] = {}
    ignored: dict[str, tuple[str, ...]] = {}


@dataclass
class _Site:
    """Collects what Ingresses say of one host. ``paths``: (path, exact) -> its rule, and whether HTTP is sent on."""

    since: str = ""
    paths: dict[tuple[str, bool], tuple[Rule, bool]] = field(default_factory=dict)
    default: Rule | None = None
    redirect: bool = False
    passthrough: Rule | None = None
    client_certificates: ClientCertificates | None = None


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
    return view.derived(KINDS, _with_annotations)


def _with_annotations(view: View) -> IngressRoutes:
    return routes_by(view, lambda ingress: nginx.annotated(view, ingress))


def routes_by(view: View, annotated: Callable[[Ingress], Annotated]) -> IngressRoutes:
    """Return the routes of all served Ingresses, whose annotations are read by ``annotated``."""
    ingresses = served_ingresses(view)
    asked = [(ingress, annotated(ingress)) for ingress in ingresses]
    sites = _Sites(view, asked)
    found, of_host, problems = certificates(view, ingresses)
    for ingress, wishes in asked:
        problems[full_name(ingress)] = [*sites.add(ingress, wishes), *problems.get(full_name(ingress), ())]
    return IngressRoutes(
        listeners=tuple(sites.listeners(of_host)),
        certificates=found,
        problems={name: tuple(dict.fromkeys(texts)) for name, texts in problems.items() if texts},
        ignored={full_name(ingress): wishes.ignored for ingress, wishes in asked if wishes.ignored},
    )


class _Sites:
    def __init__(self, view: View, asked: list[tuple[Ingress, Annotated]]) -> None:
        self._view = view
        self._owned = host_owners(ingress for ingress, _ in asked)
        self._sites: dict[str, _Site] = defaultdict(_Site)
        self._fallbacks: list[tuple[bool, Rule]] = []
        self._with_regexes = {
            host
            for ingress, wishes in asked
            for host in ((rule.host or "").lower() for rule in ingress.spec.rules)
            if wishes.regex and self._owned[host] == ingress.metadata.namespace
        }

    def add(self, ingress: Ingress, asked: Annotated) -> Iterator[str]:
        """Take in an Ingress, and yield what of it cannot be served."""
        namespace, created, default = ingress.metadata.namespace, ingress.metadata.creation_timestamp, None
        if ingress.spec.default_backend is not None:
            why = "a default backend serves other hosts too, which do not ask for certificates of clients"
            wishes = replace(asked, rewrite_target="", closed=why if asked.client_certificates else asked.closed)
            default = rules.rule_of(self._view, namespace, ingress.spec.default_backend, wishes, Match(), "")
            yield from filter(None, [default.backends[0].problem])
            self._fallbacks.append((bool(ingress.spec.rules), default))
        for rule in ingress.spec.rules:
            host = (rule.host or "").lower()
            site, wishes = self._sites[host], asked
            site.since = site.since or (f"{created:%Y-%m-%dT%H:%M:%SZ}" if created else "")
            if self._owned[host] == namespace:
                site.default = site.default or default
                site.client_certificates = site.client_certificates or asked.client_certificates
                site.redirect |= ingress.metadata.annotations.get(names.REDIRECT) == "true" and bool(ingress.spec.tls)
                if asked.client_certificates not in (None, site.client_certificates):
                    wishes = replace(asked, closed=f"an older Ingress names other authorities for clients of {host}")
            elif asked.passthrough or asked.client_certificates or "$" in asked.rewrite_target:
                why = f"{host or 'any host'} belongs to another namespace, and its annotations concern all of it"
                wishes = replace(asked, closed=why, passthrough=False, regex=False)
            else:
                wishes = replace(asked, regex=False)  # an expression could take the owner's paths
            for path in rule.http.paths if rule.http is not None else ():
                yield from filter(None, [self._add_path(ingress, wishes, host, path)])

    def _add_path(self, ingress: Ingress, asked: Annotated, host: str, path: HTTPIngressPath) -> str:
        site, text, exact = self._sites[host], path.path or "", path.path_type == "Exact"
        key = (text if exact else text.rstrip("/"), exact)
        if key in site.paths:
            return f"{host or 'any host'}{text or '/'} belongs to an older Ingress"
        match = rules.path_match(text, exact=exact, regex=asked.regex, among_regexes=host in self._with_regexes)
        rule = rules.rule_of(self._view, ingress.metadata.namespace, path.backend, asked, match, text)
        has_tls = any(not tls.hosts or {host, _wildcard(host)} & set(tls.hosts) for tls in ingress.spec.tls)
        redirect = asked.redirect_always or (asked.redirect_with_tls and (has_tls or asked.passthrough))
        site.paths[key] = rule, redirect and not text.startswith(CHALLENGE_PATH)
        if asked.passthrough:
            site.passthrough = site.passthrough or rule
        wrong = rule_problem(rule)
        return f"{host or 'any host'}: {wrong}" if wrong else rule.backends[0].problem

    def listeners(self, of_host: dict[str, tuple[Certificate, ...]]) -> Iterator[Listener]:
        (_, http), (_, https) = node_proxies(settings.cluster_settings(self._view).spec.ingress).ports
        to_https = Rule(redirect=Redirect(status=308, scheme="https", port=https))
        fallback = min(self._fallbacks, key=lambda each: each[0])[1] if self._fallbacks else None
        for name in sorted({"", *self._owned}):
            # A host that is named only for its certificate is served by the rules that cover it.
            site = next((self._sites[each] for each in (name, _wildcard(name), "") if each in self._sites), _Site())
            host, owner = HostPattern(name, one_label=name.startswith("*.")), self._owned.get(name, "")
            paths = [site.paths[key] for key in sorted(site.paths, key=lambda key: (-len(key[0]), not key[1]))]
            secure = VirtualHost(
                host=host, rules=tuple(rule for rule, _ in paths), default=site.default or fallback, since=site.since
            )
            if site.redirect or site.client_certificates is not None:
                plain = replace(secure, rules=(), default=to_https)
            else:
                sent_on = (
                    replace(to_https, matches=rule.matches, namespace=rule.namespace) if moves else rule
                    for rule, moves in paths
                )
                plain = replace(secure, rules=tuple(sent_on))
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
                    certificates=of_host.get(name, ()),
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
