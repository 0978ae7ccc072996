"""Merge Ingresses that share hosts into the rules of each host. Pure.

If two Ingresses claim the same host and path, the older wins. A request is matched by host first (exact, then wildcard,
then rules without a host), then by the longest path, with Exact before Prefix at equal length. Unmatched requests go to
a default backend. Only the namespace that owns a host controls host-wide settings.

Source: Kubernetes, "Ingress".
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from orchestr8.api.network.ingress import REGEX_CHARS_MAX, HTTPIngressPath, Ingress
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import nginx, rules
from orchestr8.master.ingress.classic.auth_services import AuthServices, TrustedPaths
from orchestr8.master.ingress.classic.masters_backend import is_for_masters, masters_backend
from orchestr8.master.ingress.classic.nginx import Annotated
from orchestr8.master.ingress.classic.summaries import IngressSummary, full_name
from orchestr8.master.ingress.proxy import regex_budget
from orchestr8.master.ingress.proxy.checks import TOO_MANY_REGEXES, rule_problem
from orchestr8.master.ingress.proxy.frontends import CHALLENGE_PATH
from orchestr8.master.ingress.routes.model import Canary, ClientCertificates, Match, Redirect, Rule, RuleBackend
from orchestr8.store.view import View

_EVERY_PATH = Match(path=".*", path_type="Regex")
# nginx overwrites these headers, so an application behind it trusts them.
_CERTIFICATE_HEADERS = ("ssl-client-cert", "ssl-client-issuer-dn", "ssl-client-subject-dn", "ssl-client-verify")


class HostRules(msgspec.Struct, frozen=True, kw_only=True, cache_hash=True):
    """The rules of one host, in order. With ``redirect``, all plain HTTP requests are redirected to HTTPS."""

    since: str = ""
    rules: tuple[Rule, ...] = ()
    default: Rule | None = None
    redirect: bool = False
    passthrough: Rule | None = None
    client_certificates: ClientCertificates | None = None


class MergedGroup(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one group of Ingresses.

    ``fallbacks`` holds the default backends with their ranks; the lowest rank wins. ``problems`` and ``ignored`` hold
    the messages for each Ingress.
    """

    hosts: dict[str, HostRules]
    fallbacks: list[tuple[tuple[bool, float, str], Rule]]
    problems: dict[str, tuple[str, ...]]
    ignored: dict[str, tuple[str, ...]]


@dataclass
class _Site:
    """The rules of one host while they are being merged.

    ``paths`` maps (path, exact) to its rule and to the annotations that produced it, and ``written`` to the path as the
    Ingress has it. ``app_root`` and ``closed`` precede them.
    """

    since: str = ""
    paths: dict[tuple[str, bool], tuple[Rule, Annotated]] = field(default_factory=dict)
    written: dict[tuple[str, bool], HTTPIngressPath] = field(default_factory=dict)
    regex_weights: Counter[str] = field(default_factory=Counter)
    app_root: Rule | None = None
    closed: Rule | None = None
    default: Rule | None = None
    redirect: bool = False
    passthrough: Rule | None = None
    client_certificates: ClientCertificates | None = None


def merge_group(
    view: View, group: Sequence[IngressSummary], owned: Mapping[str, str], trusted: TrustedPaths, https: int
) -> MergedGroup:
    """Merge Ingresses, which must be sorted oldest first. ``owned`` holds the namespace that owns each host."""
    requested = [(each.ingress, nginx.annotated(view, each.ingress)) for each in group]
    ordinary = [(ingress, options) for ingress, options in requested if options.canary is None]
    sites = _Sites(view, ordinary, owned, trusted, https)
    problems = {full_name(ingress): [*sites.add(ingress, options)] for ingress, options in ordinary}
    for ingress, options in requested:
        if options.canary is not None:
            problems[full_name(ingress)] = [*sites.add_canary(ingress, options, options.canary)]
        else:
            sites.add_www_aliases(ingress)
    return MergedGroup(
        hosts=dict(sites.hosts()),
        fallbacks=sites.fallbacks,
        problems={name: tuple(dict.fromkeys(texts)) for name, texts in problems.items() if texts},
        ignored={full_name(ingress): options.ignored for ingress, options in requested if options.ignored},
    )


class _Sites:
    def __init__(
        self,
        view: View,
        requested: list[tuple[Ingress, Annotated]],
        owned: Mapping[str, str],
        trusted: TrustedPaths,
        https: int,
    ) -> None:
        self._view, self._owned, self._https = view, owned, https
        self._sites: dict[str, _Site] = defaultdict(_Site)
        self._auth_services = AuthServices(view, requested, owned, trusted)
        self._regex_chars: Counter[str] = Counter()  # per Ingress
        self.fallbacks: list[tuple[tuple[bool, float, str], Rule]] = []
        of_owners = [
            (host, ingress, options)
            for ingress, options in requested
            for host in ((rule.host or "").lower() for rule in ingress.spec.rules)
            if self._owned[host] == ingress.metadata.namespace
        ]
        self._with_regexes = {host for host, _, options in of_owners if options.regex}
        self._with_restrictions = {host for host, _, options in of_owners if options.restrictions}
        self._with_certificates = {host for host, _, options in of_owners if options.client_certificates}
        self._bypassed = self._bypassed_restrictions(requested)
        self._owners_paths = {
            (host, rules.path_key(path))
            for ingress, _ in requested
            for rule in ingress.spec.rules
            if self._owned[host := (rule.host or "").lower()] == ingress.metadata.namespace
            for path in (rule.http.paths if rule.http is not None else ())
        }
        self._closed_by = {host: ingress for host, ingress, options in of_owners if options.closes_host}

    def _bypassed_restrictions(self, requested: list[tuple[Ingress, Annotated]]) -> dict[tuple[str, str], str]:
        """Return the hosts and guest namespaces where an open path would get requests for a restricted one.

        A guest has no regular expressions or string prefixes, so its restricted paths can take fewer than in nginx.
        """
        paths: dict[tuple[str, str], list[tuple[HTTPIngressPath, Annotated]]] = defaultdict(list)
        for ingress, options in requested:
            for rule in ingress.spec.rules:
                if (
                    rule.http is not None
                    and self._owned[host := (rule.host or "").lower()] != ingress.metadata.namespace
                ):
                    paths[host, ingress.metadata.namespace] += [(path, options) for path in rule.http.paths]
        found = {}
        for key, listed in paths.items():
            prefixes = {rules.path_key(path) for path, options in listed if not options.restrictions}
            for path, options in listed:
                text = path.path or "/"
                is_narrowed = options.regex or (path.path_type == "ImplementationSpecific" and text[-1] not in "/*")
                parents = ((text[:end], False) for end, char in enumerate(text) if char == "/")
                if options.restrictions and is_narrowed and not prefixes.isdisjoint(parents):
                    found[key] = text
        return found

    def add(self, ingress: Ingress, requested: Annotated) -> Iterator[str]:
        """Add an Ingress, and yield a message for each part that cannot be served."""
        namespace, created, default = ingress.metadata.namespace, ingress.metadata.creation_timestamp, None
        yield from filter(None, [requested.closed])
        if ingress.spec.default_backend is not None:
            reason = "a default backend also serves other hosts, which do not require client certificates"
            options = replace(
                requested, rewrite_target="", closed=reason if requested.client_certificates else requested.closed
            )
            options = self._auth_services.resolve(options, namespace, None)
            default = rules.rule_of(self._view, namespace, ingress.spec.default_backend, options, Match(), "")
            yield from filter(None, [_backend_problem(default)])
            rank = bool(ingress.spec.rules), ingress.metadata.created_seconds, full_name(ingress)
            hosts = ((rule.host or "").lower() for rule in ingress.spec.rules)
            # Other hosts must not offer a way around a restriction that another Ingress puts on the whole host.
            if options.closed or not any(each in self._with_certificates or each in self._closed_by for each in hosts):
                self.fallbacks.append((rank, default))
        redirects = rules.host_redirects(ingress)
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
            if narrowed := self._bypassed.get((host, namespace)):
                reason = (
                    f"{host or 'any host'} belongs to another namespace, so the restricted path {narrowed} cannot "
                    "match as in nginx: give it the pathType Prefix, without use-regex or rewrite-target"
                )
                options = replace(options, closed=options.closed or reason)
            if (closer := self._closed_by.get(host)) is not None:
                reason = f"{host or 'any host'} is closed by an access restriction of Ingress {full_name(closer)}"
                options = replace(options, closed=options.closed or reason)
                site.default = Rule(backends=(RuleBackend(problem=reason),), namespace=closer.metadata.namespace)
            if target := redirects.get(host):
                options = replace(options, rule=replace(options.rule, redirect=Redirect(status=308, host=target)))
            options = self._auth_services.resolve(options, namespace, host)
            for path in rule.http.paths if rule.http is not None else ():
                yield from filter(None, [self._add_path(ingress, options, host, path)])

    def _add_path(self, ingress: Ingress, options: Annotated, host: str, path: HTTPIngressPath) -> str:
        site, text, key = self._sites[host], path.path or "", rules.path_key(path)
        if (owner := self._owned[host]) != ingress.metadata.namespace and (host, key) in self._owners_paths:
            return f"{host or 'any host'}{text or '/'} belongs to namespace {owner}, which owns the host"
        match = rules.path_match(
            path,
            options,
            among_regexes=host in self._with_regexes,
            among_restricted=host in self._with_restrictions,
            is_owner=owner == ingress.metadata.namespace,
        )
        if key in site.paths:
            older, older_options = site.paths[key]
            is_same = (site.written[key].path, site.written[key].path_type) == (path.path, path.path_type)
            if is_same or not options.restrictions or older.namespace != ingress.metadata.namespace:
                return f"{host or 'any host'}{text or '/'} belongs to an older Ingress"
            # In nginx, /a and /a/, or two types of a path, do not conflict, so the restriction was in effect.
            if options.restrictions != older_options.restrictions:
                reason = f"{host or 'any host'}{text} is also in an older Ingress with other restrictions: remove one"
                options = replace(options, closed=reason)
                site.paths[key] = replace(older, backends=(RuleBackend(),), redirect=None), options
            key = f"{text} {path.path_type}", key[1]
        self._regex_chars[full_name(ingress)] += len(match.path) if match.path_type == "Regex" else 0
        if match.path_type == "Regex" and self._regex_chars[full_name(ingress)] > REGEX_CHARS_MAX:
            # Another namespace must not be able to close the owner's host.
            if not options.restrictions or self._owned[host] != ingress.metadata.namespace:
                return f"{TOO_MANY_REGEXES}, so the last paths are not served: split the Ingress"
            closed = Rule(matches=(_EVERY_PATH,), backends=(RuleBackend(),), namespace=ingress.metadata.namespace)
            site.closed = closed  # the restricted requests must not reach an unrestricted path
            return f"{TOO_MANY_REGEXES}, so the host's requests get a 503 response: split the Ingress"
        rule = rules.rule_of(self._view, ingress.metadata.namespace, path.backend, options, match, text)
        if options.literal_paths and not options.regex:
            rule = replace(rule, literal_path=rules.literal_match(path))
        if is_for_masters(ingress, path.backend) and not options.closed and rule.redirect is None:
            rule = replace(rule, backends=(masters_backend(self._view),))
        problem = rule_problem(rule)
        if problem and match.path_type == "Regex" and options.restrictions and rule_problem(Rule(matches=(match,))):
            # Omitting the match would leave the restricted requests to an unrestricted path.
            problem += ", so all paths that it could match get a 503 response"
            rule = Rule(matches=(rules.covering_match(text),), backends=(RuleBackend(),), namespace=rule.namespace)
        if not text.startswith(CHALLENGE_PATH):
            rule = replace(rule, https_port=self._https_port(ingress, options, host))
        site.paths[key], site.written[key] = (rule, options), path
        if options.passthrough:
            site.passthrough = site.passthrough or rule
        if regex_budget.add_load(site.regex_weights, [(rule.matches[0], rule)]) > regex_budget.LOAD_MAX:
            problem = problem or f"requests may get 404 or match another path, because {regex_budget.TOO_COMPLEX}"
        return f"{host or 'any host'}: {problem}" if problem else _backend_problem(rule)

    def _https_port(self, ingress: Ingress, options: Annotated, host: str) -> int | None:
        """Return the port to which the Ingress redirects plain HTTP requests for the host, if it does."""
        is_redirected = options.redirect_always or (
            options.redirect_with_tls
            and (
                options.passthrough
                or any(not tls.hosts or host in tls.hosts or wildcard_of(host) in tls.hosts for tls in ingress.spec.tls)
            )
        )
        return self._https if is_redirected else None

    def add_www_aliases(self, ingress: Ingress) -> None:
        """Add the redirects of from-to-www-redirect, for the hosts that no rule serves."""
        namespace = ingress.metadata.namespace
        for alias, host in nginx.www_aliases(ingress).items():
            if alias not in self._sites and self._owned.get(alias) == namespace:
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

    def hosts(self) -> Iterator[tuple[str, HostRules]]:
        for name, site in self._sites.items():
            keys = sorted(site.paths, key=lambda key: (-len(key[0]), not key[1]))
            if name in self._with_regexes and name in self._with_restrictions:  # the order of nginx
                texts = {key: path.path or "/" for key, path in site.written.items()}
                keys = sorted(texts, key=lambda key: (len(texts[key]), texts[key]), reverse=True)
            paths, default = [site.paths[key][0] for key in keys], site.default
            if site.client_certificates is not None:
                paths, default = (
                    list(map(_without_certificate_headers, paths)),
                    default and _without_certificate_headers(default),
                )
            yield (
                name,
                HostRules(
                    since=site.since,
                    rules=(*filter(None, [site.app_root, site.closed]), *paths),
                    default=default,
                    redirect=site.redirect,
                    passthrough=site.passthrough,
                    client_certificates=site.client_certificates,
                ),
            )


def _without_certificate_headers(rule: Rule) -> Rule:
    return replace(rule, untrusted_headers=(*rule.untrusted_headers, *_CERTIFICATE_HEADERS))


def _backend_problem(rule: Rule) -> str:
    return next((each.problem for each in (*rule.backends[:1], rule.auth_backend) if each and each.problem), "")


def wildcard_of(host: str) -> str:
    return f"*.{host.partition('.')[2]}"
