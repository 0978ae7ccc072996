"""Test every client that calls servers outside the cluster against a proxy, with real TLS and real git."""

import datetime as dt
import socket
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest
import trio

from orchestr8.api.admission.webhooks import WebhookClientConfig
from orchestr8.api.images.names import parse
from orchestr8.backup.s3 import S3Target
from orchestr8.config import S3Credentials
from orchestr8.master.apiserver.remote_servers import connect_to_server
from orchestr8.master.apiserver.webhook_client import webhook_server
from orchestr8.master.ingress.acme.client import web_request
from orchestr8.master.policy.address_guard import AddressGuard
from orchestr8.master.sources.git import read_commit
from orchestr8.master.sources.proxy_relay import relay_to
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.outbound.connections import proxy_for
from orchestr8.pki import ca, certificates
from orchestr8.worker.runtime.image_store import RegistryTrust
from orchestr8.worker.runtime.registry_tags import tag_digest
from tests.support.git_server import git_server
from tests.support.http_proxy import http_proxy
from tests.support.notifications.delivery import outcome

NAME = "server.test"
DIGEST = "sha256:" + "a" * 64
SCHEMES = pytest.mark.parametrize("scheme", ["http", "https"])


class AllowsLoopback(AddressGuard):
    """Stand in for a guard that has checked a public address: test traffic must stay on loopback."""

    def refusal(self, address):
        return ""


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.headers.append(self.headers)
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.send_response(200)
        self.send_header("docker-content-digest", DIGEST)
        self.end_headers()

    do_HEAD = do_POST = do_PUT = do_GET

    def log_message(self, *_):
        """Log nothing."""


@pytest.fixture
def proxy(monkeypatch):
    with http_proxy() as running:
        for name in ("HTTP_PROXY", "HTTPS_PROXY"):
            monkeypatch.setenv(name, running.url)
        monkeypatch.setenv("NO_PROXY", "direct.test")
        yield running


@pytest.fixture(autouse=True)
def known_names(monkeypatch):
    """Return the names that resolve on the master, with their addresses. No test asks a name server."""
    names, getaddrinfo = {each: each for each in ("127.0.0.1", "127.0.0.2")}, socket.getaddrinfo

    def resolve(host, *more, **options):
        name = host.decode() if isinstance(host, bytes) else host
        if name not in names:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return getaddrinfo(names[name], *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    return names


@pytest.fixture
def serve(tmp_path, monkeypatch):
    """Return a context manager that runs a server for NAME, and makes its CA the host's only trusted CA."""
    now, key = dt.datetime.now(dt.UTC), ca.new_key()
    authority = ca.create(now)
    chain = certificates.issue(authority, key.public_key(), certificates.master("server", [NAME]), now)
    (tmp_path / "server.pem").write_bytes(chain + ca.key_to_pem(key))
    (tmp_path / "ca.pem").write_bytes(authority.certificate_pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    @contextmanager
    def serving(scheme, address="127.0.0.1"):
        with ThreadingHTTPServer((address, 0), _Handler, bind_and_activate=False) as server:
            server.socket.bind((address, 0))
            server.server_activate()
            server.headers = []
            if scheme == "https":
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(tmp_path / "server.pem")
                server.socket = context.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            try:
                yield f"{NAME}:{server.socket.getsockname()[1]}"
            finally:
                server.shutdown()
            assert all(each["host"].startswith(NAME) and not each["proxy-authorization"] for each in server.headers)

    return serving


async def test_acme_uses_the_proxy_for_the_authority_but_not_for_its_self_check(proxy, serve, known_names):
    with serve("https") as authority, serve("http") as ingress:
        assert (await web_request("POST", f"https://{authority}/new-order", b"{}")).status == 200
        known_names[NAME] = "127.0.0.1"
        assert (await web_request("GET", f"http://{ingress}/challenge")).status == 200
    assert proxy.requests == [("CONNECT", authority)]


@SCHEMES
def test_s3(proxy, serve, tmp_path, scheme):
    (tmp_path / "backup").write_bytes(b"data")
    with serve(scheme) as server:
        credentials = S3Credentials(access_key_id="a", secret_access_key="b")
        S3Target("s3://bucket", f"{scheme}://{server}", "region", "bucket", "", credentials).put(tmp_path / "backup")
    assert proxy.requests == [("CONNECT" if scheme == "https" else "PUT", server)]


def test_the_tag_check_uses_the_proxy_unless_no_proxy_names_the_registry(proxy, serve, known_names, monkeypatch):
    with serve("https") as server:
        assert tag_digest(parse(f"{server}/web:1"), RegistryTrust(), None) == DIGEST
        known_names[NAME] = "127.0.0.1"
        monkeypatch.setenv("NO_PROXY", "*.test")
        assert tag_digest(parse(f"{server}/web:1"), RegistryTrust(), None) == DIGEST
    assert proxy.requests == [("CONNECT", server)]


async def test_an_admission_webhook_with_a_url(proxy, serve):
    with serve("https") as server:
        async with connect_to_server(None, webhook_server(WebhookClientConfig(url=f"https://{server}/"))) as stream:
            await stream.send_all(f"GET / HTTP/1.0\r\nHost: {server}\r\n\r\n".encode())
            assert (await stream.receive_some()).startswith(b"HTTP/1.0 200")
    assert proxy.requests == [("CONNECT", server)]


@SCHEMES
async def test_an_administrators_channel_lets_the_proxy_resolve_the_name(proxy, serve, scheme):
    with serve(scheme) as server:
        assert await outcome(f"{scheme}://{server}/KEY") == ""
    assert proxy.requests == [("CONNECT" if scheme == "https" else "POST", server)]


@SCHEMES
async def test_a_guarded_channel_gives_the_proxy_only_checked_addresses(proxy, serve, known_names, scheme):
    with serve(scheme, "127.0.0.2") as server:
        url = f"{scheme}://{server}/KEY"
        assert await outcome(url, AllowsLoopback()) == "the hostname cannot be resolved"
        known_names[NAME] = "127.0.0.2"
        assert "loopback" in await outcome(url, AddressGuard())
        assert proxy.requests == []
        assert await outcome(url, AllowsLoopback()) == ""
    assert proxy.requests == [("CONNECT", server.replace(NAME, "127.0.0.2"))]


@SCHEMES
async def test_an_administrators_source_lets_the_proxy_resolve_the_name(proxy, tmp_path, scheme):
    with git_server(tmp_path, tls=scheme == "https", name=NAME) as repository:
        commit, secret = repository.commit({"a.yaml": b"a"}), {"ca.crt": repository.authority_pem}
        assert (await read_commit(SourceSpec(url=repository.url), secret, None, None)).id == commit
    assert {server for _, server in proxy.requests} == {urlsplit(repository.url).netloc}


@SCHEMES
async def test_a_guarded_source_gives_the_proxy_only_checked_addresses(proxy, tmp_path, known_names, scheme):
    with git_server(tmp_path, tls=scheme == "https", host="127.0.0.2", name=NAME) as repository:
        commit, secret = repository.commit({"a.yaml": b"a"}), {"ca.crt": repository.authority_pem}
        spec = SourceSpec(url=repository.url)
        with pytest.raises(SourceFailure, match="cannot resolve"):
            await read_commit(spec, secret, None, AllowsLoopback())
        known_names[NAME] = "127.0.0.2"
        with pytest.raises(SourceFailure, match="only an administrator's source may use"):
            await read_commit(spec, secret, None, AddressGuard())
        assert proxy.requests == []
        assert (await read_commit(spec, secret, None, AllowsLoopback())).id == commit
    assert set(proxy.requests) == {("CONNECT", f"127.0.0.2:{spec.server[1]}")}


async def test_a_refusal_of_the_proxy_is_reported_and_not_bypassed(proxy, tmp_path, known_names, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", proxy.url.replace("ann", "bob"))
    known_names[NAME] = "127.0.0.2"
    refusal = "the HTTP proxy refused the connection with status 407"
    with git_server(tmp_path, host="127.0.0.2", name=NAME) as repository:
        assert await outcome(repository.url, AllowsLoopback()) == refusal
        with pytest.raises(SourceFailure, match=refusal):
            await read_commit(SourceSpec(url=repository.url), {}, None, AllowsLoopback())
    assert repository.requests == []


async def test_the_relay_of_a_source_serves_no_client_without_its_secret(proxy):
    async with relay_to(proxy_for("http", NAME, 80), ["127.0.0.2"], 1) as url:
        async with await trio.open_tcp_stream("127.0.0.1", urlsplit(url).port) as client:
            await client.send_all(b"\x04\x01\x00\x50\x00\x00\x00\x01wrong\0server.test\0")
            assert await client.receive_some() == b""
    assert proxy.requests == []
