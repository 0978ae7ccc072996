"""Warn Gateways, ListenerSets and routes about parts omitted because the proxy configuration is full. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from orchestr8.master.ingress.gateway.hosts import survey
from orchestr8.master.ingress.gateway.objects import Parsed
from orchestr8.master.ingress.gateway.survey import SurveyedGateway
from orchestr8.master.ingress.proxy.secret import CONFIG_FULL_MESSAGE
from orchestr8.master.ingress.routes.size_limit import ConfigEntry
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View


def config_full_events(view: View, left_out: Collection[ConfigEntry]) -> Iterator[PlannedEvent]:
    """Yield an event for each object with a host or certificate that was omitted from the proxy configuration."""
    omitted: dict[Parsed[Any], str] = {}
    for gateway in survey(view).placed if left_out else ():
        for owner, name in _hosts_and_secrets(gateway):
            if ConfigEntry(owner.namespace, name) in left_out:
                omitted.setdefault(owner, name or "any host")
    for owner, name in omitted.items():
        yield PlannedEvent(owner.obj, "Warning", "TooMuch", f"{name} is not served: {CONFIG_FULL_MESSAGE}")


def _hosts_and_secrets(gateway: SurveyedGateway) -> Iterator[tuple[Parsed[Any], str]]:
    for listener in gateway.accepted:
        yield listener.owner, listener.spec.hostname
        yield from ((listener.owner, each.secret) for each in listener.certificates)
        for route, hosts in gateway.routes.get(listener, {}).items():
            yield from ((route.resource, host) for host in hosts)
