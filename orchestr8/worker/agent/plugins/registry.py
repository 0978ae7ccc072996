"""Registers the plugins whose sockets appear in the registry directory, and unregisters them when those disappear.

Each socket has its own task, so the dead sockets that a reboot leaves behind delay no other plugin. Source: the
kubelet's pluginregistration/v1 API.
"""

from __future__ import annotations

import contextlib
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, NamedTuple, Protocol

import trio

from orchestr8.error_boundary import raising
from orchestr8.errors import Invalid, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.plugins.directory import open_below
from orchestr8.worker.grpc.client import ConnectFailed, call
from orchestr8.worker.grpc.messages import Message
from orchestr8.worker.grpc.protocol import GrpcError

_SERVICE = "pluginregistration.Registration"
_SCAN_SECONDS = 1.0
_CALL_SECONDS = 10.0
_BACKOFF = Backoff(0.5, 30.0)
_FAILURE_SECONDS = 360.0  # longer than the restart backoff of a container
_SOCKETS_MAX = 64


class PluginInfo(Message):
    type: Annotated[str, 1] = ""
    name: Annotated[str, 2] = ""
    endpoint: Annotated[str, 3] = ""
    supported_versions: Annotated[list[str], 4] = []


class RegistrationStatus(Message):
    plugin_registered: Annotated[bool, 1] = False
    error: Annotated[str, 2] = ""


class PluginHandler(Protocol):
    """Handles one type of plugin. During a rolling update, two sockets can register the same name."""

    async def register(self, plugin: PluginInfo) -> None:
        """Start using a plugin. Raises Orchestr8Error to reject it."""
        ...

    def unregister(self, plugin: PluginInfo) -> None:
        """Undo ``register`` for the same object, even if that failed or was cancelled."""
        ...


class _Socket(NamedTuple):
    """A restarted plugin replaces its socket, which may get the same inode again."""

    path: str
    inode: int
    created_ns: int


class PluginRegistry:
    """``handlers`` is keyed by plugin type."""

    def __init__(self, directory: Path, handlers: Mapping[str, PluginHandler]) -> None:
        self._directory = directory
        self._handlers = handlers
        self._failures: dict[str, tuple[str, float]] = {}  # the reason and time, by socket

    def problems(self) -> list[str]:
        """Return the recent failures. They outlive their sockets, because a rejected registrar exits."""
        since = trio.current_time() - _FAILURE_SECONDS
        self._failures = {path: each for path, each in self._failures.items() if each[1] > since}
        return [f"the plugin at {path} cannot register: {why}" for path, (why, _) in self._failures.items()]

    async def run(self) -> None:
        scopes: dict[_Socket, trio.CancelScope] = {}
        async with trio.open_nursery() as nursery:
            while True:
                sockets = await trio.to_thread.run_sync(_find_sockets, self._directory)
                for socket in scopes.keys() - sockets:
                    scopes.pop(socket).cancel()
                for socket in sockets - scopes.keys():
                    scopes[socket] = trio.CancelScope()
                    nursery.start_soon(self._serve, socket.path, scopes[socket])
                await trio.sleep_until(next_tick(_SCAN_SECONDS))

    async def _serve(self, path: str, scope: trio.CancelScope) -> None:
        delay = _BACKOFF.first_seconds
        with scope:
            while True:
                try:
                    with raising(Orchestr8Error, "a plugin registration", socket=path):
                        await self._keep_registered(path)
                except ConnectFailed as error:  # a dead socket, or a plugin that is not listening yet
                    get_logger().debug("cannot reach a plugin", socket=path, why=error.message)
                except Orchestr8Error as error:
                    get_logger().warning("failed to register a plugin", socket=path, why=error.message)
                    self._failures[path] = error.message, trio.current_time()
                await trio.sleep(delay)
                delay = _BACKOFF.following(delay)

    async def _keep_registered(self, path: str) -> None:
        plugin = await call(path, f"{_SERVICE}/GetInfo", Message(), PluginInfo, _CALL_SECONDS)
        plugin.endpoint = plugin.endpoint.removeprefix("unix://") or path
        with contextlib.ExitStack() as stack:
            try:
                if (handler := self._handlers.get(plugin.type)) is None:
                    raise Invalid(f"the plugin type {plugin.type[:100]!r} is not supported")
                stack.callback(handler.unregister, plugin)
                await handler.register(plugin)
            except Orchestr8Error as error:
                with contextlib.suppress(GrpcError):  # a rejected registrar exits without responding
                    await _notify(path, RegistrationStatus(error=error.message))
                raise
            await _notify(path, RegistrationStatus(plugin_registered=True))
            self._failures.pop(path, None)
            get_logger().info("registered a plugin", type=plugin.type, name=plugin.name)
            await trio.sleep_forever()


async def _notify(path: str, status: RegistrationStatus) -> None:
    await call(path, f"{_SERVICE}/NotifyRegistrationStatus", status, Message, _CALL_SECONDS)


def _find_sockets(directory: Path) -> set[_Socket]:
    """Return the newest sockets in the directory and its subdirectories, except hidden ones."""
    sockets = []
    with contextlib.suppress(OSError), open_below(directory.parent, directory.name) as tree:
        for entry in tree.walk(one_file_system=False, skip_unreadable=True):
            with contextlib.suppress(OSError):
                if not entry.name.startswith(".") and stat.S_ISSOCK((status := entry.status()).st_mode):
                    sockets.append(_Socket(str(directory / entry.relative_path), status.st_ino, status.st_mtime_ns))
    return set(sorted(sockets, key=lambda each: each.created_ns)[-_SOCKETS_MAX:])
