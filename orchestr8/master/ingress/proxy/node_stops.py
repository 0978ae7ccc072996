"""Notify external load balancers that a node is about to stop, while its proxy still serves requests. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from orchestr8.api.cluster.ingress_settings import READY_PATH, BalancerPhase
from orchestr8.api.cluster.node import Node
from orchestr8.master.ingress.proxy import filters, request_log, rotation
from orchestr8.master.ingress.proxy.files import Files
from orchestr8.master.ingress.routes.model import Routes
from orchestr8.util.addresses import parse_address


def stopping_addresses(nodes: Iterable[Node], phases: Mapping[str, BalancerPhase]) -> tuple[str, ...]:
    """Return the addresses of the nodes that are about to stop, or none if no other node could serve."""
    stopping, has_others = set(), False
    for node in nodes:
        phase = phases.get(node.metadata.name)
        if not (phase in rotation.FAILING_CHECKS if phase else rotation.is_stopping(node)):
            has_others = has_others or node.is_ready
            continue
        for each in node.status.addresses:
            with suppress(ValueError):  # a host name
                stopping.add(str(parse_address(each.address.partition("%")[0])))
    return tuple(sorted(stopping)) if has_others else ()


def health_check_lines(routes: Routes, files: Files) -> Iterator[str]:
    """Yield the lines that respond to READY_PATH. All nodes share them, so each looks at its own address."""
    if routes.stopping is None:
        return
    is_check = f" if {{ path -m str {READY_PATH} }}"
    yield f"{request_log.SILENT}{is_check}"
    if routes.stopping:
        yield filters.answer(503, f"{is_check} {{ fc_dst -m ip -f {files.file('list', routes.stopping)} }}")
    yield f"{filters.REQUEST} return status 200{is_check}"
