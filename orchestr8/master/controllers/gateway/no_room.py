"""Tell Gateways, ListenerSets and routes what of them the proxies' configuration has no room for. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from orchestr8.master.controllers.gateway.objects import Parsed
from orchestr8.master.controllers.gateway.survey import SurveyedGateway, survey
from orchestr8.master.controllers.proxy.secret import NO_ROOM
from orchestr8.master.controllers.routes.room import Holding
from orchestr8.store.plan import PlannedEvent
from orchestr8.store.view import View


def no_room_events(view: View, left_out: Collection[Holding]) -> Iterator[PlannedEvent]:
    """Yield an event for each object that has lost something, on the proxies that serve Gateways."""
    lost: dict[Parsed[Any], str] = {}
    for gateway in survey(view).placed if left_out else ():
        for owner, name in _named(gateway):
            if Holding(owner.namespace, name) in left_out:
                lost.setdefault(owner, name or "any host")
    for owner, name in lost.items():
        yield PlannedEvent(owner.obj, "Warning", "TooMuch", f"{name} is left out: {NO_ROOM}")


def _named(gateway: SurveyedGateway) -> Iterator[tuple[Parsed[Any], str]]:
    for listener in gateway.accepted:
        yield listener.owner, listener.spec.hostname
        yield from ((listener.owner, each.secret) for each in listener.certificates)
        for route, hosts in gateway.routes.get(listener, {}).items():
            yield from ((route.resource, host) for host in hosts)
