"""Streams input and output for a new command in a container (exec) or for its main process (attach).

Both use an HTTP upgrade: after ``101`` both sides send raw bytes. Without a terminal, output is framed with an 8-byte
header (channel, three zeros, big-endian length). With a terminal there is no framing.

Clients may attach and detach at any time. With a terminal, Podman's attach handles this. Without one, conmon would
close the process's stdin as soon as any client detaches, even a read-only one. Output is therefore read from the log,
and input is written directly to the stdin pipe, whose write end conmon holds. For the first client of a ``stdinOnce``
container, that end is closed deliberately by attaching and detaching through Podman.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import signal
import struct
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import DeadlineExceeded
from orchestr8.worker.runtime.base import (
    Attachment,
    AttachSpec,
    ContainerNotFound,
    ExecSpec,
    RuntimeFailed,
    RuntimeUnavailable,
)
from orchestr8.worker.runtime.client import error_message, open_request, poll_pauses, request
from orchestr8.worker.runtime.logs import follow_output
from orchestr8.worker.runtime.processes import is_in_container, process_age_seconds

_RESIZE_SECONDS = 3
_CLOSE_SECONDS = 5
_CHANNELS = {1: "stdout", 2: "stderr"}


class PodmanStreams:
    """The ``Attachment`` for the process at the API ``path``."""

    def __init__(self, socket_path: str, path: str, stream: trio.SocketStream, early: bytes, tty: bool) -> None:
        self._socket_path = socket_path
        self._path = path
        self._stream = stream
        self._tty = tty
        self._frames = OutputFrames()
        self._ready: list[tuple[str, bytes]] = []
        self._early = early

    async def send(self, data: bytes) -> None:
        try:
            await self._stream.send_all(data)
        except trio.BrokenResourceError:
            return  # the command has exited; its output and exit code give the details

    async def send_eof(self) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            await self._stream.send_eof()

    async def resize(self, columns: int, rows: int) -> None:
        """Resize the terminal. Retry for a while, because Podman may not be ready just after the start."""
        if not self._tty:
            return
        query = {"w": str(columns), "h": str(rows)}
        deadline = trio.current_time() + _RESIZE_SECONDS
        for pause in poll_pauses():
            status, _ = await request(self._socket_path, "POST", f"{self._path}/resize", query=query)
            if status < 400 or trio.current_time() >= deadline:
                return
            await trio.sleep(pause)

    async def receive(self) -> tuple[str, bytes] | None:
        while not self._ready:
            data, self._early = self._early, b""
            if not data:
                try:
                    data = await self._stream.receive_some(256 * limits.KIB)
                except trio.BrokenResourceError:
                    data = b""
            if not data:
                return None
            self._ready = [("stdout", data)] if self._tty else self._frames.feed(data)
        return self._ready.pop(0)


class PodmanExec(PodmanStreams):
    """The ``ExecSession`` of a command in a running container."""

    def __init__(self, socket_path: str, session_id: str, stream: trio.SocketStream, early: bytes, tty: bool) -> None:
        super().__init__(socket_path, f"/exec/{session_id}", stream, early, tty)
        self.id = session_id

    async def exit_code(self) -> int:
        """Return the exit code. Call this after ``receive`` has returned None."""
        with trio.move_on_after(limits.PODMAN_CALL_SECONDS):
            for pause_seconds in poll_pauses():
                session = await self.inspect()
                if not session.get("Running"):
                    return int(session.get("ExitCode") or 0)
                await trio.sleep(pause_seconds)
        raise DeadlineExceeded("the command closed its output but did not exit")

    async def running_seconds(self) -> float:
        session = await self.inspect()
        return process_age_seconds(int(session.get("Pid") or 0)) if session.get("Running") else 0.0

    async def kill(self) -> bool:
        """Kill the command, and return whether it was still running."""
        session = await self.inspect()
        pid = int(session.get("Pid") or 0)
        if not session.get("Running") or pid <= 0:
            return False
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        return True

    async def inspect(self) -> dict[str, Any]:
        status, data = await request(self._socket_path, "GET", f"/exec/{self.id}/json")
        if status == 404:
            raise ContainerNotFound(f"the exec session is gone: {error_message(data)}")
        if status >= 400:
            raise RuntimeFailed(error_message(data))
        return msgspec.json.decode(data, type=dict[str, Any])


async def create_exec(socket_path: str, container_id: str, spec: ExecSpec) -> str:
    """Create a session and return its ID. Raises ContainerNotFound, or RuntimeFailed for a stopped container."""
    body = {
        "AttachStdin": spec.stdin,
        "AttachStdout": True,
        "AttachStderr": True,
        "Tty": spec.tty,
        "Cmd": list(spec.command),
        "Env": ["TERM=xterm"] if spec.tty else [],
    }
    status, data = await request(socket_path, "POST", f"/containers/{container_id}/exec", body=body)
    if status == 404:
        raise ContainerNotFound(error_message(data))
    if status >= 400:
        raise RuntimeFailed(error_message(data))
    return str(msgspec.json.decode(data, type=dict[str, Any])["Id"])


@contextlib.asynccontextmanager
async def start_exec(socket_path: str, session_id: str, tty: bool) -> AsyncIterator[PodmanExec]:
    """Start the session's command. This must not be cancelled halfway: see exec_owner.py."""
    path, start = f"/exec/{session_id}/start", {"Detach": False, "Tty": tty}
    async with open_request(socket_path, "POST", path, {}, start, upgrade=True) as (status, http):
        if status not in (101, 200):
            raise RuntimeFailed(error_message(await http.read_chunk() or b"exec failed"))
        yield PodmanExec(socket_path, session_id, http.stream, http.state.trailing_data[0], tty)


@contextlib.asynccontextmanager
async def open_attach(socket_path: str, container_id: str, *, stdin: bool, tty: bool) -> AsyncIterator[PodmanStreams]:
    """Attach to the container's main process. Raises ContainerNotFound, or RuntimeFailed if it is not running.

    Without a terminal, conmon closes stdin when such a client detaches.
    """
    path = f"/containers/{container_id}"
    # Disable the detach keys, so that all input reaches the process.
    query = {"stream": "true", "stdin": str(stdin).lower(), "stdout": "true", "stderr": "true", "detachKeys": ""}
    async with open_request(socket_path, "POST", f"{path}/attach", query, None, upgrade=True) as (status, http):
        if status not in (101, 200):
            message = error_message(await http.read_chunk() or b"attach failed")
            raise ContainerNotFound(message) if status == 404 else RuntimeFailed(message)
        yield PodmanStreams(socket_path, path, http.stream, http.state.trailing_data[0], tty)


class OutputFrames:
    """Demultiplexes the framed output of a command without a terminal."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._channel = "stdout"
        self._left = 0

    def feed(self, data: bytes) -> list[tuple[str, bytes]]:
        """Adjacent frames of a channel are joined, because they are small, and each message costs a master time."""
        runs = itertools.groupby(self._split(data), key=lambda each: each[0])
        return [(channel, b"".join(chunk for _, chunk in run)) for channel, run in runs]

    def _split(self, data: bytes) -> list[tuple[str, bytes]]:
        self._buffer += data
        chunks: list[tuple[str, bytes]] = []
        while self._buffer:
            if self._left:
                chunk = bytes(self._buffer[: self._left])
                del self._buffer[: self._left]
                self._left -= len(chunk)
                chunks.append((self._channel, chunk))
            elif len(self._buffer) >= 8:
                channel, self._left = struct.unpack(">BxxxI", self._buffer[:8])
                del self._buffer[:8]
                self._channel = _CHANNELS.get(channel, "stderr")
            else:
                break
        return chunks


# -- the main process -----------------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def open_attachment(
    socket_path: str, inspected: dict[str, Any], spec: AttachSpec, wait_for_exit: Callable[[], Awaitable[None]]
) -> AsyncIterator[Attachment]:
    """Attach to a running container. ``inspected`` is its inspect output; ``wait_for_exit`` returns when it exits."""
    container_id, state = str(inspected["Id"]), inspected["State"]
    if spec.tty:
        async with open_attach(socket_path, container_id, stdin=spec.stdin, tty=True) as streams:
            yield streams
        return
    path = str(inspected["HostConfig"]["LogConfig"].get("Path") or "")
    if not path:
        raise RuntimeFailed(f"container {container_id[:12]} has no log file")
    async with follow_output(path, wait_for_exit) as output:
        pipe: trio.lowlevel.FdStream | None = None
        if spec.stdin:
            descriptor = await trio.to_thread.run_sync(open_stdin, int(state["Pid"]), int(state.get("ConmonPid") or 0))
            pipe = trio.lowlevel.FdStream(descriptor) if descriptor >= 0 else None
        session = _PipeAttachment(socket_path, inspected, spec, pipe, output)
        try:
            yield session
        finally:
            with trio.CancelScope(shield=True), trio.move_on_after(_CLOSE_SECONDS):
                await session.send_eof()


def open_stdin(pid: int, monitor_pid: int) -> int:
    """Open the write end of the process's stdin. Return -1 if stdin is closed or not a pipe. Blocking.

    It is opened through conmon, which is trusted. The container controls its own descriptor 0, so that is only
    compared.
    """
    try:
        pipe = str(Path(f"/proc/{pid}/fd/0").readlink())
        if not pipe.startswith("pipe:"):
            return -1
        for file in Path(f"/proc/{monitor_pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # conmon has just closed this descriptor
                if str(file.readlink()) == pipe and _is_writable(monitor_pid, file.name):
                    return os.open(file, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return -1  # one of the two processes has just exited
    return -1


def _is_writable(pid: int, number: str) -> bool:
    lines = Path(f"/proc/{pid}/fdinfo/{number}").read_text().splitlines()
    flags = next((int(line.split()[1], 8) for line in lines if line.startswith("flags:")), 0)
    return flags & os.O_ACCMODE == os.O_WRONLY


class _PipeAttachment:
    """An attachment to a container without a terminal."""

    def __init__(
        self,
        socket_path: str,
        inspected: dict[str, Any],
        spec: AttachSpec,
        pipe: trio.lowlevel.FdStream | None,
        output: AsyncGenerator[tuple[str, bytes], None],
    ) -> None:
        self._socket_path = socket_path
        self._container_id = str(inspected["Id"])
        self._pid = int(inspected["State"]["Pid"])
        self._spec = spec
        self._pipe = pipe
        self._output = output

    async def send(self, data: bytes) -> None:
        if self._pipe is None:
            return  # an earlier client closed it, or the process has no stdin
        try:
            await self._pipe.send_all(data)
        except trio.BrokenResourceError:
            return  # the process has closed its stdin

    async def send_eof(self) -> None:
        if (pipe := self._pipe) is None:
            return
        # Attaching to an exited container makes Podman initialize it again, which resets its exit code.
        if self._spec.stdin_once and is_in_container(self._pid, self._container_id):
            with contextlib.suppress(ContainerNotFound, RuntimeFailed, RuntimeUnavailable):
                async with open_attach(self._socket_path, self._container_id, stdin=True, tty=False) as streams:
                    await streams.send_eof()
        self._pipe = None  # only now, so that detaching repeats a call that was cancelled
        await pipe.aclose()

    async def resize(self, columns: int, rows: int) -> None:
        """Do nothing: there is no terminal."""

    async def receive(self) -> tuple[str, bytes] | None:
        return await anext(self._output, None)
