"""Serves the pod streams that masters open: logs, exec, attach and port forwarding.

An error closes the stream with its code. An error meant for the user's terminal is sent as a message after the output.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import TypeVar

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error, Unavailable
from orchestr8.rpc.methods import ReplyStream, TypedStream
from orchestr8.rpc.methods import workers as worker_rpc
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup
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

_Params = TypeVar("_Params", bound=worker_rpc.AttachParams | worker_rpc.ForwardParams)
_Stream = TypeVar("_Stream")
_ProcessStream = TypedStream[worker_rpc.ProcessOutput, worker_rpc.ProcessInput]

_LAST_OUTPUT_SECONDS = 3.0  # lets a client that piped in a script receive the script's output
_RESIZE_REPEAT_SECONDS = (0.25, 1.0, 4.0)
_CHUNK_BYTES = 32 * 1024


def pod_stream_service(
    runtime: Runtime,
    network: PodNetwork,
    tasks: Mapping[str, PodTask],
    clock: Clock,
    wait_for_adoption: Callable[[], Awaitable[None]],
    session: Callable[[Pod], AbstractContextManager[None]],
) -> RpcService:
    """Return the RPC service for pod streams. ``session`` surrounds each stream that uses a pod's processes."""
    handlers = _PodStreams(runtime, network, tasks, clock, wait_for_adoption)

    def using_pod(
        handler: Callable[[_Params, _Stream], Awaitable[None]],
    ) -> Callable[[_Params, _Stream], Awaitable[None]]:
        async def handle(request: _Params, stream: _Stream) -> None:
            await wait_for_adoption()
            with session(task.pod) if (task := tasks.get(request.uid)) else nullcontext():
                await handler(request, stream)

        return handle

    return RpcService(
        worker_rpc.POD_LOGS.streamed_by(handlers.logs),
        worker_rpc.POD_EXEC.streamed_by(using_pod(handlers.exec)),
        worker_rpc.POD_ATTACH.streamed_by(using_pod(handlers.attach)),
        worker_rpc.POD_PORT_FORWARD.streamed_by(using_pod(handlers.port_forward)),
    )


@dataclass(frozen=True, eq=False)
class _PodStreams:
    runtime: Runtime
    network: PodNetwork
    tasks: Mapping[str, PodTask]
    clock: Clock
    wait_for_adoption: Callable[[], Awaitable[None]]

    async def logs(self, request: worker_rpc.LogParams, stream: ReplyStream[bytes]) -> None:
        state = await self._find_attempt(
            request["uid"], request.get("container", ""), previous=request.get("previous", False)
        )
        options = LogOptions(
            follow=request.get("follow", False),
            tail_lines=request.get("tail_lines"),
            since=self._since(request),
            timestamps=request.get("timestamps", False),
            limit_bytes=request.get("limit_bytes"),
        )
        try:
            async with self.runtime.logs(state.id, options) as chunks:
                async for chunk in chunks:
                    await stream.send(chunk)
        except (ContainerNotFound, RuntimeFailed) as error:  # Podman reports various errors during a removal
            task = self.tasks.get(request["uid"])
            if isinstance(error, RuntimeFailed) and task is not None and not task.is_terminating:
                raise
            raise NotFound(f"container {state.name!r} has just been removed") from error

    async def exec(self, request: worker_rpc.ExecParams, stream: _ProcessStream) -> None:
        state = await self._find_attempt(request.uid, request.container, previous=False)
        if state.phase is not ContainerPhase.RUNNING:
            raise BadRequest(f"container {state.name!r} is not running")
        spec = ExecSpec(command=request.command, tty=request.tty, stdin=request.stdin)
        try:
            async with self.runtime.exec(state.id, spec) as session, trio.open_nursery() as nursery:
                nursery.start_soon(_forward_input, session, stream)
                await _forward_output(session, stream, request)
                code = await session.exit_code()
                nursery.cancel_scope.cancel()
            await stream.send(worker_rpc.ProcessOutput(exit_code=code))
        except (RuntimeFailed, ContainerNotFound) as error:
            await stream.send(worker_rpc.ProcessOutput(error=error.message))

    async def attach(self, request: worker_rpc.AttachParams, stream: _ProcessStream) -> None:
        """Attach to a container's input and output.

        When the container exits, the stream finishes like a successful command; the real exit code is in the pod
        status. As with containerd, the stream also finishes shortly after the client's input does, unless that closes
        the container's stdin too.
        """
        state = await self._find_attempt(request.uid, request.container, previous=False)
        container = find_container(self.tasks[request.uid].pod, state.name)
        assert container is not None  # checked by _find_attempt
        if state.phase is not ContainerPhase.RUNNING:
            raise BadRequest(f"container {state.name!r} is not running")
        spec = AttachSpec(
            tty=bool(container.tty),
            stdin=request.stdin and bool(container.stdin),
            stdin_once=bool(container.stdin_once),
        )
        try:
            async with self.runtime.attach(state.id, spec) as session, trio.open_nursery() as nursery:
                detaches = spec.stdin and (spec.tty or not spec.stdin_once)
                nursery.start_soon(_forward_input, session, stream, nursery.cancel_scope if detaches else None)
                await _forward_output(session, stream, request)
                nursery.cancel_scope.cancel()
            await stream.send(worker_rpc.ProcessOutput(exit_code=0))
        except (RuntimeFailed, ContainerNotFound) as error:
            await stream.send(worker_rpc.ProcessOutput(error=error.message))

    async def port_forward(self, request: worker_rpc.ForwardParams, stream: TypedStream[bytes, bytes]) -> None:
        """Forward one connection as raw byte messages. The stream finishes when the pod closes its side."""
        await self.wait_for_adoption()
        task = self.tasks.get(request.uid)
        sandbox = task.observed.sandbox if task is not None else None
        if sandbox is None or not sandbox.netns:
            raise NotFound(f"no running pod with uid {request.uid} on this node")
        try:
            connection = await self.network.dial(sandbox.netns, request.port, request.address or "")
        except (PodPortRefused, NetworkFailed) as error:
            raise Unavailable(error.message) from error
        async with connection, trio.open_nursery() as nursery:
            nursery.start_soon(_forward_to_pod, stream, connection)
            try:
                while data := await connection.receive_some(_CHUNK_BYTES):
                    await stream.send(bytes(data))
            except trio.BrokenResourceError as error:
                raise Unavailable(f"the pod reset the connection to port {request.port}") from error
            nursery.cancel_scope.cancel()

    async def _find_attempt(self, uid: str, container: str, *, previous: bool) -> RuntimeContainer:
        await self.wait_for_adoption()
        task = self.tasks.get(uid)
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
        if not attempts and task.status.has_finished:
            raise BadRequest(f"container {name!r} in pod {task.name.name!r} is not available: the pod has finished")
        if not attempts:
            raise BadRequest(f"container {name!r} in pod {task.name.name!r} is waiting to start")
        return attempts[-1]

    def _since(self, request: worker_rpc.LogParams) -> dt.datetime | None:
        if since_time := request.get("since_time"):
            try:
                return dt.datetime.fromisoformat(since_time)
            except ValueError as error:
                raise BadRequest(f"sinceTime {since_time!r} is not a time such as 2024-01-31T12:00:00Z") from error
        if (seconds := request.get("since_seconds")) is not None:
            return self.clock.now() - dt.timedelta(seconds=seconds)
        return None


async def _forward_output(session: Attachment, stream: _ProcessStream, request: worker_rpc.AttachParams) -> None:
    while (chunk := await session.receive()) is not None:
        channel, data = chunk
        if request.stdout if channel == "stdout" else request.stderr:
            await stream.send(worker_rpc.ProcessOutput(channel, data))


async def _forward_to_pod(stream: TypedStream[bytes, bytes], connection: trio.abc.HalfCloseableStream) -> None:
    """Forward the client's data, followed by EOF."""
    try:
        async for data in stream:
            await connection.send_all(data)
        await connection.send_eof()
    except (trio.BrokenResourceError, Orchestr8Error):
        return  # the other direction reports the error, and a closed stream cancels the handler


async def _forward_input(
    session: Attachment, stream: _ProcessStream, ends_with_input: trio.CancelScope | None = None
) -> None:
    """Forward input until the master stops sending. A client that disconnects terminates its command."""
    size = _TerminalSize(session)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(size.repeat_changes)
        with suppress(Orchestr8Error):  # a closed stream cancels the handler
            async for message in stream:
                if message.channel == "stdin":
                    await session.send(message.data)
                elif message.stdin_closed:
                    await session.send_eof()
                    if ends_with_input is not None:
                        ends_with_input.relative_deadline = _LAST_OUTPUT_SECONDS
                elif message.resize:
                    await size.change(message.resize)
        nursery.cancel_scope.cancel()


class _TerminalSize:
    """Repeats the last size, because conmon 2.1 applies only the first of several sizes that it reads together.

    kubectl sends two sizes when it attaches, and Podman cannot report which one is in effect.
    """

    def __init__(self, session: Attachment) -> None:
        self._session, self._changed = session, Wakeup()
        self._size: tuple[int, int] | None = None

    async def change(self, size: tuple[int, int]) -> None:
        if self._size is not None:
            self._changed.set()
        self._size = size
        await self._session.resize(*size)

    async def repeat_changes(self) -> None:
        while True:
            await self._changed.wait()
            for seconds in _RESIZE_REPEAT_SECONDS:
                await trio.sleep(seconds)
                assert self._size is not None
                with suppress(Orchestr8Error):  # the output reports the end of the process
                    await self._session.resize(*self._size)
