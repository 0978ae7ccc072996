"""Forward ``nodes/NAME/proxy`` requests to the node's kubelet API, over the worker's existing connection."""

from __future__ import annotations

import math

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import KUBELET_PORT, Node
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.apiserver.messages import HttpError, Relay, RelayedResponse, Request
from orchestr8.master.apiserver.routes import split_proxy_path
from orchestr8.master.apiserver.verbs.proxy.targets import unavailable
from orchestr8.rpc.methods import StreamOpener, expect
from orchestr8.rpc.methods.workers import KUBELET_GET, KubeletHead, KubeletParams

_HEAD_SECONDS = 60.0
# The node chooses the content type, and a browser would otherwise render the response with its API credentials.
_SANDBOX_HEADERS = (("x-content-type-options", "nosniff"), ("content-security-policy", "sandbox"))


def node_response(
    sessions: StreamOpener, node: Node, port: str, request: Request, limiter: trio.CapacityLimiter
) -> RelayedResponse:
    """Return the node's response. ``port`` is the port in the path, or "". Raises BadRequest or HttpError 405."""
    endpoints, name = node.status.daemon_endpoints, node.metadata.name
    kubelet_port = (endpoints and endpoints.kubelet_endpoint and endpoints.kubelet_endpoint.port) or KUBELET_PORT
    if port not in ("", str(kubelet_port)):
        raise BadRequest(
            f"only the kubelet port {kubelet_port} of a node can be proxied: use the proxy of the pod that listens on "
            "the port"
        )
    if request.method not in ("GET", "HEAD"):
        raise HttpError(405, "MethodNotAllowed", "the kubelet API is read-only: use GET")
    path = split_proxy_path(request.path)[1]

    async def run(relay: Relay) -> None:
        try:
            with trio.fail_after(limits.PROXY_CONNECT_SECONDS) as scope:
                params = KubeletParams(path, request.query.raw)
                async with limiter, KUBELET_GET.open_on(sessions, name, params) as stream:
                    scope.relative_deadline = _HEAD_SECONDS
                    head = expect(await stream.receive(), KubeletHead)
                    scope.deadline = math.inf
                    await relay.begin(head.status, (("content-type", head.content_type), *_SANDBOX_HEADERS))
                    if request.method == "GET":
                        async for chunk in stream:
                            await relay.send(expect(chunk, bytes))
        except (Orchestr8Error, trio.TooSlowError, trio.EndOfChannel) as error:
            raise unavailable(f"node {name} is not responding: {str(error) or 'timed out'}") from error

    return RelayedResponse(run)
