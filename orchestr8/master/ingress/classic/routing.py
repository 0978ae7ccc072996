"""Translate the served Ingresses into the route model: one HTTP and one TLS listener per host. Pure.

Ingresses that share no host cannot affect each other's rules. Each group of Ingresses is therefore merged separately,
and only again after one of them, or an object that the merge read, has changed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.ingress.classic import guests, sites, summaries
from orchestr8.master.ingress.classic.certificates import certificates
from orchestr8.master.ingress.classic.recording_view import Reads, RecordingView
from orchestr8.master.ingress.classic.summaries import IngressSummary
from orchestr8.master.ingress.gateway.hosts import KINDS as HOST_KINDS
from orchestr8.master.ingress.gateway.hosts import HostAssignment, hosts
from orchestr8.master.ingress.proxy.pods import node_proxies
from orchestr8.master.ingress.routes.certificates import read_certificate
from orchestr8.master.ingress.routes.model import (
    CACHED,
    Certificate,
    HostPattern,
    Listener,
    Match,
    Redirect,
    Rule,
    RuleBackend,
    VirtualHost,
)
from orchestr8.master.policy.host_names.claims import DEFAULT_BACKEND
from orchestr8.master.policy.host_names.ownership import WIDER_RULES
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

# The kinds that the routes depend on.
KINDS = HOST_KINDS | {"NetworkPolicy"}
_NOT_FOUND = Rule(backends=(RuleBackend(status=404),))
_WARM_CERTIFICATES_MAX = 2_000  # more would evict each other from the cache in pki/user_certificates.py
# The groups of the latest pass, by their Ingresses, what those may do on their hosts, and the HTTPS port.
_latest: dict[tuple[object, ...], tuple[Reads, sites.MergedGroup]] = {}


class IngressRoutes(msgspec.Struct, frozen=True, kw_only=True):
    """The merged routes of all Ingresses.

    ``problems`` and ``ignored`` map an Ingress (namespace/name) to messages about unserved parts and ignored
    annotations.
    """

    listeners: tuple[Listener, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    problems: dict[str, tuple[str, ...]] = {}
    ignored: dict[str, tuple[str, ...]] = {}


def served_ingresses(view: View) -> list[Ingress]:
    """Return the Ingresses that have one of our classes or no class, oldest first."""
    return [each.ingress for each in summaries.served(view)]


def ingress_routes(view: View) -> IngressRoutes:
    """Return the routes of all served Ingresses."""
    return view.derived(KINDS, _merge_ingresses)


def warm_caches(view: View) -> Iterator[None]:
    """Do most of the work of ``ingress_routes``, with one group or certificate in each step."""
    served = summaries.served(view)
    yield
    owners = hosts(view)
    yield
    _, (_, https) = node_proxies(cluster_settings.cluster_settings(view).spec.ingress).ports
    for group in _groups(served):
        key, known = _cached_group(view, group, owners, https)
        _latest[key] = known
        yield
    ingresses = (each.ingress for each in served if not each.is_canary)
    secrets = {(each.metadata.namespace, tls.secret_name) for each in ingresses for tls in each.spec.tls}
    for namespace, name in secrets if len(secrets) <= _WARM_CERTIFICATES_MAX else ():
        read_certificate(view, namespace, name or "")
        yield


def _merge_ingresses(view: View) -> IngressRoutes:
    served = summaries.served(view)
    owners = hosts(view)
    owned, may_fall_through = owners.of_ingresses, owners.ownership.may_fall_through
    (_, http), (_, https) = node_proxies(cluster_settings.cluster_settings(view).spec.ingress).ports
    groups = _merged_groups(view, served, owners, https)
    by_host = {host: rules for group in groups for host, rules in group.hosts.items()}
    fallbacks: dict[str, Rule] = {}  # the first of each namespace
    for _, rule in sorted((each for group in groups for each in group.fallbacks), key=lambda each: each[0]):
        fallbacks.setdefault(rule.namespace, rule)
    with_tls = [each.ingress for each in served if each.ingress.spec.tls and not each.is_canary]
    found, host_certificates, certificate_problems = certificates(view, with_tls, owned)
    problems = {name: texts for group in groups for name, texts in group.problems.items()}
    host_problems = {each.name: texts for each in served if (texts := [*guests.problems(each, owners)])}
    for name, texts in (*host_problems.items(), *certificate_problems.items()):
        problems[name] = tuple(dict.fromkeys((*problems.get(name, ()), *texts)))
    listeners: list[Listener] = []
    for host in sorted({"", *owned}):
        rules = by_host.get(host) or _covering_rules(host, by_host, owners)
        allowed = (rule for name, rule in fallbacks.items() if may_fall_through(host, name, DEFAULT_BACKEND))
        default = rules.default or (next(allowed, None) if fallbacks else None)
        listeners += _listeners(host, owned.get(host, ""), rules, default, host_certificates.get(host, ()), http, https)
    return IngressRoutes(
        listeners=tuple(listeners),
        certificates=found,
        problems=problems,
        ignored={name: texts for group in groups for name, texts in group.ignored.items()},
    )


def _covering_rules(host: str, by_host: Mapping[str, sites.HostRules], owners: HostAssignment) -> sites.HostRules:
    """Return the rules for a host that appears only under spec.tls, without those that its owner does not allow."""

    def if_allowed(rule: Rule | None) -> Rule | None:
        return (
            rule if rule is not None and owners.ownership.may_fall_through(host, rule.namespace, WIDER_RULES) else None
        )

    site = by_host.get(sites.wildcard_of(host)) or by_host.get("") or sites.HostRules()
    rules = tuple(filter(if_allowed, site.rules))
    return replace(site, rules=rules, default=if_allowed(site.default), passthrough=if_allowed(site.passthrough))


def _merged_groups(
    view: View, served: Sequence[IngressSummary], owners: HostAssignment, https: int
) -> list[sites.MergedGroup]:
    current = dict(_cached_group(view, group, owners, https) for group in _groups(served))
    _latest.clear()
    _latest.update(current)
    return [merged for _, merged in current.values()]


def _cached_group(
    view: View, group: Sequence[IngressSummary], owners: HostAssignment, https: int
) -> tuple[tuple[object, ...], tuple[Reads, sites.MergedGroup]]:
    """Return a group's key and value for ``_latest``. The group is merged again if its entry is missing or stale."""
    owned, ownership = owners.of_ingresses, owners.ownership
    refused = [guests.refused_paths(each, ownership) for each in group] if ownership.refusals else []
    trusted = guests.trusted_paths(group, ownership) if len(group) > 1 else frozenset()
    key = (https, trusted, *group, *filter(None, refused), *[owned.get(host) for each in group for host in each.routed])
    known = _latest.get(key)
    if known is None or not known[0].are_unchanged_in(view):
        recording = RecordingView(view)
        permitted = [guests.without_refused_paths(each, ownership) for each in group]
        known = recording.reads, sites.merge_group(recording, permitted, owned, trusted, https)
    return key, known


def _groups(served: Sequence[IngressSummary]) -> list[list[IngressSummary]]:
    """Return the sets of Ingresses that are connected by shared hosts, each sorted like ``served``."""
    parents = list(range(len(served)))  # a union-find forest
    first_with_host: dict[str, int] = {}

    def root(index: int) -> int:
        while parents[index] != index:
            parents[index] = parents[parents[index]]
            index = parents[index]
        return index

    for index, each in enumerate(served):
        for host in each.routed:
            if (first := first_with_host.setdefault(host, index)) != index:
                parents[root(index)] = root(first)
    groups: dict[int, list[IngressSummary]] = {}
    for index, each in enumerate(served):
        groups.setdefault(root(index), []).append(each)
    return list(groups.values())


@lru_cache(maxsize=CACHED)
def _listeners(
    name: str,
    owner: str,
    site: sites.HostRules,
    default: Rule | None,
    own: tuple[Certificate, ...],
    http: int,
    https: int,
) -> tuple[Listener, Listener]:
    host, rules = HostPattern(name, one_label=name.startswith("*.")), site.rules
    if site.redirect:
        rules = tuple(replace(rule, https_port=https) for rule in rules)
        default = replace(default or _NOT_FOUND, https_port=https)
    plain = secure = VirtualHost(host=host, rules=rules, default=default, since=site.since)
    if any(rule.http_only for rule in rules):
        hidden = (replace(_NOT_FOUND, matches=rule.matches) if rule.http_only else rule for rule in rules)
        secure = replace(secure, rules=tuple(hidden))
    # A client certificate needs TLS up to this proxy, even if a trusted proxy in front of it reports HTTPS.
    if site.client_certificates is not None:
        plain = replace(secure, rules=(), default=Rule(redirect=Redirect(status=308, scheme="https", port=https)))
    for_http = Listener(port=http, host=host, virtual_hosts=(plain,), namespace=owner)
    if site.passthrough is not None:
        passed = replace(secure, rules=(replace(site.passthrough, matches=(Match(),)),))
        return for_http, Listener(port=https, protocol="TLS", host=host, virtual_hosts=(passed,), namespace=owner)
    return for_http, Listener(
        port=https,
        protocol="HTTPS",
        host=host,
        virtual_hosts=(secure,),
        certificates=own,
        client_certificates=site.client_certificates,
        namespace=owner,
    )
