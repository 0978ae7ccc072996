"""Accepts the registrations of device plugins, and follows their lists of devices.

Unlike other plugins, a device plugin calls the worker, at ``kubelet.sock``. Source: Kubernetes, "Device Plugins".
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from pathlib import Path

import trio

from orchestr8.api.machinery import quantity
from orchestr8.api.validation import syntax
from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.plugins.devices.messages import DevicePluginOptions, ListAndWatchResponse, RegisterRequest
from orchestr8.worker.agent.plugins.directory import open_below
from orchestr8.worker.grpc import client, server
from orchestr8.worker.grpc.messages import M, Message, decode
from orchestr8.worker.grpc.protocol import GrpcError

_SERVICE = "v1beta1.DevicePlugin"
_CALL_SECONDS = 30.0
_RECONNECT_SECONDS = 2.0
_FORGET_SECONDS = 300.0  # as in Kubernetes, a resource stays in the node's capacity this long after its plugin stops
_RESOURCES_MAX = 128


class DeviceEndpoint:
    """The plugin of one resource. ``problem`` says why it is disconnected, and is "" while it is connected."""

    def __init__(self) -> None:
        self.socket = ""
        self.options = DevicePluginOptions()
        self.capacity = 0
        self.healthy: tuple[str, ...] = ()
        self.problem = "it has not registered since the worker started"
        self.connection = trio.CancelScope()

    async def call(self, method: str, request: Message, response_type: type[M]) -> M:
        return await client.call(self.socket, f"{_SERVICE}/{method}", request, response_type, _CALL_SECONDS)


class DeviceEndpoints:
    """``by_resource`` has the known plugins. A stopped one is not forgotten while ``is_assigned(resource)``."""

    def __init__(self, directory: Path, is_assigned: Callable[[str], bool], changed: Wakeup) -> None:
        self.by_resource: dict[str, DeviceEndpoint] = {}
        self._directory = directory
        self._is_assigned = is_assigned
        self._changed = changed

    def listen(self) -> socket.socket:
        """Create the worker's socket. Blocking; raises OSError.

        Some plugins register again when this socket is created, and others when their own socket disappears.
        """
        with open_below(self._directory.parent, self._directory.name) as directory:
            for path in directory.path.iterdir():
                if path.is_symlink() or path.is_socket():
                    path.unlink(missing_ok=True)
            return socket.create_server(str(directory.path / "kubelet.sock"), family=socket.AF_UNIX)

    async def run(self, listening: socket.socket) -> None:
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(listening))
        async with trio.open_nursery() as nursery:
            for resource in self.by_resource:
                nursery.start_soon(self._follow, resource)
            await server.serve(
                listener,
                "v1beta1.Registration/Register",
                lambda data: self._register(decode(RegisterRequest, data), nursery),
            )

    def _register(self, request: RegisterRequest, nursery: trio.Nursery) -> None:
        resource = request.resource_name
        if request.version != "v1beta1":
            raise GrpcError("InvalidArgument", f"version {request.version!r} is not supported: use v1beta1")
        if syntax.qualified_name(resource) or not quantity.is_extended(resource):
            raise GrpcError("InvalidArgument", f"resource_name {resource!r} is invalid: use one like example.com/gpu")
        if not request.endpoint or "/" in request.endpoint:
            raise GrpcError("InvalidArgument", f"endpoint must be the name of a socket in {self._directory}")
        if resource not in self.by_resource:
            if len(self.by_resource) >= _RESOURCES_MAX:
                raise GrpcError("ResourceExhausted", f"a node supports at most {_RESOURCES_MAX} plugin resources")
            self.by_resource[resource] = DeviceEndpoint()
            nursery.start_soon(self._follow, resource)
        endpoint = self.by_resource[resource]
        endpoint.socket, endpoint.problem = str(self._directory / request.endpoint), "it has not listed its devices yet"
        endpoint.connection.cancel()

    async def _follow(self, resource: str) -> None:
        endpoint, seen_at = self.by_resource[resource], trio.current_time()
        while trio.current_time() - seen_at < _FORGET_SECONDS or self._is_assigned(resource):
            with trio.CancelScope() as endpoint.connection:
                problem = await self._watch(endpoint) if endpoint.socket else endpoint.problem
                if not endpoint.problem:
                    seen_at = trio.current_time()
                if problem != endpoint.problem:
                    endpoint.problem, endpoint.healthy = problem, ()
                    self._changed.set()
                await trio.sleep(_RECONNECT_SECONDS)
            if endpoint.connection.cancel_called:  # the plugin has registered again
                seen_at = trio.current_time()
        del self.by_resource[resource]
        self._changed.set()

    async def _watch(self, endpoint: DeviceEndpoint) -> str:
        """Follow the plugin's devices, and return why that ended."""

        def update(listed: ListAndWatchResponse) -> None:
            health = {each.id: each.health for each in listed.devices}
            state = len(health), tuple(sorted(name for name in health if health[name] == "Healthy")), ""
            if state != (endpoint.capacity, endpoint.healthy, endpoint.problem):
                endpoint.capacity, endpoint.healthy, endpoint.problem = state
                self._changed.set()

        try:
            with raising(Orchestr8Error, "a device plugin's connection", socket=endpoint.socket):
                endpoint.options = await endpoint.call("GetDevicePluginOptions", Message(), DevicePluginOptions)
                await client.follow(endpoint.socket, f"{_SERVICE}/ListAndWatch", ListAndWatchResponse, update)
        except GrpcError as error:
            return error.details or error.message
        except Orchestr8Error as error:
            return error.message
        return "it stopped listing its devices"
