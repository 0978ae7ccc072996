"""Serves the pod streams that masters open: logs, exec, attach and port forwarding.

The messages are specified in docs/development/design/wire-protocol.md. An error closes the stream with its code. Errors
meant for the user's terminal are sent as ``{"error": ...}`` after the output.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Any

import msgspec
import trio

from orchestr8.errors import BadRequest, NotFound, Orchestr8Error, Unavailable
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.pods.container_order import find_container
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.network.base import NetworkFailed, PodNetwork, PodPortRefused
from orchestr8.worker.runtime.base import (
    Attachment,
    AttachSpec,
    ContainerNotFound,
    ContainerPhase,
    ExecSpec,
    LogOptions,
    Runtime,
    RuntimeContainer,
    RuntimeFailed,
)

_LAST_OUTPUT_SECONDS = 3.0  # lets a client that piped in a script receive the script's output
_CHUNK_BYTES = 32 * 1024


class LogParams(msgspec.Struct, frozen=True, kw_only=True):
    uid: str
    container: str = ""
    follow: bool = False
    tail_lines: int | None = None
    since_seconds: int | None = None
    since_time: str | None = None
    previous: bool = False
    timestamps: bool = False
    limit_bytes: int | None = None


class AttachParams(msgspec.Struct, frozen=True, kw_only=True):
    uid: str
    container: str = ""
    tty: bool = False
    stdin: bool = False
    stdout: bool = True
    stderr: bool = True


class ForwardParams(msgspec.Struct, frozen=True, kw_only=True):
    """Parameters of a port forward. ``address`` is the pod IP to connect to, or "" for the pod's localhost."""

    uid: str
    port: int
    address: str = ""


class ExecParams(msgspec.Struct, frozen=True, kw_only=True):
    uid: str
    command: tuple[str, ...]
    container: str = ""
    tty: bool = False
    stdin: bool = False
    stdout: bool = True
    stderr: bool = True


def pod_stream_service(runtime: Runtime, network: PodNetwork, tasks: Mapping[str, PodTask], clock: Clock) -> RpcService:
    """Return the RPC service for pod streams."""
    handlers = _PodStreams(runtime, network, tasks, clock)
    streams = {
        "pod.logs": handlers.logs,
        "pod.exec": handlers.exec,
        "pod.attach": handlers.attach,
        "pod.port_forward": handlers.port_forward,
    }
    return RpcService(streams=streams, roles=(MASTERS,))


class _PodStreams:
    def __init__(self, runtime: Runtime, network: PodNetwork, tasks: Mapping[str, PodTask], clock: Clock) -> None:
        self._runtime = runtime
        self._network = network
        self._tasks = tasks
        self._clock = clock

    async def logs(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, LogParams)
        state = self._find_attempt(request.uid, request.container, previous=request.previous)
        options = LogOptions(
            follow=request.follow,
            tail_lines=request.tail_lines,
            since=self._since(request),
            timestamps=request.timestamps,
            limit_bytes=request.limit_bytes,
        )
        try:
            async with self._runtime.logs(state.id, options) as chunks:
                async for chunk in chunks:
                    await stream.send(chunk)
        except (ContainerNotFound, RuntimeFailed) as error:  # Podman reports various errors during a removal
            task = self._tasks.get(request.uid)
            if isinstance(error, RuntimeFailed) and task is not None and not task.is_terminating:
                raise
            raise NotFound(f"container {state.name!r} has just been removed") from error

    async def exec(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, ExecParams)
        state = self._find_attempt(request.uid, request.container, previous=False)
        if state.phase is not ContainerPhase.RUNNING:
            raise BadRequest(f"container {state.name!r} is not running")
        spec = ExecSpec(command=request.command, tty=request.tty, stdin=request.stdin)
        try:
            async with self._runtime.exec(state.id, spec) as session, trio.open_nursery() as nursery:
                nursery.start_soon(_forward_input, session, stream)
                await _forward_output(session, stream, request)
                code = await session.exit_code()
                nursery.cancel_scope.cancel()
            await stream.send({"exit_code": code})
        except (RuntimeFailed, ContainerNotFound) as error:
            await stream.send({"error": error.message})

    async def attach(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        """Attach to a container's input and output.

        When the container exits, the stream finishes like a successful command; the real exit code is in the pod
        status. As with containerd, the stream also finishes shortly after the client's input does, unless that closes
        the container's stdin too.
        """
        request = msgspec.convert(params, AttachParams)
        state = self._find_attempt(request.uid, request.container, previous=False)
        container = find_container(self._tasks[request.uid].pod, state.name)
        assert container is not None  # checked by _find_attempt
        if state.phase is not ContainerPhase.RUNNING:
            raise BadRequest(f"container {state.name!r} is not running")
        spec = AttachSpec(
            tty=bool(container.tty),
            stdin=request.stdin and bool(container.stdin),
            stdin_once=bool(container.stdin_once),
        )
        try:
            async with self._runtime.attach(state.id, spec) as session, trio.open_nursery() as nursery:
                detaches = spec.stdin and (spec.tty or not spec.stdin_once)
                nursery.start_soon(_forward_input, session, stream, nursery.cancel_scope if detaches else None)
                await _forward_output(session, stream, request)
                nursery.cancel_scope.cancel()
            await stream.send({"exit_code": 0})
        except (RuntimeFailed, ContainerNotFound) as error:
            await stream.send({"error": error.message})

    async def port_forward(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        """Forward one connection as raw byte messages. The stream finishes when the pod closes its side."""
        request = msgspec.convert(params, ForwardParams)
        task = self._tasks.get(request.uid)
        sandbox = task.observed.sandbox if task is not None else None
        if sandbox is None or not sandbox.network_pid:
            raise NotFound(f"no running pod with uid {request.uid} on this node")
        try:
            connection = await self._network.dial(sandbox.network_pid, request.port, request.address)
        except (PodPortRefused, NetworkFailed) as error:
            raise Unavailable(error.message) from error
        async with connection, trio.open_nursery() as nursery:
            nursery.start_soon(_forward_to_pod, stream, connection)
            try:
                while data := await connection.receive_some(_CHUNK_BYTES):
                    await stream.send(data)
            except trio.BrokenResourceError as error:
                raise Unavailable(f"the pod reset the connection to port {request.port}") from error
            nursery.cancel_scope.cancel()

    def _find_attempt(self, uid: str, container: str, *, previous: bool) -> RuntimeContainer:
        task = self._tasks.get(uid)
        if task is None:
            raise NotFound(f"no pod with uid {uid} on this node")
        name = container or task.pod.spec.containers[0].name
        attempts = task.observed.containers.get(name, ())
        if find_container(task.pod, name) is None:
            raise BadRequest(f"container {name} is not valid for pod {task.name.name}")
        if previous:
            if len(attempts) < 2:
                raise BadRequest(f"previous terminated container {name!r} in pod {task.name.name!r} not found")
            return attempts[-2]
        if not attempts and task.is_terminating:
            raise NotFound(f"container {name!r} has just been removed")
        if not attempts:
            raise BadRequest(f"container {name!r} in pod {task.name.name!r} is waiting to start")
        return attempts[-1]

    def _since(self, request: LogParams) -> dt.datetime | None:
        if request.since_time:
            try:
                return dt.datetime.fromisoformat(request.since_time)
            except ValueError as error:
                raise BadRequest(
                    f"sinceTime {request.since_time!r} is not a time such as 2024-01-31T12:00:00Z"
                ) from error
        if request.since_seconds is not None:
            return self._clock.now() - dt.timedelta(seconds=request.since_seconds)
        return None


async def _forward_output(session: Attachment, stream: MessageStream, request: ExecParams | AttachParams) -> None:
    while (chunk := await session.receive()) is not None:
        channel, data = chunk
        if request.stdout if channel == "stdout" else request.stderr:
            await stream.send({"channel": channel, "data": data})


async def _forward_to_pod(stream: MessageStream, connection: trio.abc.HalfCloseableStream) -> None:
    """Forward the client's data, followed by EOF."""
    try:
        async for data in stream:
            await connection.send_all(data)
        await connection.send_eof()
    except (trio.BrokenResourceError, Orchestr8Error):
        return  # the other direction reports the error, and a closed stream cancels the handler


async def _forward_input(
    session: Attachment, stream: MessageStream, ends_with_input: trio.CancelScope | None = None
) -> None:
    """Forward input until the master stops sending. A client that disconnects terminates its command."""
    try:
        async for message in stream:
            if message.get("channel") == "stdin":
                await session.send(bytes(message["data"]))
            elif message.get("stdin_closed"):
                await session.send_eof()
                if ends_with_input is not None:
                    ends_with_input.relative_deadline = _LAST_OUTPUT_SECONDS
            elif message.get("resize"):
                columns, rows = message["resize"]
                await session.resize(int(columns), int(rows))
    except Orchestr8Error:
        return  # a closed stream cancels the handler
