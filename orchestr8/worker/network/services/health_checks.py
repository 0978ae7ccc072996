"""Serves each Service's healthCheckNodePort, from which load balancers learn whether this node has endpoints.

The response is 200 if it has any and 503 otherwise, with the count as JSON. Source: Kubernetes' Service page,
"healthCheckNodePort".
"""

from __future__ import annotations

import json
from collections.abc import Mapping

import trio

from orchestr8.error_boundary import ErrorBoundary
from orchestr8.logs import get_logger
from orchestr8.worker.network.base import ExternalTraffic, HealthCheck

_REQUEST_BYTES = 4096
_REQUEST_SECONDS = 5.0
_CONNECTIONS = 64  # concurrent connections across all ports; further ones wait
_RETRY_SECONDS = 5.0  # delay before retrying to open a port


class HealthCheckServer:
    """Listens on the health check port of each Service that has one."""

    def __init__(self) -> None:
        self._listeners: dict[int, trio.CancelScope] = {}
        self._connections = trio.CapacityLimiter(_CONNECTIONS)
        self._checks: Mapping[int, HealthCheck] = {}

    async def run(self, external_traffic: ExternalTraffic) -> None:
        """Open and close ports as ``external_traffic`` changes, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                changed = external_traffic.health_checks_changed
                self._checks = {check.port: check for check in external_traffic.health_checks}
                for port in [port for port in self._listeners if port not in self._checks]:
                    self._listeners.pop(port).cancel()
                for port in self._checks:
                    if port not in self._listeners:
                        self._listeners[port] = trio.CancelScope()
                        nursery.start_soon(self._serve, port, self._listeners[port])
                await changed.wait()

    async def _serve(self, port: int, scope: trio.CancelScope) -> None:
        async def handle(stream: trio.SocketStream) -> None:
            with ErrorBoundary("a health check", port=port):
                await self._respond(stream, port)

        with scope:
            while True:
                try:
                    await trio.serve_tcp(handle, port)
                except OSError as error:
                    get_logger().warning("cannot open a health check port", port=port, why=str(error))
                    await trio.sleep(_RETRY_SECONDS)

    async def _respond(self, stream: trio.SocketStream, port: int) -> None:
        try:
            with trio.move_on_after(_REQUEST_SECONDS):
                async with stream, self._connections:
                    request = b""
                    while b"\r\n\r\n" not in request and len(request) < _REQUEST_BYTES:
                        more = await stream.receive_some(_REQUEST_BYTES)
                        if not more:
                            return
                        request += more
                    await stream.send_all(response(self._checks.get(port)))
        except trio.BrokenResourceError:
            return


def response(check: HealthCheck | None) -> bytes:
    """Return the HTTP response, in the same format as kube-proxy."""
    endpoints = check.endpoints if check is not None else 0
    service = {"namespace": check.namespace, "name": check.service} if check is not None else {}
    body = json.dumps({"service": service, "localEndpoints": endpoints, "serviceProxyHealthy": True}).encode()
    status = "200 OK" if endpoints else "503 Service Unavailable"
    head = (
        f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        f"X-Load-Balancing-Endpoint-Weight: {endpoints}\r\nConnection: close\r\n\r\n"
    )
    return head.encode() + body
