"""Tests of the HTTP/1.1 server on an in-memory stream: valid and invalid requests, limits and cleanup."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.errors import Unauthenticated, Unavailable
from orchestr8.master.apiserver.messages import TEXT, AnyResponse, Request, Response, Send, StreamResponse
from orchestr8.master.apiserver.server import HttpServer
from orchestr8.master.apiserver.transport.connection import has_credentials
from tests.support.apiserver.http import Client
from tests.support.apiserver.local_api import Api

LONG_BODY = bytes(range(256)) * 1_000


class Server:
    """An HTTP server with a test handler. ``gone`` is set when a stream's ``run`` exits for any reason."""

    def __init__(self) -> None:
        self.stopping = trio.Event()
        self.requests: list[Request] = []
        self.gone = trio.Event()
        self.release = trio.Event()
        self.failure: Exception | None = None
        self.http = HttpServer(self._answer, self._gate, self.stopping)

    def _gate(self, request: Request) -> None:
        if request.path == "/stranger":
            raise Unauthenticated("Unauthorized")

    async def _answer(self, request: Request) -> AnyResponse:
        self.requests.append(request)
        match request.path:
            case "/wait":
                await self.release.wait()
            case "/strange":
                return Response(499)  # a webhook may deny with any status code
            case "/long":
                return Response(body=LONG_BODY)
            case "/fail":
                raise Unavailable("no leader")
            case "/endless":
                return StreamResponse(self._endless, content_type=TEXT)
            case "/broken":
                return StreamResponse(self._broken)
            case "/flood":
                return StreamResponse(self._flood)
        return Response(body=json.dumps({"path": request.path, "size": len(request.body)}).encode())

    async def _endless(self, send: Send) -> None:
        try:
            await send(b"first\n")
            await trio.sleep_forever()
        finally:
            self.gone.set()

    async def _broken(self, send: Send) -> None:
        if self.failure is None:
            await send(b"half of it")
        raise self.failure or Unavailable("the worker is gone")

    async def _flood(self, send: Send) -> None:
        try:
            while True:
                await send(b"x" * 65536)
        finally:
            self.gone.set()

    def stop(self) -> None:
        self.stopping.set()
        self.http.stop()


@asynccontextmanager
async def connected(server: Server, lockstep: bool = False) -> AsyncIterator[Client]:
    """Connect a client. With ``lockstep`` nothing is buffered, so the server can send only what the client reads."""
    pair = trio.testing.lockstep_stream_pair() if lockstep else trio.testing.memory_stream_pair()
    client, at_server = pair
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.http.serve, at_server)
        yield Client(client)
        nursery.cancel_scope.cancel()


async def test_keep_alive_connection_serves_several_requests() -> None:
    server = Server()
    async with connected(server) as client:
        for index in range(3):
            status, body = await client.ask("POST", f"/a%20b/{index}?x=1&x=2", b"z" * index * 100_000)
            assert (status, json.loads(body)) == (200, {"path": f"/a b/{index}", "size": index * 100_000})
    assert server.requests[0].query.values("x") == ("1", "2")


async def test_pipelined_requests_are_served() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"GET /1 HTTP/1.1\r\nHost: a\r\n\r\nGET /2 HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        answers = await client.rest()
    assert answers.count(b"HTTP/1.1 200 OK") == 2


async def test_head_is_get_without_the_body() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"HEAD /1 HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        answer = await client.rest()
    assert answer.startswith(b"HTTP/1.1 200 OK") and answer.endswith(b"\r\n\r\n")


async def test_head_request_for_a_stream_returns_only_headers() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"HEAD /endless HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        answer = await client.rest()
    assert answer.startswith(b"HTTP/1.1 200 OK") and answer.endswith(b"\r\n\r\n") and b"text/plain" in answer


async def test_status_code_without_a_reason_phrase_is_sent() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"GET /strange HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        assert (await client.rest()).startswith(b"HTTP/1.1 499 ")


async def test_expect_header_gets_100_continue() -> None:
    server = Server()
    async with connected(server) as client:
        head = b"POST /1 HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\nConnection: close\r\n\r\n"
        await client.send(head)
        assert b"100 Continue" in bytes(await client.stream.receive_some(1000))
        await client.send(b"{}")
        assert b"200 OK" in await client.rest()


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"NONSENSE\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\n\r\n", b"400"),  # no Host
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"y" * 2 * limits.HTTP_HEADER_BYTES + b"\r\n\r\n", b"431"),
        (b"GET /%ff HTTP/1.1\r\nHost: a\r\n\r\n", b"400"),
        (b"GET /?%ff HTTP/1.1\r\nHost: a\r\n\r\n", b"400"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\x00" * 20 + b"\r\n\r\n", b"400"),
        (f"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {limits.HTTP_BODY_BYTES + 1}\r\n\r\n".encode(), b"413"),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n", b"400"),
    ],
)
async def test_malformed_request_is_rejected_and_the_connection_closed(
    autojump_clock: object, sent: bytes, status: bytes
) -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(sent)
        answer = await client.rest()
    assert answer.split(b" ")[1] == status and b'"kind":"Status"' in answer
    assert server.requests == []


async def test_unauthenticated_request_is_rejected_before_its_body_arrives() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"POST /stranger HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n")
        assert b"401" in bytes(await client.stream.receive_some(1000))[:20]
    assert server.requests == []


async def test_chunked_body_over_the_limit_gets_413(autojump_clock: object) -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
        for _ in range(limits.HTTP_BODY_BYTES // 65536 + 1):
            await client.send(b"10000\r\n" + b"x" * 65536 + b"\r\n")
        assert b"413" in (await client.rest())[:20]
    assert server.requests == []


async def test_slow_headers_get_408(autojump_clock: object) -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"GET / HTTP/1.1\r\n")
        assert b"408" in (await client.rest())[:20]
        assert trio.current_time() >= limits.HTTP_HEADER_SECONDS


async def test_slow_body_gets_408(autojump_clock: object) -> None:
    async with connected(Server()) as client:
        await client.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nabc")
        assert b"408" in (await client.rest())[:20]


async def test_idle_connection_is_closed_silently(autojump_clock: object) -> None:
    async with connected(Server()) as client:
        before = trio.current_time()
        await client.ask("GET", "/1")
        assert await client.rest() == b""
        assert limits.HTTP_IDLE_SECONDS <= trio.current_time() - before < limits.HTTP_IDLE_SECONDS + 5


async def test_idle_timeout_spares_active_connections_and_long_streams(autojump_clock: object) -> None:
    server = Server()
    async with connected(server) as client:
        for _ in range(3):
            await trio.sleep(limits.HTTP_IDLE_SECONDS - 1)
            await client.ask("GET", "/1")
        await client.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
        await trio.sleep(3 * limits.HTTP_IDLE_SECONDS)
        assert (len(server.requests), server.gone.is_set()) == (4, False)


async def test_client_that_stops_reading_is_disconnected(autojump_clock: object) -> None:
    server = Server()
    async with connected(server, lockstep=True) as client:
        await client.send(b"GET /flood HTTP/1.1\r\nHost: a\r\n\r\n")
        before = trio.current_time()
        await server.gone.wait()
        assert trio.current_time() - before == pytest.approx(limits.HTTP_WRITE_SECONDS, abs=1)


async def test_client_disconnect_cancels_its_stream() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
        assert b"first" in bytes(await client.stream.receive_some(1000))
        await client.stream.aclose()
        with trio.fail_after(20):
            await server.gone.wait()


async def test_an_error_before_the_first_byte_of_a_stream_is_a_status() -> None:
    server = Server()
    server.failure = Unavailable("no worker")
    async with connected(server) as client:
        status, body = await client.ask("GET", "/broken")
        assert status == 503 and json.loads(body)["message"] == "no worker"
        assert (await client.ask("GET", "/1"))[0] == 200


async def test_mid_stream_error_omits_the_final_chunk() -> None:
    async with connected(Server()) as client:
        await client.send(b"GET /broken HTTP/1.1\r\nHost: a\r\n\r\n")
        reported = await client.rest()
    assert b"half of it" in reported and not reported.endswith(b"0\r\n\r\n")


async def test_request_can_be_pipelined_behind_a_stream() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
        await client.stream.receive_some(1000)
        await client.send(b"GET /1 HTTP/1.1\r\nHost: a\r\n\r\n")
        await trio.testing.wait_all_tasks_blocked()
        server.stop()
        assert b"200 OK" in await client.rest()


async def test_shutdown_finishes_streams_and_closes_idle_connections(autojump_clock: object) -> None:
    server = Server()
    async with connected(server) as watching, connected(server) as idle:
        await watching.send(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
        await watching.stream.receive_some(1000)
        await trio.testing.wait_all_tasks_blocked()
        server.stop()
        assert (await watching.rest()).endswith(b"0\r\n\r\n")
        assert await idle.rest() == b""


async def test_shutdown_lets_an_in_flight_request_finish() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(b"GET /wait HTTP/1.1\r\nHost: a\r\n\r\n")
        await trio.testing.wait_all_tasks_blocked()
        server.stop()
        server.release.set()
        assert b"200 OK" in await client.rest()


async def test_shutdown_serves_one_more_request_on_new_and_recently_used_connections(autojump_clock: object) -> None:
    server = Server()
    async with connected(server) as stale:
        await trio.sleep(limits.HTTP_STOP_GRACE_SECONDS)
        async with connected(server) as new, connected(server) as used:
            await used.ask("POST", "/write", b"x")
            await trio.testing.wait_all_tasks_blocked()
            server.stop()
            stopped_at = trio.current_time()
            assert await stale.rest() == b"" and trio.current_time() == stopped_at
            async with connected(server) as late:
                await trio.sleep(limits.HTTP_STOP_GRACE_SECONDS / 2)
                for client in (new, used, late):
                    assert (await client.ask("POST", "/write", b"x"))[0] == 200
                    assert (client.headers["connection"], await client.rest()) == ("close", b"")


async def test_request_that_starts_during_shutdown_may_outlast_the_grace_period(autojump_clock: object) -> None:
    server = Server()
    server.stop()
    async with connected(server) as client:
        await client.send(b"GET /wait HTTP/1.1\r\nHost: a\r\n\r\n")
        await trio.sleep(2 * limits.HTTP_STOP_GRACE_SECONDS)
        server.release.set()
        assert b"200 OK" in await client.rest()


async def test_connections_over_the_limit_get_429(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS", 1)
    server = Server()
    async with connected(server) as first:
        assert (await first.ask("GET", "/1"))[0] == 200
        async with connected(server) as second:
            reported = await second.rest()
        assert b"429" in reported[:20] and b"retry-after: 1" in reported.lower()
        assert (await first.ask("GET", "/1"))[0] == 200


async def test_total_size_of_buffered_bodies_is_limited(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_BODIES_BYTES", 150_000)
    server = Server()
    async with connected(server) as holder, connected(server) as other:
        await holder.send(b"POST /wait HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n" + b"x" * 100_000)
        await trio.testing.wait_all_tasks_blocked()
        await other.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n" + b"x" * 100_000)
        assert b"429" in (await other.rest())[:20]
        server.release.set()
        await holder.read()
        async with connected(server) as later:
            assert (await later.ask("POST", "/", b"x" * 100_000))[0] == 200


async def test_anonymous_request_body_is_not_buffered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_BODIES_BYTES", 50_000)
    server = Server()
    server.http.check_before_body = Api().handler.check_before_body
    async with connected(server) as client:
        status, answer = await client.ask("POST", "/orchestr8/v1/wake/a/b", b"x" * 100_000)
        assert (status, json.loads(answer)["size"]) == (200, 0)
        assert json.loads((await client.ask("POST", "/", b"xy", authorization="Bearer secret"))[1])["size"] == 2


async def test_git_webhook_may_have_a_large_body_and_any_authorization(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_BODIES_BYTES", 50_000)
    server = Server()
    server.http.check_before_body = Api().handler.check_before_body
    async with connected(server) as client:
        status, answer = await client.ask("POST", "/orchestr8/v1/wake/a/b", bytes(25_000_000), authorization="Basic x")
        assert (status, json.loads(answer)["size"]) == (200, 0)
        assert not has_credentials(server.requests[0]), "the connection still counts as unauthenticated"
        assert (await client.ask("POST", "/orchestr8/v1/wake/a/b", bytes(25 * limits.MIB + 1)))[0] == 413


@given(st.lists(st.binary(max_size=200), max_size=6))
@settings(max_examples=60, deadline=None)
async def test_arbitrary_bytes_do_not_crash_the_server(pieces: list[bytes]) -> None:
    server = Server()
    client, at_server = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.http.serve, at_server)
        for piece in pieces:
            try:
                await client.send_all(piece)
            except trio.BrokenResourceError:
                break
        await client.send_stream.aclose()
        while await client.receive_some(65536):
            pass


LIKE_BEFORE = b"POST /a%20b?x=1 HTTP/1.1\r\nHost: m1\r\nAccept: x\r\nContent-Length: 2\r\nX-Y: z\r\n\r\n12"


async def whole_answer(stream: trio.abc.Stream) -> bytes:
    """Read the next response, which must have a Content-Length."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        head += bytes(await stream.receive_some(1))
    length = int(head.split(b"content-length: ")[1].split()[0])
    return head + b"".join([bytes(await stream.receive_some(1)) for _ in range(length)])


@pytest.mark.parametrize(
    "asked",
    [
        LIKE_BEFORE,
        LIKE_BEFORE.replace(b"Length: 2", b"Length: 3") + b"3",
        LIKE_BEFORE.replace(b"POST /a%20b?x=1", b"PUT /other"),
        LIKE_BEFORE.replace(b"POST /a%20b?x=1", b"PUT /%ff"),
        LIKE_BEFORE.replace(b"Content-Length: 2\r\n", b"")[:-2],
        LIKE_BEFORE.replace(b"Length: 2\r\n", b"Length: 2\r\nContent-Length: 2\r\n"),
        LIKE_BEFORE.replace(b"Length: 2\r\n", b"Length: 2\r\nContent-Length: 1\r\n"),
        LIKE_BEFORE.replace(b"Length: 2\r\n", b"Length: 2\r\n 3\r\n"),
        LIKE_BEFORE.replace(b"Length: 2", b"Length: +2"),
        LIKE_BEFORE.replace(b"Accept: x", b"Accept:  x"),
        LIKE_BEFORE.replace(b"HTTP/1.1", b"HTTP/1.0"),
        LIKE_BEFORE.replace(b"X-Y: z", b"Transfer-Encoding: chunked").replace(b"Content-Length: 2\r\n", b"")[:-2]
        + b"1\r\nx\r\n0\r\n\r\n",
    ],
)
async def test_header_cache_does_not_change_how_requests_are_parsed(asked: bytes) -> None:
    """Repeated headers are not parsed again, but every irregularity in a request must still be detected."""
    server = Server()
    async with connected(server) as fresh:
        await fresh.send(asked)
        expected = await whole_answer(fresh.stream)
    seen = server.requests[:]
    async with connected(server) as used:
        await used.send(LIKE_BEFORE)
        await whole_answer(used.stream)
        server.requests.clear()
        await used.send(asked)
        assert await whole_answer(used.stream) == expected
    assert [msgspec.structs.replace(each, query=each.query.raw) for each in server.requests] == [
        msgspec.structs.replace(each, query=each.query.raw) for each in seen
    ]


async def test_conflicting_lengths_are_rejected_after_a_request_with_equal_ones() -> None:
    request = b"PUT / HTTP/1.1\r\nHost: m1\r\nContent-Length: %d\r\nContent-Length: 2\r\n\r\n%s"
    async with connected(Server()) as client:
        await client.send(request % (2, b"12"))
        assert (await whole_answer(client.stream)).startswith(b"HTTP/1.1 200 ")
        await client.send(request % (3, b"123"))
        assert (await whole_answer(client.stream)).startswith(b"HTTP/1.1 400 ")


@pytest.mark.parametrize("line", [b"Authorization: Bearer hunter2\0", b"Authorization : Bearer 'hunter2'"])
async def test_error_does_not_quote_a_header_value(line: bytes) -> None:
    async with connected(Server()) as client:
        await client.send(b"GET / HTTP/1.1\r\nHost: m1\r\n%s\r\n\r\n" % line)
        response = await whole_answer(client.stream)
    assert response.startswith(b"HTTP/1.1 400 ") and b"illegal header line" in response and b"hunter2" not in response


async def test_request_behind_a_head_with_bare_line_feeds_is_always_served() -> None:
    server = Server()
    async with connected(server) as client:
        for _ in range(2):
            await client.send(b"GET /1 HTTP/1.1\r\nHost: m1\n\nGET /2 HTTP/1.1\r\nHost: m1\r\n\r\n")
            await trio.testing.wait_all_tasks_blocked()
    assert [each.path for each in server.requests] == ["/1", "/2", "/1", "/2"]


async def test_requests_with_cached_headers_can_be_split_and_pipelined() -> None:
    server = Server()
    async with connected(server) as client:
        await client.send(LIKE_BEFORE)
        first = await whole_answer(client.stream)
        await client.send(LIKE_BEFORE + LIKE_BEFORE[:30])
        assert await whole_answer(client.stream) == first
        await client.send(LIKE_BEFORE[30:-1])
        await client.send(LIKE_BEFORE[-1:])
        assert await whole_answer(client.stream) == first
    assert [request.body for request in server.requests] == [b"12"] * 3


async def test_large_response_to_a_repeated_request_is_complete() -> None:
    async with connected(Server()) as client:
        for _ in range(3):
            await client.send(b"GET /long HTTP/1.1\r\nHost: a\r\n\r\n")
            answer = b""
            while not answer.endswith(LONG_BODY):
                answer += await client.stream.receive_some()
            head = answer.removesuffix(LONG_BODY)
            assert head.startswith(b"HTTP/1.1 200") and head.endswith(b"content-length: 256000\r\n\r\n")
