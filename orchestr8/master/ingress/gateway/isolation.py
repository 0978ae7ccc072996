"""Keep a host's requests from falling through to the wildcard listeners and routes of other namespaces. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from orchestr8.master.ingress.routes import order
from orchestr8.master.ingress.routes.model import HostPattern, Listener, ListenerProtocol, Rule, VirtualHost
from orchestr8.master.policy.host_names.ownership import WIDER_RULES, Ownership


def isolated(listeners: Sequence[Listener], names: Iterable[str], operator: str, owners: Ownership) -> list[Listener]:
    """Return the listeners of one address, preceded by a dedicated one for each host and port that needs it.

    ``names`` are the Gateway's hosts. ``operator`` is its namespace, which is trusted with all of its requests.
    """
    by_port: dict[int, list[Listener]] = {}
    for each in listeners:
        by_port.setdefault(each.port, []).append(each)
    widest_first = sorted(filter(None, names), key=lambda name: (name.count("."), not name.startswith("*")))
    dedicated: list[Listener] = []
    for of_port in by_port.values():
        if _namespaces(of_port) - {operator, ""}:
            dedicated += _dedicated_listeners(order.by_host(of_port), widest_first, operator, owners)
    replaced = {(each.port, each.host) for each in dedicated}
    return [*dedicated, *(each for each in listeners if (each.port, each.host) not in replaced)]


def _namespaces(listeners: Sequence[Listener]) -> set[str]:
    rules = (rule for each in listeners for virtual in each.virtual_hosts for rule in (*virtual.rules, virtual.default))
    return {*(each.namespace for each in listeners), *(rule.namespace for rule in rules if rule is not None)}


def _dedicated_listeners(
    listeners: dict[HostPattern, Listener], names: Sequence[str], operator: str, owners: Ownership
) -> Iterator[Listener]:
    indexes = {pattern: order.index_by_host(each) for pattern, each in listeners.items()}
    dedicated: set[HostPattern] = set()
    for name in names:
        host, is_trusted = HostPattern(name), partial(_is_trusted, owners, operator, name)
        wider = list(order.covering(host))
        covering = [listeners[each] for each in wider if each in listeners]
        if not covering or covering[0].protocol == "TCP":
            continue
        usable = (each for each in covering if each.host == host or host in indexes[each.host] or is_trusted(each))
        if (chosen := next(usable, None)) is None:
            protocol: ListenerProtocol = "HTTP" if covering[0].protocol == "HTTP" else "HTTPS"
            dedicated.add(host)
            yield Listener(port=covering[0].port, protocol=protocol, host=host, namespace=owners.owner(name))
            continue
        tried = [each for pattern in wider for each in indexes[chosen.host].get(pattern, ())]
        kept = [each if each.host == host else _trusted_part(each, is_trusted) for each in tried]
        if chosen is not covering[0] or kept != tried or not dedicated.isdisjoint(wider):
            dedicated.add(host)
            yield replace(chosen, host=host, virtual_hosts=tuple(kept))


def _is_trusted(owners: Ownership, operator: str, host: str, part: Listener | Rule) -> bool:
    return part.namespace in (operator, "") or owners.may_fall_through(host, part.namespace, WIDER_RULES)


def _trusted_part(virtual: VirtualHost, is_trusted: Callable[[Rule], bool]) -> VirtualHost:
    default = virtual.default if virtual.default is not None and is_trusted(virtual.default) else None
    return replace(virtual, rules=tuple(filter(is_trusted, virtual.rules)), default=default)
