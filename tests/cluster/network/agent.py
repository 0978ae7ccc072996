"""Drive a KernelNetwork in a lab host, with one JSON request and one JSON response per line.

Start it with ``python -m tests.cluster.network.agent STATE-DIRECTORY [WIREGUARD-PROGRAM]``.

A request is ``[method, arguments]``, and a response is ``["ok", value]`` or ``["failed", message]``. The methods are
those of KernelNetwork, plus ``outside``, which sets the addresses to announce, the health checks to serve, and whether
the node can reach the masters.
"""

from __future__ import annotations

import inspect
import sys
from pathlib import Path
from typing import Any

import msgspec
import structlog
import trio

from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.worker.network.base import ExternalTraffic, HealthCheck, NetworkFailed, NodeRoute, OverlaySpec, ProxyPort
from orchestr8.worker.network.host.problems import RequiredPort
from orchestr8.worker.network.kernel import KernelNetwork

_SHAPES: dict[str, tuple[Any, ...]] = {
    "sync_routes": (tuple[NodeRoute, ...], OverlaySpec),
    "sync_services": (tuple[ProxyPort, ...],),
    "sync_policies": (PodPolicies,),
    "check_host": (tuple[RequiredPort, ...],),
}


async def main() -> None:
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    network = KernelNetwork(Path(sys.argv[1]), *sys.argv[2:])
    async with trio.open_nursery() as nursery:
        outside = ExternalTraffic()
        nursery.start_soon(network.serve_external_traffic, outside)
        nursery.start_soon(network.follow_addresses, lambda: None)
        await _execute(network, outside)
        nursery.cancel_scope.cancel()


async def _execute(network: KernelNetwork, outside: ExternalTraffic) -> None:
    while line := await trio.to_thread.run_sync(sys.stdin.buffer.readline):
        verb, arguments = msgspec.json.decode(line)
        if verb in _SHAPES:
            arguments = [msgspec.convert(*each) for each in zip(arguments, _SHAPES[verb], strict=False)]
        if verb == "outside":
            addresses, checks, in_touch = arguments
            outside.masters_reachable = lambda in_touch=in_touch: in_touch  # type: ignore[misc]
            outside.update(tuple(addresses), msgspec.convert(checks, tuple[HealthCheck, ...]))
            outside.addresses_changed.set()
            _answer(["ok", None])
            continue
        try:
            result = getattr(network, verb)(*arguments)
            answer = ["ok", await result if inspect.isawaitable(result) else result]
        except NetworkFailed as error:
            answer = ["failed", error.message]
        _answer(answer)


def _answer(answer: list[Any]) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(answer) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    trio.run(main)
