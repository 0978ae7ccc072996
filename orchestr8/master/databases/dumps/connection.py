"""The master's end of the WebSocket of an import or export (applications/databases/dumps/messages.py)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import msgspec
import trio

from orchestr8.applications.databases.dumps.messages import Alive, Ask, DataEntry, Done, DumpMessage, Failed, Open, Read
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.apiserver.messages import ClientGone, ClientSocket
from orchestr8.master.databases.dumps.pod_scripts import STATUS, STDIN, STDOUT
from orchestr8.master.databases.dumps.streams import Sink, run_beside

_READS_AHEAD = 4  # so that the round trips do not limit the upload
_ALIVE_SECONDS, _CHUNK_SECONDS, _ANSWER_SECONDS, _LAST_SECONDS = 10.0, 120.0, 900.0, 10.0


class DumpConnection:
    def __init__(self, socket: ClientSocket) -> None:
        self._socket = socket
        self._unanswered = 0
        self._received, self._replies = trio.open_memory_channel[bytes](_READS_AHEAD)

    async def serve(self, work: Callable[[], Awaitable[Done | Failed]]) -> None:
        """Send the result of ``work``, which is cancelled as soon as the client disconnects. Raises ClientGone."""

        async def finish() -> None:
            try:
                result = await work()
            except Orchestr8Error as error:
                result = Failed(error.message)
            with trio.move_on_after(_LAST_SECONDS):  # a client that is still writing would miss the result
                await self._skip_replies()
            await self.send(result)

        await run_beside(finish, self._listen, self._keep_alive)

    async def read(self, entries: Sequence[DataEntry], sink: Sink) -> None:
        await self._skip_replies()
        await self.send(Open(tuple(entries)))
        for _ in range(_READS_AHEAD):
            await self._request(Read())
        while chunk := await self._reply(_CHUNK_SECONDS):
            await self._request(Read())
            await sink(chunk)

    async def ask(self, question: Ask) -> None:
        await self._skip_replies()
        await self._request(question)
        await self._reply(_ANSWER_SECONDS)

    async def send(self, message: DumpMessage) -> None:
        await self._write(STATUS + msgspec.json.encode(message))

    async def send_data(self, chunk: bytes) -> None:
        await self._write(STDOUT + chunk)

    async def _write(self, message: bytes) -> None:
        with trio.CancelScope(shield=True):  # half a message would corrupt the next; the transport limits the wait
            await self._socket.send(message)

    async def _request(self, message: Read | Ask) -> None:
        self._unanswered += 1
        await self.send(message)

    async def _reply(self, seconds: float) -> bytes:
        with trio.move_on_after(seconds):
            reply = await self._replies.receive()
            self._unanswered -= 1
            return reply
        raise BadRequest(f"the client has sent nothing for {seconds:.0f} s")

    async def _skip_replies(self) -> None:
        """Drop the chunks that were requested for a reading that has ended."""
        while self._unanswered:
            await self._reply(_CHUNK_SECONDS)

    async def _listen(self) -> None:
        while (message := await self._socket.receive()) is not None:
            if not message.startswith(STDIN) or self._received.statistics().current_buffer_used >= self._unanswered:
                raise BadRequest("the client has sent a message that was not requested")
            self._received.send_nowait(message[1:])
        raise ClientGone

    async def _keep_alive(self) -> None:
        while True:
            await trio.sleep(_ALIVE_SECONDS)
            await self.send(Alive())
