"""Translate the rules of a route of any kind into the route model, one rule at a time.

An unresolved backend responds with 500 for its share of requests. A rule with an unsupported filter responds with 500
for all of them, because omitting the rule would send its requests to another rule that lacks the filter.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from orchestr8.api.machinery.durations import parse_seconds
from orchestr8.api.network.ingress import REGEX_CHARS_MAX
from orchestr8.api.network.service import Service
from orchestr8.master.ingress.gateway import references
from orchestr8.master.ingress.gateway.backend_tls import BackendPolicies
from orchestr8.master.ingress.gateway.conditions import Fault, merge_faults
from orchestr8.master.ingress.gateway.objects import (
    BackendRef,
    Filter,
    GrpcMethod,
    HeaderModifier,
    NamedValue,
    Parsed,
    PathModifier,
    RouteMatch,
    RouteRule,
    RouteSpec,
    RouteTimeouts,
)
from orchestr8.master.ingress.proxy.checks import TOO_MANY_REGEXES, rule_problem
from orchestr8.master.ingress.proxy.haproxy import CONNECT_SECONDS
from orchestr8.master.ingress.routes import model
from orchestr8.master.ingress.routes.backends import service_backend
from orchestr8.store.view import View

_BACKEND_FILTERS = ("RequestHeaderModifier", "ResponseHeaderModifier")
_RULE_FILTERS = (*_BACKEND_FILTERS, "RequestRedirect", "URLRewrite", "CORS")
_REGEX = "RegularExpression"
_ANY_NAME = "[^/]+"

Part = TypeVar("Part", model.Rule, model.RuleBackend)


class RouteRules(msgspec.Struct, frozen=True, kw_only=True):
    """The translated rules of a route.

    ``dropped`` explains why some rules are invalid, and ``refusal`` why all of them are. ``services`` holds the
    (namespace, name) of each backend.
    """

    rules: tuple[model.Rule, ...]
    services: frozenset[tuple[str, str]]
    unresolved: Fault | None
    dropped: Fault | None
    refusal: Fault | None


def route_rules(view: View, route: Parsed[RouteSpec], policies: BackendPolicies) -> RouteRules:
    if sum(_regex_chars(match) for spec in route.spec.rules for match in _matches(spec)) > REGEX_CHARS_MAX:
        refusal = Fault("UnsupportedValue", f"{TOO_MANY_REGEXES}: split the route")
        return RouteRules(rules=(), services=frozenset(), unresolved=None, dropped=None, refusal=refusal)
    rules: list[model.Rule] = []
    unresolved: list[Fault] = []
    dropped: list[Fault] = []
    services = set()
    for index, spec in enumerate(route.spec.rules):
        backends = []
        for reference in spec.backend_refs:
            found = _backend(view, route, reference, policies)
            if isinstance(found, Fault):
                unresolved.append(found)
                found = model.RuleBackend(status=500)
            else:
                services.add((reference.namespace or route.namespace, reference.name))
            backends.append(_with_headers(replace(found, weight=reference.weight), reference.filters))
        failing = model.Rule(matches=_matches(spec), grpc=route.kind == "GRPCRoute", namespace=route.namespace)
        rule = _with_filters(
            replace(failing, backends=tuple(backends), timeouts=_timeouts(spec.timeouts)), spec.filters
        )
        extensions = list(_extensions(spec))
        unresolved += extensions
        if fault := _unsupported(route.kind, spec, rule):
            dropped.append(Fault(fault.reason, f"Dropped Rule spec.rules[{index}]: {fault.message}"))
        if not fault and not extensions:
            rules.append(rule)
        elif not rule_problem(failing):
            rules.append(failing)
    all_dropped = len(dropped) == len(route.spec.rules)
    return RouteRules(
        rules=tuple(rules),
        services=frozenset(services),
        unresolved=merge_faults(unresolved),
        dropped=None if all_dropped else merge_faults(dropped),
        refusal=merge_faults(dropped) if all_dropped else None,
    )


def _regex_chars(match: model.Match) -> int:
    values = [each.value for each in (*match.headers, *match.query) if each.regex]
    return sum(map(len, values)) + (len(match.path) if match.path_type == "Regex" else 0)


def _backend(
    view: View, route: Parsed[RouteSpec], reference: BackendRef, policies: BackendPolicies
) -> model.RuleBackend | Fault:
    if references.kind_text(reference) != "Service":
        return Fault("InvalidKind", f"a backend must be a Service, not a {references.kind_text(reference)}")
    if fault := references.grant_fault(view, route, reference):
        return fault
    namespace, name = reference.namespace or route.namespace, reference.name
    protocol = "UDP" if route.kind == "UDPRoute" else "TCP"
    backend = service_backend(
        view, namespace, name, reference.port or 0, endpoints=protocol == "UDP", protocol=protocol
    )
    service = view.get(Service, namespace, name)
    is_external = service is not None and service.spec.type == "ExternalName"
    if is_external and protocol == "UDP":
        return Fault("UnsupportedProtocol", f"service {namespace}/{name} is an ExternalName, which UDP cannot reach")
    ports = [each for each in (service.spec.ports if service else ()) if each.port == reference.port]
    if not ports and not is_external:
        return Fault("BackendNotFound", backend.problem)
    if is_external and backend.problem:
        return Fault("RefNotPermitted", backend.problem)
    port = next((each for each in ports if (each.protocol or "TCP") == protocol), None)
    if ports and port is None:
        return Fault(
            "UnsupportedProtocol", f"port {reference.port} of service {namespace}/{name} is not a {protocol} port"
        )
    if route.kind in ("TCPRoute", "UDPRoute"):
        return replace(backend, http2=False, tls=None)
    if route.kind == "TLSRoute":
        backend = replace(backend, http2=False, tls=None)
    elif route.kind == "GRPCRoute":
        backend = replace(backend, http2=True)
    policy = policies.of(namespace, name, (port and port.name) or "")
    if policy is None:
        return backend
    return replace(backend, tls=policy.tls) if policy.tls else model.RuleBackend(status=500)


def _extensions(spec: RouteRule) -> Iterator[Fault]:
    for each in (*spec.filters, *(each for backend in spec.backend_refs for each in backend.filters)):
        if each.extension_ref is not None:
            yield Fault("InvalidKind", f"filters of kind {references.kind_text(each.extension_ref)} are not supported")


def _unsupported(kind: str, spec: RouteRule, rule: model.Rule) -> Fault | None:
    names = [f"the filter {each.type}" for each in spec.filters if each.type not in (*_RULE_FILTERS, "ExtensionRef")]
    names += [
        f"the filter {each.type} on a backend"
        for backend in spec.backend_refs
        for each in backend.filters
        if each.type not in (*_BACKEND_FILTERS, "ExtensionRef")
    ]
    experimental = (("retry", spec.retry), ("sessionPersistence", spec.session_persistence))
    names += [name for name, value in experimental if value is not None]
    if kind == "UDPRoute" and sum(each.weight > 0 for each in spec.backend_refs) > 1:
        names.append("splitting UDP traffic between several backends")
    if names:
        return Fault("UnsupportedValue", f"{names[0]} is not supported")
    if {"RequestRedirect", "URLRewrite"} <= {each.type for each in spec.filters}:
        return Fault("IncompatibleFilters", "a rule cannot both redirect and rewrite")
    problem = rule_problem(rule)
    return Fault("UnsupportedValue", problem) if problem else None


def _matches(spec: RouteRule) -> tuple[model.Match, ...]:
    return tuple(map(_match, spec.matches or (RouteMatch(),)))


def _match(spec: RouteMatch) -> model.Match:
    match = model.Match(headers=_values(spec.headers, fold=True), query=_values(spec.query_params, fold=False))
    if isinstance(spec.method, GrpcMethod):
        return _with_method(match, spec.method)
    path_type = {"PathPrefix": "Prefix", _REGEX: "Regex"}.get(spec.path.type, "Exact")
    return replace(match, path=spec.path.value, path_type=path_type, method=spec.method)


def _with_method(match: model.Match, spec: GrpcMethod) -> model.Match:
    """Return the match for /SERVICE/METHOD, the path of a gRPC call."""
    if spec.type == _REGEX:
        service, method = (
            each.removeprefix("^").removesuffix("$") or _ANY_NAME for each in (spec.service, spec.method)
        )
        return replace(match, path=f"/(?:{service})/(?:{method})", path_type="Regex")
    if not spec.method:
        return replace(match, path=f"/{spec.service}")
    if not spec.service:
        return replace(match, path=f"/{_ANY_NAME}/{spec.method}", path_type="Regex")
    return replace(match, path=f"/{spec.service}/{spec.method}", path_type="Exact")


def _values(values: Sequence[NamedValue], *, fold: bool) -> tuple[model.ValueMatch, ...]:
    """Return a match for the first value of each name. ``fold`` makes names case-insensitive."""
    first: dict[str, NamedValue] = {}
    for each in values:
        first.setdefault(each.name.lower() if fold else each.name, each)
    return tuple(
        model.ValueMatch(name=name, value=each.value, regex=each.type == _REGEX) for name, each in first.items()
    )


def _with_filters(rule: model.Rule, filters: Sequence[Filter]) -> model.Rule:
    for each in filters:
        if each.type == "URLRewrite":
            rule = replace(rule, rewrite_host=each.url_rewrite.hostname, rewrite_path=_path(each.url_rewrite.path))
        elif (to := each.request_redirect) is not None:
            redirect = model.Redirect(
                status=to.status_code, scheme=to.scheme, host=to.hostname, port=to.port, path=_path(to.path)
            )
            rule = replace(rule, redirect=redirect)
        elif each.cors is not None:
            cors = model.Cors(
                origins=each.cors.allow_origins,
                methods=each.cors.allow_methods,
                headers=each.cors.allow_headers,
                expose=each.cors.expose_headers,
                credentials=each.cors.allow_credentials,
                max_age_seconds=each.cors.max_age,
            )
            rule = replace(rule, cors=cors)
    return _with_headers(rule, filters)


def _with_headers(part: Part, filters: Sequence[Filter]) -> Part:
    for each in filters:
        if each.type == "RequestHeaderModifier":
            part = replace(part, request_headers=_headers(each.request_header_modifier))
        elif each.type == "ResponseHeaderModifier":
            part = replace(part, response_headers=_headers(each.response_header_modifier))
    return part


def _headers(spec: HeaderModifier) -> model.HeaderChanges:
    set_, add = (tuple((each.name, each.value) for each in _values(part, fold=True)) for part in (spec.set, spec.add))
    return model.HeaderChanges(set=set_, add=add, remove=spec.remove)


def _path(spec: PathModifier | None) -> model.PathChange | None:
    if spec is None:
        return None
    if spec.type == "ReplaceFullPath":
        return model.PathChange(kind="Full", value=spec.replace_full_path or "/")
    return model.PathChange(kind="Prefix", value=spec.replace_prefix_match or "/")


def _timeouts(spec: RouteTimeouts) -> model.Timeouts:
    """Use the shorter of the two timeouts; 0 disables one. Without retries, both cover a single backend request."""
    seconds = [parse_seconds(each) for each in (spec.request, spec.backend_request) if each]
    if not (bound := min(filter(None, seconds), default=0)):
        return model.Timeouts(silence_seconds=0 if seconds else None)
    return model.Timeouts(connect_seconds=min(bound, CONNECT_SECONDS), silence_seconds=bound, total_seconds=bound)
