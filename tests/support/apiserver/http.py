"""A minimal HTTP/1.1 client for tests of the API's HTTP server."""

from __future__ import annotations

import h11
import trio
import trio.testing


class Client:
    """A client on one connection. ``headers`` holds the headers of the last response."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.stream = stream
        self.headers: dict[str, str] = {}
        self._http = h11.Connection(h11.CLIENT)

    async def send(self, data: bytes) -> None:
        await self.stream.send_all(data)

    async def ask(self, method: str, path: str, body: bytes = b"", **headers: str) -> tuple[int, bytes]:
        """Return the status and body of one exchange."""
        fields = [("host", "m1"), *((name.replace("_", "-"), value) for name, value in headers.items())]
        if body:
            fields.append(("content-length", str(len(body))))
        await self.send(self._http.send(h11.Request(method=method, target=path, headers=fields)) or b"")
        if body:
            await self.send(self._http.send(h11.Data(data=body)) or b"")
        self._http.send(h11.EndOfMessage())
        found = await self.read()
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
        return found

    async def read(self) -> tuple[int, bytes]:
        status, body = 0, b""
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(bytes(await self.stream.receive_some(65536)))
            elif isinstance(event, h11.Response):
                status = event.status_code
                self.headers = {name.decode(): value.decode("latin-1") for name, value in event.headers}
            elif isinstance(event, h11.Data):
                body += bytes(event.data)
            else:
                return status, body

    async def rest(self) -> bytes:
        """Read until the server closes the connection, and return the data."""
        found = b""
        while data := await self.stream.receive_some(65536):
            found += bytes(data)
        return found
