"""Compare the CLI's HTTP client with Python's http.client on raw responses."""

import contextlib
import http.client
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import h11
import pytest

from orchestr8.cli.transport.http_connection import HttpsConnection
from orchestr8.errors import BadRequest
from orchestr8.pki import tls_contexts
from tests.support.cli import api_server

_OK = b"HTTP/1.1 200 OK\r\n"
_CHUNKED = _OK + b"Transfer-Encoding: Chunked\r\n\r\n"
_EMPTY = _OK + b"content-length: 0\r\n\r\n"


@contextlib.contextmanager
def _answering(answer):
    """Serve one request. Yield the port, a client TLS context and a future of the request's h11 events."""
    client = ssl.create_default_context(cadata=api_server.AUTHORITY.certificate_pem.decode())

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
        yield listener.getsockname()[1], client, pool.submit(serve)


def _ours(answer):
    with _answering(answer) as (port, tls, _), contextlib.closing(HttpsConnection("127.0.0.1", port, tls, 60)) as asked:
        asked.send_request("GET", "/", (), None)
        return asked.status, asked.headers.get("warning"), b"".join(asked.body())


def _pythons(answer):
    with (
        _answering(answer) as (port, tls, _),
        contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, context=tls, timeout=60)) as asked,
    ):
        asked.request("GET", "/")
        with asked.getresponse() as response:
            return response.status, response.headers.get_all("warning"), response.read()


@pytest.mark.parametrize(
    "answer",
    [
        _OK + b"Content-Length: 2\r\nWarning: a: b\r\nWARNING:c\r\n\r\nokmore",
        _OK + b"content-length: 200000\r\n\r\n" + 200_000 * b"x",
        _CHUNKED + b"2;name=value\r\nab\r\nA\r\n0123\r\n6789\r\n0\r\nTrailer: x\r\n\r\n",
        b"HTTP/1.0 503 Service Unavailable\n\nuntil the connection ends",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204\r\n\r\nno body",
    ],
    ids=["length", "long", "chunks", "no length", "no content"],
)
def test_response_is_parsed_like_http_client(answer):
    assert _ours(answer) == _pythons(answer)


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"SSH-2.0-OpenSSH\r\n",
        b"HTTP/1.1 OK\r\n\r\n",
        _OK + b"content-length: 5\r\n\r\nab",
        _CHUNKED + b"2\r\nab\r\n",
        _CHUNKED + b"zz\r\nab\r\n0\r\n\r\n",
        _OK + 1_000 * b"a: b\r\n" + b"\r\n",
        _OK + b"a: " + 66_000 * b"b" + b"\r\n\r\n",
    ],
    ids=["nothing", "ssh", "no status", "short", "no last chunk", "no size", "many headers", "long header"],
)
def test_response_that_http_client_rejects_is_a_connection_error(answer):
    with pytest.raises(http.client.HTTPException):
        _pythons(answer)
    with pytest.raises(OSError, match=r"HTTP|response|closed"):
        _ours(answer)


@pytest.mark.parametrize(("body", "length"), [(None, b"0"), (b"{}", b"2")])
def test_request_is_valid_http_with_utf_8_header_values(body, length):
    with (
        _answering(_EMPTY) as (port, tls, events),
        contextlib.closing(HttpsConnection("127.0.0.1", port, tls, 60)) as to,
    ):
        to.send_request("POST", "/a?b=c", [("Impersonate-User", "Łucja")], body)
    head, *data = events.result()
    assert (head.method, head.target, b"".join(each.data for each in data)) == (b"POST", b"/a?b=c", body or b"")
    wanted = {b"host": b"127.0.0.1:%d" % port, b"impersonate-user": "Łucja".encode(), b"content-length": length}
    assert dict(head.headers) == wanted


@pytest.mark.parametrize(("path", "user"), [("/a b", "jo"), ("/a\r\nb: c", "jo"), ("/é", "jo"), ("/", "jo\r\nb: c")])
def test_request_injection_is_rejected_before_sending(path, user):
    with (
        _answering(_EMPTY) as (port, tls, events),
        contextlib.closing(HttpsConnection("127.0.0.1", port, tls, 60)) as asked,
        pytest.raises(BadRequest),
    ):
        asked.send_request("GET", path, [("Impersonate-User", user)], None)
    assert events.result() == []
