"""The gRPC probe, which calls grpc.health.v1.Health/Check. Source: gRPC, "Health Checking Protocol"."""

from __future__ import annotations

from typing import Annotated

from orchestr8.util.names import host_port
from orchestr8.worker.agent.host import http_probe
from orchestr8.worker.agent.host.base import ProbeFailed
from orchestr8.worker.grpc.client import call_untrusted
from orchestr8.worker.grpc.messages import Message
from orchestr8.worker.grpc.protocol import GrpcError

_METHOD = "grpc.health.v1.Health/Check"
_RESPONSE_BYTES = 32 * 1024  # including headers and control frames; the message itself has a few bytes
_STATUS_NAMES = {0: "UNKNOWN", 1: "SERVING", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}


class HealthCheckRequest(Message):
    service: Annotated[str, 1] = ""


class HealthCheckResponse(Message):
    status: Annotated[int, 1] = 0


async def check(host: str, port: int, service: str) -> None:
    """Raise ProbeFailed unless ``service`` is serving. An empty name stands for the whole server."""
    address = host_port(host, port)
    try:
        async with await http_probe.connect(host, port) as stream:
            response = await call_untrusted(
                stream, address, _METHOD, HealthCheckRequest(service), HealthCheckResponse, limit_bytes=_RESPONSE_BYTES
            )
    except OSError as error:
        raise ProbeFailed(f"grpc {address}: {http_probe.failure_reason(error)}") from error
    except GrpcError as error:
        if error.status in ("Unimplemented", "NotFound"):
            raise ProbeFailed("the server has no health service, or does not know the requested service") from error
        raise ProbeFailed(f"grpc {address}: {error}") from error
    if (status := _STATUS_NAMES.get(response.status, response.status)) != "SERVING":
        raise ProbeFailed(f"service unhealthy (responded with {status!r})")
