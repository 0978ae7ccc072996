"""Translate one Ingress path and the Ingress's annotations into a rule of the route model. Pure."""

from __future__ import annotations

import re

from msgspec.structs import replace

from orchestr8.api.network.ingress import HTTPIngressPath, Ingress, IngressBackend
from orchestr8.api.network.service import Service
from orchestr8.applications.objects import REDIRECT_HOSTS, split_hosts
from orchestr8.master.ingress.classic import guards
from orchestr8.master.ingress.classic.nginx import Annotated
from orchestr8.master.ingress.proxy.quoting import regex_prefix
from orchestr8.master.ingress.routes.backends import service_backend
from orchestr8.master.ingress.routes.model import BackendTls, Match, PathChange, Rule, RuleBackend
from orchestr8.store.view import View

_SPECIFIC = "ImplementationSpecific"


def path_key(path: HTTPIngressPath) -> tuple[str, bool]:
    """Return the path and whether it is exact. Two paths of a host conflict if they have the same key."""
    exact = path.path_type == "Exact"
    return path.path or "" if exact else (path.path or "").rstrip("/"), exact


def path_match(
    path: HTTPIngressPath, options: Annotated, *, among_regexes: bool, among_restricted: bool, is_owner: bool
) -> Match:
    """Return the match for a path.

    ``among_regexes`` means that the host has regex paths, which would outrank any prefix, and ``among_restricted`` that
    it has restricted ones. In any class, a restricted path takes at least the requests that it would take in nginx, and
    an open path beside it takes no more. Otherwise a request that nginx rejected could reach the open path.
    """
    text, is_exact, is_specific = path.path or "/", path.path_type == "Exact", path.path_type == _SPECIFIC
    is_widened = is_owner and bool(options.restrictions)
    # For nginx, /a/ among regular expressions does not match /a, and /a* is otherwise no wildcard.
    keeps_ending = text.endswith("/") if among_regexes else text.endswith("*") and options.string_prefixes
    if options.literal_paths and not options.regex:
        match = literal_match(path)
    elif among_regexes and is_widened:
        # nginx anchors only the first alternative. Searching costs many steps, so avoid it if all are anchored.
        is_searched = "|" in text and not regex_prefix(f"^{text}")
        return Match(path=f"(?i).*?(?:^{text}).*" if is_searched else f"(?i)(?:{text}).*", path_type="Regex")
    elif is_exact:
        if among_regexes and among_restricted:  # a longer restricted path comes first
            return Match(path=re.escape(text), path_type="Regex")
        match = Match(path=text, path_type="Exact")
    elif options.regex or (among_regexes and options.string_prefixes and is_specific):
        # As in nginx, this is a case-insensitive prefix match, which one Ingress enables for the others on its host.
        return Match(path=f"(?i)(?:{text}).*", path_type="Regex")
    elif among_restricted and keeps_ending and not options.restrictions:
        match = Match(path=text, path_type="StringPrefix")
    else:
        # The load balancers of AWS and Google Cloud write a prefix as /app/* or /app*.
        is_string = options.string_prefixes or is_widened or text.endswith("*")
        text = text.rstrip("*") if is_specific else text
        is_open_ended = (is_string if is_specific else is_widened and options.for_traefik) and not text.endswith("/")
        match = Match(path=text.rstrip("/") or "/", path_type="StringPrefix" if is_open_ended else "Prefix")
    if not among_regexes or match.path_type == "Exact":
        return match
    if match.path_type == "StringPrefix":
        return Match(path=f"{re.escape(match.path)}.*", path_type="Regex")
    return Match(path=f"{re.escape(match.path.rstrip('/'))}(?:/.*)?", path_type="Regex")


def literal_match(path: HTTPIngressPath) -> Match:
    """Return the match for a path of an Ingress with literal paths, where /app/* does not match /app."""
    text = path.path or "/"
    if path.path_type == _SPECIFIC:
        return Match(path=text.removesuffix("*"), path_type="StringPrefix")
    return Match(path=text, path_type="Exact") if path.path_type == "Exact" else Match(path=text.rstrip("/") or "/")


def covering_match(regex: str) -> Match:
    """Return a valid match for at least the paths that an unsupported regular expression would match."""
    literal = re.match(r"/(?:[A-Za-z0-9/_-](?![?*{])){0,200}", regex) if "|" not in regex else None
    return Match(path=f"(?i){literal[0] if literal else ''}.*", path_type="Regex")


def host_redirects(ingress: Ingress) -> dict[str, str]:
    """Return the hosts that the Ingress redirects to its first other host, each with that host."""
    redirected = set(split_hosts(ingress.metadata.annotations.get(REDIRECT_HOSTS, "")))
    hosts = (rule.host.lower() for rule in ingress.spec.rules if rule.host and "*" not in rule.host)
    main = next((each for each in hosts if each not in redirected), "")
    return dict.fromkeys(redirected if main else (), main)


def rule_of(view: View, namespace: str, target: IngressBackend, options: Annotated, match: Match, path: str) -> Rule:
    """Return the rule that forwards the requests selected by ``match`` to ``target``."""
    if options.closed:
        return Rule(matches=(match,), backends=(RuleBackend(problem=options.closed),), namespace=namespace)
    if options.rule.redirect is not None:
        return replace(options.rule, matches=(match,), namespace=namespace)
    rewrite = options.rule.rewrite_path
    if options.rewrite_target not in ("", path):
        has_groups = match.path_type == "Regex" and "$" in options.rewrite_target
        new = options.rewrite_target if has_groups else re.sub(r"\$[1-9]", "", options.rewrite_target)
        rewrite = PathChange(kind="Regex" if has_groups else "Full", value="/" + new.removeprefix("/"))
    backends = (backend_of(view, namespace, target, options),)
    return replace(options.rule, matches=(match,), backends=backends, rewrite_path=rewrite, namespace=namespace)


def backend_of(view: View, namespace: str, target: IngressBackend, options: Annotated) -> RuleBackend:
    service = target.service
    if service is None or service.port is None:
        return RuleBackend(problem="only Services are supported as backends")
    stored = view.get(Service, namespace, service.name)
    if stored is not None and (key := guards.service_restriction(stored.metadata.annotations)):
        reason = f"restrictions are not supported on service {namespace}/{service.name}; move it to the Ingress"
        return RuleBackend(problem=guards.closed_message(key, reason))
    port, dials_pods = service.port.name or service.port.number or 0, options.rule.session or options.rule.hash_by
    backend = service_backend(view, namespace, service.name, port, endpoints=bool(dials_pods))
    if not backend.addresses and backend.cluster_address is not None:
        # Held requests wait in this configuration, and the next pod is ready before it is reloaded.
        backend = replace(backend, addresses=(backend.cluster_address,), problem="")
    if options.protocol in ("", "AUTO_HTTP"):
        return backend
    tls = BackendTls(server_name=backend.external[0] if backend.external else "")
    return replace(
        backend, http2=options.protocol.startswith("GRPC"), tls=tls if options.protocol.endswith("S") else None
    )
