"""Client for Podman's API socket.

Simple calls use Podman's own client library, which no other module imports. It blocks, so calls run in a few threads,
each with a deadline. Podman handles about two concurrent calls per core; additional calls are queued here, where they
can still be cancelled. Removals have a queue of their own.

Calls that stream or must be cancellable at any time (pull, exec, attach) use HTTP directly. Each has its own
connection, and closing it signals the cancellation to Podman.
"""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

import h11
import msgspec
import trio
from podman.api.client import APIClient

from orchestr8 import limits
from orchestr8.outbound.async_http import HttpClientConnection
from orchestr8.worker.runtime.base import ContainerNotFound, RuntimeFailed, RuntimeTooSlow, RuntimeUnavailable
from orchestr8.worker.runtime.idle import IdleTracker

API_PREFIX = "/v4.0.0/libpod"  # supported by both Podman 4.3 and 5.4

_VERSION_HEADER = "Libpod-Api-Version"
# Podman returns 500 with these words if the pod was removed while the call on it or its container waited for its lock.
_POD_REMOVED = "no pod with ID"
_RESPONSE_BYTES_MAX = 8 * 1024 * 1024
# A thread's timeout is longer than its caller's, so that a slow response is never mistaken for a connection failure.
_THREAD_SECONDS = limits.PODMAN_CALL_SECONDS + 5.0
_FIRST_POLL_SECONDS, _LONGEST_POLL_SECONDS = 0.01, 1.0


class PodmanConnection(HttpClientConnection):
    """A connection to Podman's socket. Reading an invalid or truncated response raises RuntimeUnavailable."""

    def __init__(self, stream: trio.SocketStream) -> None:
        super().__init__(stream.send_all, stream.receive_some)
        self.stream = stream

    async def _next_event(self) -> object:
        try:
            return await super()._next_event()
        except (h11.RemoteProtocolError, trio.BrokenResourceError) as error:
            raise RuntimeUnavailable(f"podman's response was interrupted: {error}") from error


async def request(
    socket_path: str, method: str, path: str, *, query: Mapping[str, str] = {}, body: Any = None
) -> tuple[int, bytes]:
    """Return the status and the whole body. Raises RuntimeUnavailable if there is no valid HTTP response."""
    async with open_request(socket_path, method, path, query, body, upgrade=False) as (status, http):
        data = await http.read_body(_RESPONSE_BYTES_MAX + 1)
        if len(data) > _RESPONSE_BYTES_MAX:
            raise RuntimeFailed(f"{method} {path}: podman's response is larger than {_RESPONSE_BYTES_MAX} bytes")
        return status, data


@contextlib.asynccontextmanager
async def open_podman_response(
    socket_path: str,
    method: str,
    path: str,
    *,
    prefix: str = API_PREFIX,
    headers: Sequence[tuple[str, str]] = (),
    body: AsyncIterable[bytes] | None = None,
) -> AsyncIterator[tuple[int, AsyncIterator[bytes]]]:
    """Yield the status and an iterator over the response body. Leaving the block aborts the call.

    ``path`` includes the query. ``body`` is a tar archive, sent with chunked encoding.
    """
    async with _connect(socket_path) as http:
        framing = [("Transfer-Encoding", "chunked"), ("Content-Type", "application/x-tar")]
        length = framing if body is not None else [("Content-Length", "0")]
        head = [("Host", "podman"), ("Connection", "close"), *length, *headers]
        try:
            await http.send_event(h11.Request(method=method, target=prefix + path, headers=head))
            if body is not None:
                async for chunk in body:
                    await http.send_event(h11.Data(data=chunk))
            await http.send_event(h11.EndOfMessage())
        except trio.BrokenResourceError:
            pass  # Podman responded before the upload finished, and the response has the reason
        response = await http.read_response()

        async def chunks() -> AsyncIterator[bytes]:
            while data := await http.read_chunk():
                yield data

        yield response.status_code, chunks()


async def ping(socket_path: str) -> None:
    """Raise RuntimeUnavailable unless the service responds. Podman needs no lock and no file for this call."""
    try:
        with trio.fail_after(limits.PODMAN_CALL_SECONDS):
            status, _ = await request(socket_path, "GET", "/_ping")
    except trio.TooSlowError as error:
        raise RuntimeTooSlow(f"podman took longer than {limits.PODMAN_CALL_SECONDS} s for a ping") from error
    if status != 200:
        raise RuntimeUnavailable(f"podman responded to a ping with status {status}")


def poll_pauses() -> Iterator[float]:
    """Yield increasing poll intervals, so that waiting for a busy Podman does not add to its load."""
    seconds = _FIRST_POLL_SECONDS
    while True:
        yield seconds
        seconds = min(_LONGEST_POLL_SECONDS, 1.25 * seconds)


def error_message(data: bytes) -> str:
    """Return the message in Podman's error body."""
    try:
        return str(msgspec.json.decode(data, type=dict[str, Any]).get("message") or data.decode(errors="replace"))
    except (msgspec.DecodeError, msgspec.ValidationError):
        return data.decode(errors="replace").strip()


@contextlib.asynccontextmanager
async def open_request(
    socket_path: str, method: str, path: str, query: Mapping[str, str], body: Any, *, upgrade: bool
) -> AsyncIterator[tuple[int, PodmanConnection]]:
    """Send a request, and yield the status and the connection with its unread body."""
    async with _connect(socket_path) as http:
        data = msgspec.json.encode(body) if body is not None else b""
        headers = [("Host", "podman"), ("Content-Type", "application/json"), ("Content-Length", str(len(data)))]
        headers += [("Connection", "Upgrade"), ("Upgrade", "tcp")] if upgrade else [("Connection", "close")]
        target = f"{API_PREFIX}{path}" + (f"?{urlencode(query)}" if query else "")
        try:
            await http.send_request(h11.Request(method=method, target=target, headers=headers), data)
        except trio.BrokenResourceError as error:
            raise RuntimeUnavailable(f"podman closed the connection at {socket_path}") from error
        yield (await http.read_response()).status_code, http


@contextlib.asynccontextmanager
async def _connect(socket_path: str) -> AsyncIterator[PodmanConnection]:
    try:
        stream = await trio.open_unix_socket(socket_path)
    except OSError as error:
        raise RuntimeUnavailable(f"podman is not responding at {socket_path}: {error}") from error
    async with stream:
        yield PodmanConnection(stream)


class PodmanResponse(msgspec.Struct, frozen=True):
    """The complete response to a call. ``version`` is Podman's version."""

    status: int
    content: bytes
    version: str

    def json(self) -> Any:
        try:
            return msgspec.json.decode(self.content.decode(errors="replace"))
        except msgspec.DecodeError as error:
            raise RuntimeFailed(f"podman's response is not valid JSON: {error}") from error


class _CallQueue:
    """Limits the number of concurrent calls."""

    def __init__(self) -> None:
        calls = max(2, min(limits.PODMAN_CALLS_AT_ONCE, 2 * (os.cpu_count() or 1)))
        self._slots = trio.Semaphore(calls)
        self._threads = trio.CapacityLimiter(calls)

    async def run(self, send: Callable[[], PodmanResponse]) -> PodmanResponse:
        """Run ``send`` in a thread. Raises TooSlowError.

        The deadline starts when the call leaves the queue, so that a long queue does not make calls fail halfway. A
        thread whose caller was cancelled occupies its slot until its own timeout.
        """
        with trio.fail_after(limits.PODMAN_QUEUE_SECONDS) as scope:
            async with self._slots:
                scope.deadline = trio.current_time() + limits.PODMAN_CALL_SECONDS
                return await trio.to_thread.run_sync(send, abandon_on_cancel=True, limiter=self._threads)


class PodmanClient:
    """Makes non-streaming calls to Podman's service."""

    def __init__(self, socket_path: str, idle: IdleTracker[PodmanResponse] | None = None) -> None:
        self.idle = idle or IdleTracker()
        self._socket_path = socket_path
        self._api = APIClient(base_url=f"unix://{socket_path}", version=API_PREFIX.split("/")[1].removeprefix("v"))
        self._api.trust_env = False  # otherwise every call searches for proxy settings and a .netrc file
        self._calls, self._removals = _CallQueue(), _CallQueue()
        self._info: Any = None
        self._info_lock = trio.Lock()

    async def read_info(self) -> Any:
        """Return Podman's configuration. It is cached, because the call costs as much CPU as minutes of idling."""
        async with self._info_lock:
            self._info = self._info or (await self.call("GET", "/info")).json()
            return self._info

    async def call(
        self,
        method: str,
        path: str,
        query: dict[str, str] | None = None,
        body: Any = None,
        content_type: str = "application/json",
        *,
        for_removal: bool = False,
    ) -> PodmanResponse:
        """Make a call and return the response, whose status is below 400.

        A DELETE, or a call that is made ``for_removal``, never delays the other calls in the queue. Raises
        ContainerNotFound for any 404 and for a removed pod, RuntimeFailed or RuntimeUnavailable.
        """
        data = body if isinstance(body, bytes) or body is None else msgspec.json.encode(body)
        send = functools.partial(self._send, method, path, query or {}, data, content_type)
        queue = self._removals if for_removal or method == "DELETE" else self._calls
        run = functools.partial(self._run, queue, send, path)
        if method == "GET":
            response = await self.idle.read(f"{path}?{urlencode(query or {})}", run)
        else:
            with self.idle.active():
                response = await run()
        if response.status == 404:
            raise ContainerNotFound(error_message(response.content))
        return response

    async def _run(self, queue: _CallQueue, send: Callable[[], PodmanResponse], path: str) -> PodmanResponse:
        """Return a successful response or a 404, which are the ones that may be reused."""
        try:
            response = await queue.run(send)
        except OSError as error:  # the library's errors are OSErrors
            raise RuntimeUnavailable(f"podman is not responding at {self._socket_path}: {error}") from error
        except trio.TooSlowError as error:
            raise RuntimeTooSlow(f"podman took longer than {limits.PODMAN_CALL_SECONDS} s for {path}") from error
        if response.status >= 400 and response.status != 404:
            message = error_message(response.content)
            raise ContainerNotFound(message) if _POD_REMOVED in message else RuntimeFailed(message)
        return response

    def _send(
        self, method: str, path: str, query: dict[str, str], data: bytes | None, content_type: str
    ) -> PodmanResponse:
        headers = {"Content-Type": content_type, "Connection": "close"}  # an open one keeps the service running
        options: dict[str, Any] = {"params": query, "headers": headers}
        if data is not None:
            options["data"] = data
        response = getattr(self._api, method.lower())(path, timeout=_THREAD_SECONDS, **options)
        return PodmanResponse(response.status_code, response.content, response.headers.get(_VERSION_HEADER, ""))
