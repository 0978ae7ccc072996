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

from msgspec.structs import replace

from orchestr8.api.network.ingress import HTTPIngressPath, Ingress
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import nginx, rules
from orchestr8.master.ingress.classic.certificates import host_owners
from orchestr8.master.ingress.classic.nginx import Annotated
from orchestr8.master.ingress.proxy.checks import rule_problem
from orchestr8.master.ingress.proxy.frontends import CHALLENGE_PATH
from orchestr8.master.ingress.proxy.pods import node_proxies
from orchestr8.master.ingress.routes.model import (
    Canary,
    Certificate,
    ClientCertificates,
    HostPattern,
    Listener,
    Match,
    Redirect,
    Rule,
    RuleBackend,
    VirtualHost,
)
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

_NOT_FOUND = Rule(backends=(RuleBackend(status=404),))


@dataclass
class _Site:
    """The merged rules for one host.

    ``paths`` maps (path, exact) to its rule and to the annotations that produced it. ``app_root`` precedes them.
    """

    since: str = ""
    paths: dict[tuple[str, bool], tuple[Rule, Annotated]] = field(default_factory=dict)
    app_root: Rule | None = None
    default: Rule | None = None
    redirect: bool = False
    passthrough: Rule | None = None
    client_certificates: ClientCertificates | None = None


def full_name(ingress: Ingress) -> str:
    return f"{ingress.metadata.namespace}/{ingress.metadata.name}"


class Sites:
    """The rules of all hosts. Ordinary Ingresses must be added first, oldest first."""

    def __init__(self, view: View, requested: list[tuple[Ingress, Annotated]]) -> None:
        self._view = view
        self._owned = host_owners(ingress for ingress, _ in requested)
        self._sites: dict[str, _Site] = defaultdict(_Site)
        self._fallbacks: list[tuple[bool, Rule]] = []
        (_, self._http), (_, self._https) = node_proxies(cluster_settings.cluster_settings(view).spec.ingress).ports
        of_owners = [
            (host, ingress, options)
            for ingress, options in requested
            for host in ((rule.host or "").lower() for rule in ingress.spec.rules)
            if self._owned[host] == ingress.metadata.namespace
        ]
        self._with_regexes = {host for host, _, options in of_owners if options.regex}
        self._closed_by = {host: ingress for host, ingress, options in of_owners if options.closes_host}

    def add(self, ingress: Ingress, requested: Annotated) -> Iterator[str]:
        """Add an Ingress, and yield a message for each part that cannot be served."""
        namespace, created, default = ingress.metadata.namespace, ingress.metadata.creation_timestamp, None
        yield from filter(None, [requested.closed])
        if ingress.spec.default_backend is not None:
            reason = "a default backend also serves other hosts, which do not require client certificates"
            options = replace(
                requested, rewrite_target="", closed=reason if requested.client_certificates else requested.closed
            )
            default = rules.rule_of(self._view, namespace, ingress.spec.default_backend, options, Match(), "")
            yield from filter(None, [_backend_problem(default)])
            self._fallbacks.append((bool(ingress.spec.rules), default))
        for rule in ingress.spec.rules:
            host = (rule.host or "").lower()
            site, options = self._sites[host], requested
            site.since = site.since or (f"{created:%Y-%m-%dT%H:%M:%SZ}" if created else "")
            if self._owned[host] == namespace:
                site.default = site.default or default
                site.client_certificates = site.client_certificates or requested.client_certificates
                site.redirect |= ingress.metadata.annotations.get(names.REDIRECT) == "true" and bool(ingress.spec.tls)
                if requested.app_root and not requested.closed and site.app_root is None:
                    site.app_root = Rule(
                        matches=(Match(path_type="Exact"),),
                        redirect=Redirect(location=requested.app_root),
                        https_port=self._https_port(ingress, requested, host),
                        namespace=namespace,
                    )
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
                # A regular expression or string prefix could capture the owner's paths.
                options = replace(requested, regex=False, string_prefixes=False)
                if requested.app_root:
                    yield f"app-root has no effect, because {host or 'any host'} belongs to another namespace"
            if (closer := self._closed_by.get(host)) is not None:
                reason = f"{host or 'any host'} is closed by an access restriction of Ingress {full_name(closer)}"
                options = replace(options, closed=options.closed or reason)
                site.default = Rule(backends=(RuleBackend(problem=reason),), namespace=closer.metadata.namespace)
            for path in rule.http.paths if rule.http is not None else ():
                yield from filter(None, [self._add_path(ingress, options, host, path)])

    def _add_path(self, ingress: Ingress, options: Annotated, host: str, path: HTTPIngressPath) -> str:
        site, text, key = self._sites[host], path.path or "", rules.path_key(path)
        if key in site.paths:
            return f"{host or 'any host'}{text or '/'} belongs to an older Ingress"
        match = rules.path_match(path, options, among_regexes=host in self._with_regexes)
        rule = rules.rule_of(self._view, ingress.metadata.namespace, path.backend, options, match, text)
        problem = rule_problem(rule)
        if problem and match.path_type == "Regex" and options.restrictions and rule_problem(Rule(matches=(match,))):
            # Omitting the match would leave the restricted requests to an unrestricted path.
            problem += ", so all paths that it could match get a 503 response"
            rule = Rule(matches=(rules.covering_match(text),), backends=(RuleBackend(),), namespace=rule.namespace)
        if not text.startswith(CHALLENGE_PATH):
            rule = replace(rule, https_port=self._https_port(ingress, options, host))
        site.paths[key] = rule, options
        if options.passthrough:
            site.passthrough = site.passthrough or rule
        return f"{host or 'any host'}: {problem}" if problem else _backend_problem(rule)

    def _https_port(self, ingress: Ingress, options: Annotated, host: str) -> int | None:
        """Return the port to which the Ingress redirects plain HTTP requests for the host, if it does."""
        is_redirected = options.redirect_always or (
            options.redirect_with_tls
            and (
                options.passthrough
                or any(not tls.hosts or host in tls.hosts or _wildcard(host) in tls.hosts for tls in ingress.spec.tls)
            )
        )
        return self._https if is_redirected else None

    def add_www_aliases(self, ingress: Ingress) -> None:
        """Add the redirects of from-to-www-redirect, for the hosts that no rule serves."""
        namespace = ingress.metadata.namespace
        for alias, host in nginx.www_aliases(ingress).items():
            if alias not in self._sites and self._owned[alias] == namespace:
                redirect = Rule(redirect=Redirect(status=308, host=host), namespace=namespace)
                self._sites[alias] = _Site(since=self._sites[host].since, default=redirect)

    def add_canary(self, ingress: Ingress, requested: Annotated, canary: Canary) -> Iterator[str]:
        """Attach a canary to the paths of ordinary Ingresses, and yield a message for each path without traffic."""
        if ingress.spec.default_backend is not None:
            yield "the canary's default backend gets no traffic: only paths can have a canary"
        for rule in ingress.spec.rules:
            host = (rule.host or "").lower()
            for path in rule.http.paths if rule.http is not None else ():
                if problem := self._attach_canary(ingress.metadata.namespace, requested, canary, host, path):
                    yield f"the canary for {host or 'any host'}{path.path or '/'} gets no traffic: {problem}"

    def _attach_canary(
        self, namespace: str, requested: Annotated, canary: Canary, host: str, path: HTTPIngressPath
    ) -> str:
        paths, key = self._sites[host].paths if host in self._sites else {}, rules.path_key(path)
        if key not in paths or paths[key][0].namespace != namespace:
            return f"no ordinary Ingress in namespace {namespace} serves that host and path"
        rule, options = paths[key]
        if rule.canary is not None:
            return "the path has an older canary"
        if options.closed or options.passthrough or rule.redirect is not None or rule.access != options.rule.access:
            return "the main Ingress is closed, redirects or uses TLS passthrough"
        if requested.restrictions not in ((), options.restrictions):
            return requested.closed or "its access restrictions differ from those of the main Ingress"
        backend = rules.backend_of(self._view, namespace, path.backend, options)
        rule = replace(rule, canary=replace(canary, backend=backend))
        if not (problem := backend.problem or rule_problem(rule)):
            paths[key] = rule, options
        return problem

    def listeners(self, host_certificates: dict[str, tuple[Certificate, ...]]) -> Iterator[Listener]:
        http, https = self._http, self._https
        to_https = Rule(redirect=Redirect(status=308, scheme="https", port=https))
        fallback = min(self._fallbacks, key=lambda each: each[0])[1] if self._fallbacks else None
        for name in sorted({"", *self._owned}):
            # A host that appears only under spec.tls is served by the rules that cover it.
            site = next((self._sites[each] for each in (name, _wildcard(name), "") if each in self._sites), _Site())
            host, owner = HostPattern(name, one_label=name.startswith("*.")), self._owned.get(name, "")
            paths = [site.paths[key][0] for key in sorted(site.paths, key=lambda key: (-len(key[0]), not key[1]))]
            paths, default = [*filter(None, [site.app_root]), *paths], site.default or fallback
            if site.redirect:
                paths = [replace(rule, https_port=https) for rule in paths]
                default = replace(default or _NOT_FOUND, https_port=https)
            secure = VirtualHost(host=host, rules=tuple(paths), default=default, since=site.since)
            # A client certificate needs TLS up to this proxy, even if a trusted proxy in front of it reports HTTPS.
            plain = secure if site.client_certificates is None else replace(secure, rules=(), default=to_https)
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


def _backend_problem(rule: Rule) -> str:
    return rule.backends[0].problem if rule.backends else ""


def _wildcard(host: str) -> str:
    return f"*.{host.partition('.')[2]}"
