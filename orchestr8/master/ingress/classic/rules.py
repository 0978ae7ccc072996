"""Translate one Ingress path and the Ingress's annotations into a rule of the route model. Pure."""

from __future__ import annotations

import re

from msgspec.structs import replace

from orchestr8.api.network.ingress import IngressBackend
from orchestr8.master.ingress.classic.nginx import Annotated
from orchestr8.master.ingress.routes.backends import service_backend
from orchestr8.master.ingress.routes.model import BackendTls, Match, PathChange, Rule, RuleBackend
from orchestr8.store.view import View


def path_match(path: str, *, exact: bool, regex: bool, among_regexes: bool) -> Match:
    """Return the match for a path.

    ``among_regexes`` means that the host has regex paths, which would outrank any prefix.
    """
    if exact:
        return Match(path=path, path_type="Exact")
    if regex:  # as in nginx: a case-insensitive prefix match
        return Match(path=f"(?i)(?:{path or '/'}).*", path_type="Regex")
    if among_regexes:
        return Match(path=f"{re.escape(path.rstrip('/'))}(?:/.*)?", path_type="Regex")
    return Match(path=path.rstrip("/") or "/")


def rule_of(view: View, namespace: str, target: IngressBackend, options: Annotated, match: Match, path: str) -> Rule:
    """Return the rule that forwards the requests selected by ``match`` to ``target``."""
    if options.closed:
        return Rule(matches=(match,), backends=(RuleBackend(problem=options.closed),), namespace=namespace)
    rewrite = None
    if options.rewrite_target not in ("", path):
        has_groups = match.path_type == "Regex" and "$" in options.rewrite_target
        new = options.rewrite_target if has_groups else re.sub(r"\$[1-9]", "", options.rewrite_target)
        rewrite = PathChange(kind="Regex" if has_groups else "Full", value="/" + new.removeprefix("/"))
    backends = (_backend(view, namespace, target, options),)
    return replace(options.rule, matches=(match,), backends=backends, rewrite_path=rewrite, namespace=namespace)


def _backend(view: View, namespace: str, target: IngressBackend, options: Annotated) -> RuleBackend:
    service = target.service
    if service is None or service.port is None:
        return RuleBackend(problem="only Services are supported as backends")
    port = service.port.name or service.port.number or 0
    backend = service_backend(view, namespace, service.name, port, endpoints=options.rule.session is not None)
    if options.protocol in ("", "AUTO_HTTP"):
        return backend
    tls = BackendTls(server_name=backend.external[0] if backend.external else "")
    return replace(
        backend, http2=options.protocol.startswith("GRPC"), tls=tls if options.protocol.endswith("S") else None
    )
