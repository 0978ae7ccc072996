"""Tests of the CLI's API client on raw requests and responses."""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import h11
import pytest

from orchestr8.cli.transport.http import ApiClient
from orchestr8.client.access import Access
from orchestr8.errors import BadRequest, OutcomeUnknown, Unavailable
from orchestr8.master.apiserver.request_warnings import MAX_WARNINGS
from orchestr8.pki import tls_contexts
from tests.support.cli import api_server

_OK = b"HTTP/1.1 200 OK\r\n"
_CHUNKED = _OK + b"Transfer-Encoding: Chunked\r\n\r\n"
_EMPTY = _OK + b"content-length: 0\r\n\r\n"


@contextlib.contextmanager
def _answering(answer, **access):
    """Serve one request. Yield a client and a future of the request's h11 events."""

    def serve():
        server, events, tls = h11.Connection(h11.SERVER), [], tls_contexts.api_server(api_server.MASTER)
        tls.num_tickets = 0  # a client that leaves them unread resets the connection
        with tls.wrap_socket(listener.accept()[0], server_side=True) as peer:
            while not isinstance(event := server.next_event(), h11.EndOfMessage | h11.ConnectionClosed):
                server.receive_data(peer.recv(65_536)) if event is h11.NEED_DATA else events.append(event)
            with contextlib.suppress(OSError):  # the client may close before reading everything
                peer.sendall(answer if events else b"")
        return events

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(60)
        server = f"https://127.0.0.1:{listener.getsockname()[1]}"
        events = pool.submit(serve)
        with contextlib.closing(
            ApiClient(Access((server,), ca_pem=api_server.AUTHORITY.certificate_pem, **access))
        ) as client:
            yield client, events


@pytest.mark.parametrize(
    ("answer", "body"),
    [
        (_OK + b"Content-Length: 2\r\n\r\nokmore", b"ok"),
        (_OK + b"content-length: 200000\r\nconnection: close\r\n\r\n" + 200_000 * b"x", 200_000 * b"x"),
        (_CHUNKED + b"2\r\nab\r\nA\r\n0123\r\n6789\r\n0\r\n\r\n", b"ab0123\r\n6789"),
        (b"HTTP/1.0 200 OK\r\n\r\nuntil the connection ends", b"until the connection ends"),
    ],
    ids=["length", "long", "chunks", "no length"],
)
def test_body_is_the_same_whole_and_streamed(answer, body):
    with _answering(answer) as (client, _):
        assert client.request("GET", "/").body == body
    with _answering(answer) as (client, _):
        assert b"".join(client.stream("/", silent_seconds=60)) == body


def test_the_most_warnings_that_a_master_sends_are_all_returned():
    """A response has the warnings of its verb, those of webhooks and a deprecation. http.client allows 100 headers."""
    texts = tuple(f"Łódź {number}" for number in range(2 * MAX_WARNINGS + 1))
    headers = "".join(f'Warning: 299 - "{text}"\r\n' for text in texts) + 20 * "Other: header\r\n"
    with _answering(_OK + headers.encode() + b"content-length: 0\r\n\r\n") as (client, _):
        assert client.request("GET", "/").warnings == texts


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"", "closed the connection"),
        (b"SSH-2.0-OpenSSH\x1b\r\n", r"invalid HTTP response: 'SSH-2.0-OpenSSH\\x1b"),
        (_OK + b"content-length: 5\r\n\r\nab", "truncated"),
        (_CHUNKED + b"2\r\nab\r\n", "truncated"),
        (_OK + 1_000 * b"a: b\r\n" + b"\r\n", "invalid HTTP response"),
        (_OK + b"a: " + 66_000 * b"b" + b"\r\n\r\n", "invalid HTTP response"),
    ],
    ids=["nothing", "ssh", "short", "no last chunk", "many headers", "long header"],
)
def test_broken_response_leaves_the_outcome_of_a_write_unknown(answer, reason):
    with _answering(answer) as (client, _), pytest.raises(OutcomeUnknown, match=reason):
        client.request("POST", "/", {})


@pytest.mark.parametrize("answer", [_OK + b"content-length: 5\r\n\r\nab", _CHUNKED + b"5\r\nab"])
def test_stream_yields_what_arrived_before_it_was_cut_off(answer):
    with _answering(answer) as (client, _):
        chunks = client.stream("/")
        assert next(chunks) == b"ab"
        with pytest.raises(Unavailable, match="was lost"):
            next(chunks)


@pytest.mark.parametrize(("body", "length"), [(None, b"0"), (b"{}", b"2")])
def test_request_has_repeated_and_utf_8_headers(body, length):
    with _answering(_EMPTY, user="Łucja", groups=("a", "b")) as (client, events):
        client.request("POST", "/a?b=c", body)
    head, *data = events.result()
    assert (head.method, head.target, b"".join(each.data for each in data)) == (b"POST", b"/a?b=c", body or b"")
    assert set(head.headers) >= {
        (b"host", client.server.removeprefix("https://").encode()),
        (b"impersonate-user", "Łucja".encode()),
        (b"impersonate-group", b"a"),
        (b"impersonate-group", b"b"),
        (b"content-length", length),
    }


@pytest.mark.parametrize(
    ("path", "token"), [("/a b", "t"), ("/a\r\nb: c", "t"), ("/é", "t"), ("/", "secret\r\nb: c"), ("/", "secret\r\n b")]
)
def test_request_injection_is_rejected_before_sending(path, token):
    with _answering(_EMPTY, token=token) as (client, events), pytest.raises(BadRequest) as raised:
        client.request("GET", path)
    assert events.result() == [] and "secret" not in str(raised.value)


def test_invalid_host_name_is_an_unreachable_master():
    with pytest.raises(Unavailable, match="not a valid host name"):
        ApiClient(Access(("https://a..invalid",))).get("/")
