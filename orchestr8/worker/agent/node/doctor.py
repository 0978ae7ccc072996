"""Runs the `orchestr8 doctor` checks of this host and of its connectivity to the masters and other nodes.

Only cluster members are probed, at the addresses that this node already knows.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import msgspec
import trio

from orchestr8.doctor.exchange import Instruments, check_service
from orchestr8.doctor.model import Examination, OverlaySurvey
from orchestr8.rpc.network import split_address
from orchestr8.rpc.service import RpcService
from orchestr8.util.addresses import is_private
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.network.base import NetworkFailed, PodNetwork

_PATHS_MAX = 100  # the results of all pairs would not fit in the memory of a large cluster's master
_SURVEY_SECONDS = 35.0  # after this, respond without the overlay results before the master times out


def examination_service(
    context: AgentContext, instruments: Instruments, network: PodNetwork, masters: Callable[[], tuple[str, ...]]
) -> RpcService:
    """Return the RPC service for the checks. ``masters()`` returns the masters' addresses as ``host:port``."""

    async def examine() -> Examination:
        overlay: OverlaySurvey | None = None

        async def survey() -> None:
            nonlocal overlay
            with trio.move_on_after(_SURVEY_SECONDS), contextlib.suppress(NetworkFailed):
                overlay = await network.survey_overlay()
                if len(overlay.paths) > _PATHS_MAX:
                    worst = sorted(overlay.paths, key=lambda each: each.passing_bytes)[:_PATHS_MAX]
                    overlay = msgspec.structs.replace(overlay, paths=tuple(worst))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(survey)
            found = await instruments.examine(_targets(context.assignments(), masters(), context.settings.node_name))
        return msgspec.structs.replace(found, overlay=overlay)

    return check_service(context.clock, examine)


def _targets(assignments: Assignments, masters: tuple[str, ...], node_name: str) -> list[tuple[str, int]]:
    """Return the master addresses and ports to probe.

    The addresses that this worker joined with may no longer belong to masters, so the API endpoints are authoritative.
    """
    api, rpc = assignments.api_endpoints(), [split_address(each) for each in masters]
    serving = [address for each in api.endpoints for address in each.addresses] if api is not None else []
    if any(each.node == node_name and each.nat for each in assignments.settings().status.network.sites):
        serving = [address for address in serving if not is_private(address)]  # these belong to another site's network
    api_ports = [each.port for each in api.ports if each.port] if api is not None else []
    return [
        *((address, port) for address in serving for port in api_ports),
        *((address, port) for address, port in rpc if address in serving),
    ]
