"""Runs a script in a database's pod as the caller's own exec, so that its authorization, admission and audit apply."""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import urlencode

import msgspec
import trio

from orchestr8.api.meta import Status
from orchestr8.api.pods.pod import Pod
from orchestr8.applications.databases.dumps.messages import CHUNK_BYTES
from orchestr8.applications.databases.objects import CONTAINER
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.master.apiserver.messages import Response, SocketResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.databases.dumps.streams import ScriptFailed, Sink, Source, discard, run_beside

PROTOCOL = "v5.channel.k8s.io"
STDIN, STDOUT, STDERR, STATUS, _CLOSE = b"\0", b"\1", b"\2", b"\3", b"\xff"
_LOG_BYTES = 32 * 1024


class _ExecSocket:
    """The client's end of an exec, within this process."""

    def __init__(self, sink: Sink, on_log: Sink) -> None:
        self.log = bytearray()
        self.status: Status | None = None
        self._sink, self._on_log = sink, on_log
        self._input, self._unread = trio.open_memory_channel[bytes](0)

    async def feed(self, source: Source) -> None:
        await source(self._write)
        await self._input.send(_CLOSE + STDIN)

    async def receive(self) -> bytes:
        return await self._unread.receive()

    async def send(self, message: bytes) -> None:
        channel, data = message[:1], message[1:]
        if channel == STDOUT:
            await self._sink(data)
        elif channel == STDERR:
            self.log += data
            del self.log[:-_LOG_BYTES]
            await self._on_log(bytes(self.log))
        else:
            self.status = msgspec.json.decode(data, type=Status)

    async def _write(self, chunk: bytes) -> None:
        for start in range(0, len(chunk), CHUNK_BYTES):
            await self._input.send(STDIN + chunk[start : start + CHUNK_BYTES])


async def run_in_pod(
    call: Call, pod: Pod, script: str, arguments: Sequence[str], source: Source, sink: Sink, *, on_log: Sink = discard
) -> str:
    """Return the end of the script's log. Raises BadRequest if the exec is refused, ScriptFailed or Unavailable."""
    path = f"/api/v1/namespaces/{pod.metadata.namespace}/pods/{pod.metadata.name}/exec"
    channels = dict.fromkeys(("stdin", "stdout", "stderr"), "true")
    query = {**channels, "container": CONTAINER, "command": ["sh", "-ec", script, "sh", *arguments]}
    response = await call.api("GET", path, urlencode(query, doseq=True), subprotocol=PROTOCOL)
    if isinstance(response, Response):
        raise BadRequest(msgspec.json.decode(response.body, type=Status).message or "the exec was refused")
    assert isinstance(response, SocketResponse)
    socket, run = _ExecSocket(sink, on_log), response.run
    await run_beside(lambda: run(socket), lambda: socket.feed(source))
    status, log = socket.status or Status(), socket.log.decode(errors="replace")
    if status.status == "Success":
        return log
    for cause in status.details.causes if status.details else ():
        if cause.reason == "ExitCode":
            raise ScriptFailed(int(cause.message or 1), log)
    raise Unavailable(f"the connection to the database was lost: {status.message or 'it was closed'}")
