"""Connect a master to ports inside pods, and find the ready pods behind a port of a Service.

A master is not on the pod network. It asks the worker that runs the pod for a connection to the pod's port, over the
connection that every worker keeps open to the masters; port-forward uses the same path.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import AsyncExitStack, asynccontextmanager

import trio

from orchestr8.api.network.service import SERVICE_NAME, Endpoint, EndpointSlice, Service
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import ApiDeps, WorkerStream
from orchestr8.store.view import View

Receive = Callable[[], Awaitable[bytes | None]]
Send = Callable[[bytes], Awaitable[None]]
Connect = Callable[[int, Receive, Send], Awaitable[str]]
_CHUNK_BYTES = 64 * 1024


def ready_endpoints(view: View, service: Service, port_names: Collection[str]) -> Iterator[tuple[Endpoint, int]]:
    """Yield the Service's endpoints that take traffic, each with its number for the first port of that name."""
    for each in view.list(EndpointSlice, service.metadata.namespace):
        if each.metadata.labels.get(SERVICE_NAME) != service.metadata.name:
            continue
        ports = [port.number for port in each.ports if (port.name or "") in port_names and port.number]
        for endpoint in each.endpoints:
            if endpoint.is_ready and endpoint.addresses and ports:
                yield endpoint, ports[0]


@asynccontextmanager
async def connect_to_service(deps: ApiDeps, namespace: str, name: str, port: int) -> AsyncIterator[trio.abc.Stream]:
    """Connect to the first ready endpoint of the Service that can be reached, or to the host that it is a name for.

    Only for Services that an administrator has named, since an endpoint may be any address that a master reaches.
    Raises Unavailable, which names the Service or pod, and OSError.
    """
    called = f'service "{name}"'  # installers wait for a webhook as long as they read these words of Kubernetes
    failure, view = f"no endpoints available for {called}", deps.store.view()
    service = view.get(Service, namespace, name)
    if service is None:
        raise Unavailable(f"{called} not found")
    port_names = {each.name or "" for each in service.spec.ports if each.port == port}
    async with AsyncExitStack() as connections:
        if service.spec.external_name and service.spec.type == "ExternalName":
            yield await connections.enter_async_context(await trio.open_tcp_stream(service.spec.external_name, port))
            return
        for endpoint, number in list(ready_endpoints(view, service, port_names)):
            pod, node, address = endpoint.target_ref, endpoint.node_name, endpoint.addresses[0]
            if pod is None or pod.kind != "Pod" or not node:
                yield await connections.enter_async_context(await trio.open_tcp_stream(address, number))
                return
            params = {"uid": pod.uid, "port": number, "address": address}
            try:
                forwarded = await connections.enter_async_context(
                    deps.sessions.open_stream(node, "pod.port_forward", params)
                )
            except Orchestr8Error as error:
                failure = f"{called}: pod {pod.name} on node {node}: {error.message}"
                continue
            yield PodStream(forwarded)
            return
    raise Unavailable(failure)


async def start_tls(plain: trio.abc.Stream, context: ssl.SSLContext, host: str | None = None) -> trio.abc.Stream:
    """Start TLS as a client on an open stream.

    ``host`` is the name that the server's certificate must have. Closing ``plain`` is enough to close both.
    """
    stream: trio.SSLStream[trio.abc.Stream] = trio.SSLStream(
        plain, context, server_hostname=host, https_compatible=True
    )
    await stream.do_handshake()
    return stream


class PodStream(trio.abc.Stream):
    """Adapt a port-forward stream of a worker to trio's byte stream."""

    def __init__(self, stream: WorkerStream) -> None:
        self._stream = stream
        self._rest = b""

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        message = bytes(data)
        for start in range(0, len(message), _CHUNK_BYTES):
            await self._stream.send(message[start : start + _CHUNK_BYTES])

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if not self._rest:
            try:
                self._rest = await self._stream.receive()
            except trio.EndOfChannel:
                return b""
        data, self._rest = self._rest[:max_bytes], self._rest[max_bytes:] if max_bytes is not None else b""
        return data

    async def aclose(self) -> None:
        await trio.lowlevel.checkpoint()


async def connect(deps: ApiDeps, node: str, params: dict[str, object], receive: Receive, send: Send) -> str:
    """Copy bytes between a client and a port inside a pod until the pod closes the connection; return the error, or "".

    ``receive`` returns None when the client will send nothing more.
    """
    failure = ""

    async def inward() -> None:
        nonlocal failure
        try:
            while (data := await receive()) is not None:
                await stream.send(data)
            await stream.send_eof()
        except trio.BrokenResourceError:
            pass  # the pod has closed the connection; its last data is still being read
        except Orchestr8Error as error:
            failure = error.message
            nursery.cancel_scope.cancel()

    try:
        async with deps.sessions.open_stream(node, "pod.port_forward", params) as stream:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(inward)
                try:
                    while True:
                        await send(await stream.receive())
                except trio.EndOfChannel:
                    pass
                except Orchestr8Error as error:
                    failure = error.message
                nursery.cancel_scope.cancel()
    except Orchestr8Error as error:
        failure = error.message
    return failure
