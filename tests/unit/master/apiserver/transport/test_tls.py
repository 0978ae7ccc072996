"""Tests of the real TLS listener on a loopback address: certificates, ALPN and non-TLS clients."""

from __future__ import annotations

import contextlib
import datetime as dt
import http.client
import io
import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from orchestr8 import limits
from orchestr8.master.apiserver.messages import ClientCertificate, EagerSend, Request, Response, Send, StreamResponse
from orchestr8.master.apiserver.server import serve_http
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.tls import TlsStream
from orchestr8.util.clock import Clock

NOW = dt.datetime.now(dt.UTC)
HOST = "127.0.0.1"


@pytest.fixture(scope="module")
def authority() -> ca.Authority:
    return ca.create(NOW)


def _identity(authority: ca.Authority, subject: certificates.CertificateSubject) -> TlsIdentity:
    key = ca.new_key()
    certificate_pem = certificates.issue(authority, key.public_key(), subject, NOW)
    return TlsIdentity(authority.certificate_pem, certificate_pem, ca.key_to_pem(key))


class Seen:
    def __init__(self) -> None:
        self.certificates: list[ClientCertificate | None] = []

    async def answer(self, request: Request) -> Response:
        shown = request.certificate
        self.certificates.append(shown and ClientCertificate(shown.common_name, shown.organizations))
        return Response(body=b"{}")


@asynccontextmanager
async def listening(authority: ca.Authority, seen: Seen) -> AsyncIterator[int]:
    """Yield the port of a server with a master's certificate, and stop the server cleanly on exit."""
    tls = tls_contexts.api_server(_identity(authority, certificates.master("m1", (HOST,))))
    stopping = trio.Event()
    async with trio.open_nursery() as nursery:

        async def serve(task_status: trio.TaskStatus[tuple[str, int]]) -> None:
            await serve_http(
                seen.answer, tls, HOST, 0, gate=lambda request: None, stopping=stopping, task_status=task_status
            )

        _, port = await nursery.start(serve)
        yield port
        stopping.set()


def _client(authority: ca.Authority, identity: TlsIdentity | None, directory: Path) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=authority.certificate_pem.decode())
    context.set_alpn_protocols(["http/1.1"])
    if identity is not None:
        (directory / "pair.pem").write_bytes(identity.certificate_pem + b"\n" + identity.key_pem)
        context.load_cert_chain(directory / "pair.pem")
    return context


async def _ask(port: int, context: ssl.SSLContext) -> tuple[str | None, bytes]:
    """Return the negotiated ALPN protocol and the status line."""
    tcp = await trio.open_tcp_stream(HOST, port)
    async with trio.SSLStream(tcp, context, server_hostname=HOST, https_compatible=True) as stream:
        await stream.send_all(b"GET /1 HTTP/1.1\r\nHost: m1\r\nConnection: close\r\n\r\n")
        answer = b""
        while data := await stream.receive_some(65536):
            answer += bytes(data)
        return stream.selected_alpn_protocol(), answer.split(b"\r\n")[0]


async def _is_refused(port: int, context: ssl.SSLContext) -> bool:
    """Return whether the server sent no response. In TLS 1.3, a rejected client's handshake may seem to succeed."""
    try:
        return (await _ask(port, context))[1] == b""
    except (trio.BrokenResourceError, ssl.SSLError):
        return True


async def test_client_certificate_identifies_the_caller(authority: ca.Authority, tmp_path: Path) -> None:
    seen = Seen()
    async with listening(authority, seen) as port:
        admin = _client(authority, _identity(authority, certificates.admin()), tmp_path)
        assert await _ask(port, admin) == ("http/1.1", b"HTTP/1.1 200 OK")
        node = _client(authority, _identity(authority, certificates.node("w1")), tmp_path)
        await _ask(port, node)
        await _ask(port, _client(authority, None, tmp_path))
    assert seen.certificates == [
        ClientCertificate("kubernetes-admin", ("system:masters",)),
        ClientCertificate("system:node:w1", ("system:nodes",)),
        None,
    ]


async def test_certificate_from_another_ca_fails_the_handshake(authority: ca.Authority, tmp_path: Path) -> None:
    seen = Seen()
    stranger = _identity(ca.create(NOW), certificates.admin())
    async with listening(authority, seen) as port:
        assert await _is_refused(port, _client(authority, stranger, tmp_path))
        assert (await _ask(port, _client(authority, None, tmp_path)))[1] == b"HTTP/1.1 200 OK"
    assert seen.certificates == [None]


@pytest.mark.parametrize("sent", [b"GET / HTTP/1.1\r\nHost: m1\r\n\r\n", b"", b"\x16\x03\x01\x00\x05hello"])
async def test_non_tls_client_is_disconnected_without_affecting_others(
    authority: ca.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sent: bytes
) -> None:
    monkeypatch.setattr(limits, "HTTP_HEADER_SECONDS", 600)  # this timeout must not be what closes the connection
    seen = Seen()
    async with listening(authority, seen) as port:
        async with await trio.open_tcp_stream(HOST, port) as tcp:
            if sent:
                await tcp.send_all(sent)
            else:
                await tcp.send_eof()
            with trio.fail_after(60):
                with contextlib.suppress(trio.BrokenResourceError):
                    while await tcp.receive_some(65536):
                        pass
        assert (await _ask(port, _client(authority, None, tmp_path)))[1] == b"HTTP/1.1 200 OK"


async def test_plain_http_client_gets_an_explanatory_400(authority: ca.Authority) -> None:
    async with listening(authority, Seen()) as port:
        async with await trio.open_tcp_stream(HOST, port) as tcp:
            await tcp.send_all(b"GET / HTTP/1.1\r\nHost: m1\r\n\r\n")
            answer = b""
            while data := await tcp.receive_some(65536):
                answer += data
        assert answer.startswith(b"HTTP/1.0 400 ") and b"only accepts HTTPS" in answer


async def test_old_tls_is_refused(authority: ca.Authority, tmp_path: Path) -> None:
    async with listening(authority, Seen()) as port:
        old = _client(authority, None, tmp_path)
        old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_2
        assert (await _ask(port, old))[1] == b"HTTP/1.1 200 OK"
        with pytest.warns(DeprecationWarning):
            old.minimum_version = ssl.TLSVersion.TLSv1_1
            old.maximum_version = ssl.TLSVersion.TLSv1_1
        assert await _is_refused(port, old)


@pytest.mark.parametrize("says", ["nothing", "a handshake", "a request without a credential", "a health check"])
async def test_unauthenticated_connections_do_not_lock_out_other_clients(
    authority: ca.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, says: str
) -> None:
    monkeypatch.setattr(limits, "HTTP_UNAUTHENTICATED_CONNECTIONS", 4)
    monkeypatch.setattr(limits, "HTTP_HEADER_SECONDS", 600)  # only an eviction may close a connection
    admin = _client(authority, _identity(authority, certificates.admin()), tmp_path)
    nobody = _client(authority, None, tmp_path)

    class Strict(Seen):
        async def answer(self, request: Request) -> Response:
            return Response(200 if request.certificate or says == "a health check" else 401, b"{}")

    async def arrive(port: int, context: ssl.SSLContext, from_: str) -> trio.abc.Stream:
        tcp = await trio.open_tcp_stream(HOST, port, local_address=from_)
        if context is nobody and says == "nothing":
            return tcp
        stream = trio.SSLStream(tcp, context, server_hostname=HOST, https_compatible=True)
        await stream.do_handshake()
        if context is admin or says != "a handshake":
            await _exchange(stream)
        return stream

    async with listening(authority, Strict()) as port, trio.open_nursery() as nursery:
        early = await arrive(port, admin, "127.0.0.3")
        neighbour = await arrive(port, nobody, "127.0.0.3")
        crowd = [await arrive(port, nobody, "127.0.0.2") for _ in range(12)]
        with trio.fail_after(60):
            for one in crowd[:9]:  # the oldest connections were evicted
                assert await _is_closed(one)
            late = await arrive(port, admin, "127.0.0.2")
            for one in (early, late):
                assert (await _exchange(one)).startswith(b"HTTP/1.1 200")
            if says == "nothing":
                neighbour = trio.SSLStream(neighbour, nobody, server_hostname=HOST, https_compatible=True)
            status = b"200" if says == "a health check" else b"401"
            assert (await _exchange(neighbour)).startswith(b"HTTP/1.1 " + status), "he is not one of the crowd"
        for one in (early, neighbour, *crowd, late):
            nursery.start_soon(trio.aclose_forcefully, one)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_resumed_session_loses_its_identity_when_the_certificate_expires(
    authority: ca.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: ssl.TLSVersion
) -> None:
    seen, resumed, session = Seen(), [], None
    admin = _client(authority, _identity(authority, certificates.admin()), tmp_path)
    admin.maximum_version = version
    async with listening(authority, seen) as port:
        for now in (NOW, NOW, NOW + certificates.admin().life + dt.timedelta(seconds=1)):
            monkeypatch.setattr(Clock, "now", lambda _, now=now: now)
            tcp = await trio.open_tcp_stream(HOST, port)
            async with trio.SSLStream(tcp, admin, server_hostname=HOST, https_compatible=True) as stream:
                if session is not None:
                    stream.session = session
                await _exchange(stream)
                session = stream.session
                resumed.append(stream.session_reused)
    assert resumed == [False, True, True]
    assert seen.certificates == [*2 * [ClientCertificate("kubernetes-admin", ("system:masters",))], None]


async def test_slow_handshakes_do_not_block_other_clients(
    authority: ca.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    context, step = _client(authority, None, tmp_path), TlsStream._handshake_step
    computing, go_on = threading.Event(), threading.Event()

    def slow_step(stream: TlsStream):
        computing.set()
        assert go_on.wait(30), "the step has held up the event loop"
        return step(stream)

    async with listening(authority, Seen()) as port, trio.open_nursery() as nursery:
        tcp = await trio.open_tcp_stream(HOST, port)
        async with trio.SSLStream(tcp, context, server_hostname=HOST, https_compatible=True) as early:
            await _exchange(early)
            monkeypatch.setattr(TlsStream, "_handshake_step", slow_step)
            for _ in range(5):
                nursery.start_soon(_ask, port, context)
            await trio.to_thread.run_sync(computing.wait)
            assert (await _exchange(early)).startswith(b"HTTP/1.1 200")
            go_on.set()


async def _exchange(stream: trio.abc.Stream) -> bytes:
    """Return the response to a request on a connection that stays open."""
    await stream.send_all(b"GET /1 HTTP/1.1\r\nHost: m1\r\n\r\n")
    answer = b""
    while not answer.endswith(b"{}"):
        answer += bytes(await stream.receive_some(65536))
    return answer


async def _is_closed(stream: trio.abc.Stream) -> bool:
    try:
        return await stream.receive_some(1) == b""
    except trio.BrokenResourceError:
        return True


@pytest.mark.parametrize("version", ["1.1", "1.0"])
async def test_eagerly_sent_chunks_reach_a_slow_reader_intact_and_in_order(
    authority: ca.Authority, tmp_path: Path, version: str
) -> None:
    parts: list[bytes] = []
    must_wait = trio.Event()

    class Eager(Seen):
        async def answer(self, request: Request) -> Response:
            return StreamResponse(self._run)  # type: ignore[return-value]

        async def _run(self, send: EagerSend) -> None:
            await send(b"")
            unsent = None
            while unsent is None:
                parts.append(b"%d\n" % len(parts) * 50_000)
                unsent = send.offer(parts[-1])
            must_wait.set()
            await send(unsent)
            await send(b"end")

    async with listening(authority, Eager()) as port:
        tcp, context = await trio.open_tcp_stream(HOST, port), _client(authority, None, tmp_path)
        async with trio.SSLStream(tcp, context, server_hostname=HOST, https_compatible=True) as stream:
            await stream.send_all(f"GET /1 HTTP/{version}\r\nHost: m1\r\nConnection: close\r\n\r\n".encode())
            await must_wait.wait()
            received = b"".join([data async for data in stream])
    response = http.client.HTTPResponse(SimpleNamespace(makefile=lambda mode: io.BytesIO(received)))
    response.begin()
    assert response.read() == b"".join(parts) + b"end"


async def test_shutdown_finishes_busy_streams_cleanly(
    authority: ca.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a truncated stream, clients would report an error instead of reconnecting to another master."""
    monkeypatch.setattr(limits, "HTTP_CLOSE_SECONDS", 60)  # these clients do read, but slowly on a busy machine
    reported: list[bytes] = []
    flowing = [trio.Event() for _ in range(8)]

    class Watched(Seen):
        async def answer(self, request: Request) -> Response:
            return StreamResponse(self._run)  # type: ignore[return-value]

        async def _run(self, send: Send) -> None:
            while True:
                await send(b'{"type":"MODIFIED"}\n' * 100)

    async def watch(port: int, flows: trio.Event) -> None:
        tcp = await trio.open_tcp_stream(HOST, port)
        async with trio.SSLStream(tcp, context, server_hostname=HOST, https_compatible=True) as stream:
            await stream.send_all(b"GET /1 HTTP/1.1\r\nHost: m1\r\n\r\n")
            end = b""
            while data := await stream.receive_some(65536):
                end = (end + bytes(data))[-40:]
                flows.set()
            reported.append(end)

    context = _client(authority, None, tmp_path)
    async with trio.open_nursery() as clients:
        async with listening(authority, Watched()) as port:
            for flows in flowing:
                clients.start_soon(watch, port, flows)
            for flows in flowing:
                await flows.wait()
    assert [end[-7:] for end in reported] == [b"\r\n0\r\n\r\n"] * 8
