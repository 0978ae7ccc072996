"""Checks this host and the ways from it to the masters and the other nodes, when a master asks for `orchestr8 doctor`.

Only members of the cluster are probed, at the addresses that this node knows of them.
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
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.network.base import NetworkFailed, PodNetwork

_SURVEY_SECONDS = 35.0  # then the rest is answered without the overlay, while the master still waits


def examination_service(
    context: AgentContext, instruments: Instruments, network: PodNetwork, masters: Callable[[], tuple[str, ...]]
) -> RpcService:
    """Return the service by which masters ask. ``masters()``: their addresses, as ``host:port``."""

    async def examine() -> Examination:
        overlay: OverlaySurvey | None = None

        async def survey() -> None:
            nonlocal overlay
            with trio.move_on_after(_SURVEY_SECONDS), contextlib.suppress(NetworkFailed):
                overlay = await network.survey_overlay()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(survey)
            found = await instruments.examine(_targets(context.assignments(), masters()))
        return msgspec.structs.replace(found, overlay=overlay)

    return check_service(context.clock, examine)


def _targets(assignments: Assignments, masters: tuple[str, ...]) -> list[tuple[str, int]]:
    """Return the ports of the masters.

    The addresses that this worker joined with may be no master's any more; the API's endpoints say which are.
    """
    api, rpc = assignments.api_endpoints(), [split_address(each) for each in masters]
    serving = [address for each in api.endpoints for address in each.addresses] if api is not None else []
    api_ports = [each.port for each in api.ports if each.port] if api is not None else []
    return [
        *((address, port) for address in serving for port in api_ports),
        *((address, port) for address, port in rpc if address in serving),
    ]
