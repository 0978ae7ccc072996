"""Finds the Ingresses that send a path of another Ingress to a different Service. Only one of them is served. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.ingress.classic import rules, summaries
from orchestr8.master.ingress.classic.canaries import is_canary
from orchestr8.master.policy.host_names.records import read_records
from orchestr8.store.view import View

_Path = tuple[str, bool]
_Service = tuple[str, str]


def rivals(view: View, ingress: Ingress, host: str) -> Iterator[Ingress]:
    own = {} if is_canary(ingress) else dict(_routes(ingress, host))
    for other in view.derived(summaries.KINDS, _by_host).get(host, ()):
        is_other = summaries.full_name(other) != summaries.full_name(ingress)
        if is_other and any(own.get(path, service) != service for path, service in _routes(other, host)):
            yield other


def winning_rival(view: View, ingress: Ingress, host: str) -> Ingress | None:
    """The namespace that owns the host wins, and then the older Ingress."""
    record = read_records(view).get(host)

    def rank(each: Ingress) -> tuple[bool, float, str]:
        is_guest = record is not None and record.namespace != each.metadata.namespace
        return is_guest, each.metadata.created_seconds, summaries.full_name(each)

    winner = min([ingress, *rivals(view, ingress, host)], key=rank)
    return None if winner is ingress else winner


def describe_rival(rival: Ingress, host: str, namespace: str) -> str:
    """Never names an object of another namespace."""
    if rival.metadata.namespace != namespace:
        return f"{host} belongs to another namespace"
    return f"{host} belongs to ingress/{rival.metadata.name}"


def _by_host(view: View) -> dict[str, list[Ingress]]:
    found: defaultdict[str, list[Ingress]] = defaultdict(list)
    for each in summaries.served(view):
        for host in each.claimed:
            found[host].append(each.ingress)
    return found


def _routes(ingress: Ingress, host: str) -> Iterator[tuple[_Path, _Service]]:
    for rule in ingress.spec.rules:
        for path in rule.http.paths if rule.http and (rule.host or "").lower() == host else ():
            service = path.backend.service.name if path.backend.service else ""
            yield rules.path_key(path), (ingress.metadata.namespace, service)
