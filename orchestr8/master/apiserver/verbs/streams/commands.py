"""Exec and attach: connect a client to the input and output of a command or container on a worker.

The client uses a WebSocket whose messages start with a channel number: 0 for stdin, 1 for stdout, 2 for stderr, 3 for
the final Status and 4 for the terminal size. Version 5 adds 255, which closes a channel. Before version 4, channel 3
carries only the text of an error, if any.

Source: Kubernetes, channel.k8s.io, v4.channel.k8s.io and v5.channel.k8s.io.
"""

from __future__ import annotations

from typing import TypeVar

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.meta import Status, StatusCause, StatusDetails
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import ClientGone, ClientSocket, Request, SocketResponse
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.streams.base64_messages import decoded
from orchestr8.master.apiserver.verbs.streams.pods import (
    check_not_completed,
    check_started,
    choose_subprotocol,
    node_of,
    select_container,
)
from orchestr8.master.apiserver.verbs.streams.spdy_streams import SpdyChannels
from orchestr8.rpc.methods import RpcStream, TypedStream
from orchestr8.rpc.methods.workers import POD_ATTACH, POD_EXEC, AttachParams, ExecParams, ProcessInput, ProcessOutput

_Params = TypeVar("_Params", bound=AttachParams)

_SPDY_PROTOCOLS = ("v4.channel.k8s.io",)
_PROTOCOLS_WITH_STATUS = ("v5.channel.k8s.io", "v4.channel.k8s.io", "v4.base64.channel.k8s.io")
SUBPROTOCOLS = (*_PROTOCOLS_WITH_STATUS, "channel.k8s.io", "base64.channel.k8s.io")
_STDIN, _ERROR, _RESIZE, _CLOSE = 0, 3, 4, 255
_OUTPUT = {"stdout": b"\x01", "stderr": b"\x02"}


class _TerminalSize(msgspec.Struct, frozen=True, rename="pascal"):
    width: int
    height: int


async def execute(deps: ApiDeps, target: ResourceTarget, request: Request) -> SocketResponse:
    """Run a command in a container.

    Raises NotFound (no such pod), BadRequest (invalid parameters) or HttpError 400 (no connection upgrade).
    """
    pod = (await writes.find_stored(deps, target)).obj
    assert isinstance(pod, Pod)
    command = request.query.values("command")
    if not command:
        raise BadRequest("you must specify at least 1 command for the container")
    container = select_container(pod, request.query.text("container"))
    channels = _requested_channels(request, False)
    params = ExecParams(uid=pod.metadata.uid, container=container, command=tuple(command), **channels)
    node = node_of(pod)
    check_not_completed(pod, "exec into")
    return _stream_response(deps, node, POD_EXEC, params, request)


async def attach(deps: ApiDeps, target: ResourceTarget, request: Request) -> SocketResponse:
    """Attach to the container's main process. Raises the same errors as ``execute``."""
    pod = (await writes.find_stored(deps, target)).obj
    assert isinstance(pod, Pod)
    container, node = select_container(pod, request.query.text("container")), node_of(pod)
    params = AttachParams(uid=pod.metadata.uid, container=container, **_requested_channels(request, True))
    check_not_completed(pod, "attach to")
    check_started(pod, container)
    return _stream_response(deps, node, POD_ATTACH, params, request)


def _requested_channels(request: Request, outputs: bool) -> dict[str, bool]:
    """Return the channels that the client requested. ``outputs`` is the default for stdout and stderr.

    Raises BadRequest if it requested none.
    """
    query = request.query
    channels = {"stdin": query.flag("stdin"), "stdout": query.flag("stdout", outputs)}
    channels["stderr"] = query.flag("stderr", outputs)
    if not any(channels.values()):
        raise BadRequest("you must specify at least one of stdin, stdout, stderr")
    return {**channels, "tty": query.flag("tty")}


def _stream_response(
    deps: ApiDeps, node: str, method: RpcStream[_Params, ProcessInput, ProcessOutput], params: _Params, request: Request
) -> SocketResponse:
    command = method.name.removeprefix("pod.")
    protocol = choose_subprotocol(request, _SPDY_PROTOCOLS if request.spdy else SUBPROTOCOLS, command)

    channels: ClientSocket | None = None

    async def run(socket: ClientSocket) -> None:
        nonlocal channels
        channels = SpdyChannels(socket, params) if request.spdy else decoded(socket, protocol)
        try:
            async with method.open_on(deps.sessions, node, params) as stream:
                status = await _relay(channels, stream)
        except Orchestr8Error as error:
            status = status_of(error)
        if status is not None:
            await send_status(channels, status)

    async def send_status(socket: ClientSocket, status: Status) -> None:
        if request.spdy or protocol in _PROTOCOLS_WITH_STATUS:
            await socket.send(bytes((_ERROR,)) + codec.encode(status))
        elif status.status != "Success":
            await socket.send(bytes((_ERROR,)) + (status.message or "").encode())

    async def report_end(error: Orchestr8Error) -> None:
        if channels is not None:
            await send_status(channels, status_of(error))

    return SocketResponse(run, protocol, report_end)


async def _relay(socket: ClientSocket, stream: TypedStream[ProcessInput, ProcessOutput]) -> Status | None:
    """Copy in both directions. Return the Status when the command exits, or None if the client disconnects."""
    status: Status | None = None
    failure: Orchestr8Error | None = None

    async def copy_to_client() -> None:
        nonlocal status, failure
        try:
            while status is None:
                message = await stream.receive()
                if message.channel:
                    await socket.send(_OUTPUT[message.channel] + (message.data or b""))
                else:
                    status = _exit_status(message)
        except trio.EndOfChannel:
            status = _exit_status(ProcessOutput(error="the worker closed the stream before the command finished"))
        except Orchestr8Error as error:
            failure = error
        except ClientGone:
            pass
        nursery.cancel_scope.cancel()

    async def copy_to_worker() -> None:
        nonlocal failure
        try:
            while (message := await socket.receive()) is not None:
                if (worker_message := _to_worker_message(message)) is not None:
                    await stream.send(worker_message)
        except ClientGone:
            pass
        except trio.BrokenResourceError:
            await trio.sleep_forever()  # the command has exited; ``copy_to_client`` is about to read its status
        except Orchestr8Error as error:
            failure = error
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy_to_client)
        nursery.start_soon(copy_to_worker)
    return status_of(failure) if failure is not None else status


def _to_worker_message(message: bytes) -> ProcessInput | None:
    """Convert a WebSocket message into a message for the worker, or return None to ignore it."""
    if not message:
        return None
    channel, data = message[0], message[1:]
    if channel == _STDIN:
        return ProcessInput("stdin", data) if data else None
    if channel == _CLOSE and data[:1] == bytes((_STDIN,)):
        return ProcessInput(stdin_closed=True)
    if channel == _RESIZE:
        try:
            size = msgspec.json.decode(data, type=_TerminalSize)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None
        return ProcessInput(resize=(size.width, size.height))
    return None


def _exit_status(message: ProcessOutput) -> Status:
    code = message.exit_code
    if code == 0:
        return Status(status="Success")
    if code is None:
        return Status(status="Failure", reason="InternalError", code=500, message=message.error or "the command failed")
    return Status(
        status="Failure",
        reason="NonZeroExitCode",
        message=f"command terminated with non-zero exit code: exit status {code}",
        details=StatusDetails(causes=(StatusCause(reason="ExitCode", message=str(code)),)),
    )
