"""Tests of tag lookups in a registry with token authentication. tests/cluster/images uses a real registry."""

from __future__ import annotations

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest

from orchestr8.api.images.names import parse
from orchestr8.worker.runtime.image_store import ImagePullFailed, PullCredentials, RegistryTrust
from orchestr8.worker.runtime.registry_tags import listed_digests, tag_digest

DIGEST = "sha256:" + "ab" * 32
SCOPE = "repository:shop/web:pull"
LOGIN = PullCredentials(username="ann", password="pä:ss")


class _Handler(BaseHTTPRequestHandler):
    def do_HEAD(self):
        self.server.logins.append(self.headers["authorization"])
        if self.server.moved_to:
            self._send(307, {"location": self.server.moved_to + self.path.replace("/vanity/", "/shop/")})
        elif self.headers["authorization"] != f"Bearer {SCOPE}":
            realm = self.server.realm or f"http://{self.headers['host']}/token?a=b"
            self._send(401, {"www-authenticate": f'Bearer realm="{realm}",service="lab, east",scope="{SCOPE}"'})
        elif self.path.endswith("/renamed"):
            self._send(302, {"location": "1"})
        else:
            digests = {"1": DIGEST, "odd": "<b>"}
            tag = self.path.removeprefix("/v2/shop/web/manifests/")
            self._send(200 if tag in digests else 404, {"docker-content-digest": digests.get(tag, "")})

    def do_GET(self):
        if self.path.startswith("/v2/"):  # like some registries, it sends no digest here
            self._send(200, {})
            self.wfile.write(json.dumps({"manifests": [{"digest": self.path[-71:], "size": 1}]}).encode())
            return
        is_known = self.headers["authorization"] == f"Basic {base64.b64encode('ann:pä:ss'.encode()).decode()}"
        self._token(parse_qs(urlsplit(self.path).query), is_known, "token")

    def do_POST(self):
        form = parse_qs(self.rfile.read(int(self.headers["content-length"])).decode())
        self._token(form, form["refresh_token"] == ["kept"], "access_token")

    def _token(self, asked, is_known, key):
        self._send(200 if is_known and asked["service"] == ["lab, east"] else 401, {})
        self.wfile.write(json.dumps({key: asked["scope"][0]}).encode())

    def _send(self, status, headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def handle_one_request(self):
        if self.rfile.peek(1).startswith(b"\x16"):  # TLS is tried first
            self.close_connection = True
        else:
            super().handle_one_request()

    def log_message(self, *_):
        """Log nothing."""


@pytest.fixture
def registry():
    with HTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.realm, server.moved_to, server.logins = "", "", []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


vanity = pytest.fixture(registry.__wrapped__, name="vanity")


def _digest(registry, tag="1", login=LOGIN, insecure=True):
    host = f"127.0.0.1:{registry.server_port}"
    return tag_digest(parse(f"{host}/shop/web:{tag}"), RegistryTrust(insecure=(host,) if insecure else ()), login)


@pytest.mark.parametrize("login", [LOGIN, PullCredentials(identity_token="kept")])
def test_credentials_are_exchanged_for_a_token(registry, login):
    assert _digest(registry, login=login) == DIGEST


@pytest.mark.parametrize(
    ("how", "words"),
    [
        ({"login": None}, "returned status 401"),
        ({"tag": "2"}, "returned status 404"),
        ({"tag": "odd"}, "has no digest"),
        ({"insecure": False}, "cannot query"),
    ],
)
def test_error_names_the_cause(registry, how, words):
    with pytest.raises(ImagePullFailed, match=words):
        _digest(registry, **how)


def test_file_url_is_rejected_as_token_realm(registry, tmp_path):
    registry.realm = (tmp_path / "token").as_uri()
    with pytest.raises(ImagePullFailed, match="without TLS"):
        _digest(registry)


def test_a_redirect_within_the_registry_keeps_the_method_and_the_token(registry):
    assert _digest(registry, tag="renamed") == DIGEST


def test_a_name_that_redirects_to_another_registry_gets_no_token(registry, vanity):
    vanity.moved_to, host = f"http://127.0.0.1:{registry.server_port}", f"127.0.0.1:{vanity.server_port}"
    assert tag_digest(parse(f"{host}/vanity/web:1"), RegistryTrust(insecure=(host,)), LOGIN) == DIGEST
    assert vanity.logins == [None]


def test_an_index_is_read_by_its_digest(registry):
    host = f"127.0.0.1:{registry.server_port}"
    assert listed_digests(parse(f"{host}/shop/web@{DIGEST}"), RegistryTrust(insecure=(host,)), None) == [DIGEST]
