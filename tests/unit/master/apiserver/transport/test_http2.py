"""Tests of HTTP/2 over a real TLS connection: multiplexing, flow control, errors, limits and shutdown."""

from __future__ import annotations

import pytest
from h2.errors import ErrorCodes
from h2.settings import SettingCodes
from hyperframe.frame import ContinuationFrame, DataFrame, GoAwayFrame, HeadersFrame, PingFrame, RstStreamFrame

from orchestr8 import limits
from orchestr8.master.apiserver.transport.http2 import connection, frames
from tests.support.apiserver.http2 import connected

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


async def test_request_overtakes_a_slow_one_and_has_the_headers_of_http_1():
    async with connected() as (routes, client):
        slow = client.start("/slow")
        assert (await client.finish(client.start("/a%20b?c=d", ("cookie", "a=1"), ("cookie", "b=2")))).body == b"{}"
        request = routes.requests[-1]
        assert (request.path, request.query.text("c")) == ("/a b", "d")
        assert request.headers == {"host": "m1", "cookie": "a=1; b=2"}
        routes.proceed.set()
        assert (await client.finish(slow)).status == 200


async def test_stalled_watch_delays_no_other_stream_and_loses_nothing_when_the_server_stops():
    async with connected() as (routes, client):
        client.stalled.add(watch := client.start("/watch"))
        await client.until(lambda: client.responses[watch].body)
        assert routes.senders[0].offer(b"second\n") is None
        assert routes.senders[0].offer(b"x" * 100_000) == b""
        assert (await client.finish(client.start("/"))).status == 200
        routes.stopping.set()
        client.state.increment_flow_control_window(100_000, watch)
        response = await client.finish(watch)
        assert (response.end, response.body) == ("complete", b"first\nsecond\n" + b"x" * 100_000)


async def test_reset_ends_a_watch_and_discards_an_incomplete_body():
    async with connected() as (routes, client):
        watch, upload = client.start("/watch"), client.start("/upload", method="PUT", end=False)
        client.state.send_data(upload, b"half")
        await client.until(lambda: client.responses[watch].body)
        client.state.reset_stream(watch)
        client.state.reset_stream(upload)
        await client.finish(client.start("/"))
        await routes.watch_ended.wait()
        assert [each.path for each in routes.requests] == ["/watch", "/"]


@pytest.mark.parametrize(
    ("method", "path", "status", "end"),
    [
        ("GET", "/fail-early", 403, "complete"),
        ("GET", "/fail-late", 200, "INTERNAL_ERROR"),
        ("GET", "/bug", None, "INTERNAL_ERROR"),
        ("HEAD", "/watch", 200, "complete"),
        ("GET", "/%ff", 400, "complete"),
        ("GET", "/a HTTP/1.1", 400, "complete"),
        ("GET /a", "/", 400, "complete"),
    ],
)
async def test_unusual_request_affects_only_its_own_stream(method, path, status, end):
    async with connected() as (_, client):
        response = await client.finish(client.start(path, method=method))
        assert (response.status, response.end) == (status, end)
        assert (await client.finish(client.start("/"))).status == 200


@pytest.mark.parametrize(
    ("header", "status", "end"),
    [
        (("x-a", "a\r\nx-b: c"), 400, "complete"),
        (("X-Upper", "a"), 400, "complete"),
        (("", "a"), 400, "complete"),
        (("connection", "upgrade"), 400, "complete"),
        (("upgrade", "websocket"), 400, "complete"),
        (("te", "gzip"), 400, "complete"),
        (("host", "other"), 400, "complete"),
        ((":path", "/twice"), 400, "complete"),
        (("content-length", "-1"), None, "PROTOCOL_ERROR"),
        (("content-length", "9" * 5_000), None, "PROTOCOL_ERROR"),
        (("content-length", "3"), None, "PROTOCOL_ERROR"),
        (("content-length", "5"), None, "PROTOCOL_ERROR"),
    ],
)
async def test_malformed_header_fails_only_its_stream(header, status, end):
    async with connected() as (routes, client):
        watch = client.start("/watch")
        await client.until(lambda: client.responses[watch].body)
        bad = client.start("/bad", ("x-shared", "1"), header, method="PUT", end=False)
        client.state.send_data(bad, b"body", end_stream=True)
        response = await client.finish(bad)
        assert (response.status, response.end) == (status, end)
        assert (await client.finish(client.start("/", ("x-shared", "1")))).status == 200
        assert [each.path for each in routes.requests] == ["/watch", "/"]
        assert routes.requests[-1].headers["x-shared"] == "1" and not routes.watch_ended.is_set()


async def test_whitespace_around_a_header_value_is_trimmed():
    async with connected() as (routes, client):
        assert (await client.finish(client.start("/", ("authorization", "\tBearer hunter2 ")))).status == 200
        assert routes.requests[-1].headers["authorization"] == "Bearer hunter2"


@pytest.mark.parametrize("header", [("authorization", "Bearer hunter2\n"), ("te", "hunter2"), ("host", "hunter2")])
async def test_error_does_not_quote_a_header_value(header):
    async with connected() as (_, client):
        response = await client.finish(client.start("/", header))
        assert response.status == 400 and b"header" in response.body and b"hunter2" not in response.body


@pytest.mark.parametrize("end", [False, True])
async def test_response_header_in_a_request_fails_only_its_stream(end):
    async with connected() as (_, client):
        block, flags = client.state.encoder.encode([(":status", "100")]), ["END_HEADERS", *["END_STREAM"] * end]
        client.state.highest_outbound_stream_id = 1
        await client.flush(HeadersFrame(1, block, flags=flags).serialize())
        assert (await client.finish(client.start("/"))).status == 200 and client.go_away is None


async def test_headers_that_cannot_be_decompressed_close_the_connection():
    async with connected() as (_, client):
        upload = client.start("/", method="PUT", end=False)
        await client.flush(HeadersFrame(upload, b"\xff\x7f", flags=["END_HEADERS", "END_STREAM"]).serialize())
        await client.until(lambda: client.go_away)
        assert client.go_away.error_code == ErrorCodes.PROTOCOL_ERROR


async def test_streams_finish_after_a_graceful_goaway_from_the_client():
    async with connected() as (routes, client):
        slow = client.start("/slow", method="PUT", end=False)
        await client.flush(GoAwayFrame(0).serialize())
        await client.until(lambda: client.go_away)
        client.state.send_data(slow, b"late", end_stream=True)
        routes.proceed.set()
        response = await client.finish(slow)
        assert (response.body, response.end) == (b"late", "complete") and await client.is_closed()


async def test_streams_end_when_the_client_leaves_with_an_error():
    async with connected() as (routes, client):
        watch = client.start("/watch")
        await client.until(lambda: client.responses[watch].body)
        await client.flush(GoAwayFrame(0, error_code=ErrorCodes.INTERNAL_ERROR).serialize())
        await routes.watch_ended.wait()


@pytest.mark.parametrize(
    ("path", "limit", "value", "status"),
    [
        ("/denied", "HTTP_BODY_BYTES", 10, 401),
        ("/", "HTTP_BODY_BYTES", 10, 413),
        ("/", "HTTP_BODIES_BYTES", 10, 429),
        ("/", "HTTP_BODY_SECONDS", 0, 408),
    ],
)
async def test_body_is_rejected_before_its_end_and_its_memory_is_released(monkeypatch, path, limit, value, status):
    monkeypatch.setattr(limits, limit, value)
    async with connected() as (routes, client):
        upload = client.start(path, method="POST", end=False)
        for _ in range(2):
            client.state.send_data(upload, b"12345678")
        assert (await client.finish(upload)).status == status and not routes.requests
        monkeypatch.setattr(limits, "HTTP_BODY_SECONDS", 60)
        client.state.send_data(retry := client.start("/", method="POST", end=False), b"12345678", end_stream=True)
        assert (await client.finish(retry)).body == b"12345678"


@pytest.mark.parametrize("limit", ["MAX_STREAMS", "MAX_SERVER_STREAMS"])
async def test_reset_streams_count_until_their_handlers_finish(monkeypatch, limit):
    monkeypatch.setattr(connection, limit, 5)
    async with connected() as (routes, client):
        for _ in range(20):
            client.state.reset_stream(client.start("/slow"))
        assert (await client.finish(client.start("/"))).end == "REFUSED_STREAM"
        assert len(routes.requests) == 5


@pytest.mark.parametrize("has_body", [False, True])
async def test_stream_above_the_limit_is_rejected_alone_and_the_limit_is_named(has_body):
    async with connected() as (routes, client):
        watches = [client.start("/watch") for _ in range(250)]
        await client.until(lambda: all(client.responses[each].body for each in watches))
        assert client.state.remote_settings.pop(SettingCodes.MAX_CONCURRENT_STREAMS) == 250
        extra = client.start("/", ("x-new", "1"), method="PUT", end=not has_body)
        if has_body:
            client.state.send_data(extra, b"half")
        response = await client.finish(extra)
        assert response.status == 429 and b"at most 250 concurrent streams" in response.body
        for send in routes.senders:
            await send(b"second\n")
        await client.until(lambda: all(client.responses[each].body == b"first\nsecond\n" for each in watches))
        client.state.reset_stream(watches[0])
        await client.flush()
        await routes.watch_ended.wait()
        assert (await client.finish(client.start("/", ("x-new", "1")))).status == 200 and client.go_away is None
        assert routes.requests[-1].headers["x-new"] == "1"


@pytest.mark.parametrize(
    ("sizes", "used"), [([2**32 - 1], 4096), ([100], 100), ([0, 2**20, 2**21], 4096), ([2**20, 0, 0], 0)]
)
async def test_client_can_shrink_the_header_table_but_not_enlarge_it(sizes, used):
    async with connected() as (_, client):
        await client.finish(client.start("/"))
        for size in sizes:
            client.state.update_settings({SettingCodes.HEADER_TABLE_SIZE: size})
        for _ in range(2):
            assert (await client.finish(client.start("/"))).status == 200
        assert client.state.decoder.header_table_size == used


async def test_headers_that_expand_beyond_the_limit_close_the_connection():
    async with connected() as (routes, client):
        client.start("/", *[("a", "x" * 1_000)] * 100)
        await client.until(lambda: client.go_away)
        assert client.go_away.error_code == ErrorCodes.ENHANCE_YOUR_CALM and not routes.requests


async def test_stopping_server_completes_requests_and_refuses_new_ones():
    async with connected() as (routes, client):
        slow, last = client.start("/slow"), client.start("/")
        await client.finish(last)
        routes.stopping.set()
        await client.until(lambda: client.go_away)
        assert (client.go_away.error_code, client.go_away.last_stream_id) == (0, last)
        assert (await client.finish(client.start("/"))).end == "REFUSED_STREAM"
        routes.proceed.set()
        assert (await client.finish(slow)).body == b"{}"


@pytest.mark.parametrize("frame", [RstStreamFrame(1), PingFrame(0), DataFrame(1)], ids=["reset", "ping", "empty data"])
def test_control_frames_are_limited_in_each_period(frame):
    splitter, allowed = frames.FrameSplitter(), frame.serialize() * frames.MAX_CONTROL_FRAMES
    assert b"".join(splitter.split(PREFACE + allowed[:-1], 0)) == PREFACE + allowed[: -len(frame.serialize())]
    assert list(splitter.split(allowed[-1:], 0)) == [frame.serialize()]
    assert b"".join(splitter.split(allowed, frames.CONTROL_PERIOD_SECONDS)) == allowed
    with pytest.raises(frames.FrameLimitExceeded, match="more than 2000 resets"):
        list(splitter.split(frame.serialize(), frames.CONTROL_PERIOD_SECONDS))


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (DataFrame(1, b"x" * 16_385).serialize()[:9], "a frame exceeds"),
        (HeadersFrame(1).serialize() + ContinuationFrame(1, b"x" * 16_384).serialize() * 4, "the headers exceed"),
    ],
    ids=["frame", "headers"],
)
def test_oversized_input_is_rejected_before_it_is_complete(data, message):
    with pytest.raises(frames.FrameLimitExceeded, match=message):
        list(frames.FrameSplitter().split(PREFACE + data, 0))


async def test_small_watch_events_stop_at_the_flow_control_window():
    async with connected() as (routes, client):
        client.stalled.add(watch := client.start("/watch"))
        await client.until(lambda: client.responses[watch].body)
        for count in range(1, 66):
            assert routes.senders[0].offer(b"x" * 1_000) is None
            await client.until(lambda count=count: len(client.responses[watch].body) > 1_000 * count)
        assert routes.senders[0].offer(b"x" * 1_000) == b""  # the default window is 65,535 bytes
        await client.until(lambda: len(client.responses[watch].body) == 65_535)


@pytest.mark.parametrize(("limit", "status"), [(16, 200), (15, 413)])
async def test_git_webhook_body_is_read_to_its_own_limit_and_not_buffered(monkeypatch, limit, status):
    for name, value in {"HTTP_BODY_BYTES": 1, "HTTP_BODIES_BYTES": 1, "GIT_WEBHOOK_BODY_BYTES": limit}.items():
        monkeypatch.setattr(limits, name, value)
    async with connected() as (_, client):
        upload = client.start("/orchestr8/v1/wake/a/b", method="POST", end=False)
        for is_last in (False, True):
            client.state.send_data(upload, b"12345678", end_stream=is_last)
        assert (await client.finish(upload)).status == status
