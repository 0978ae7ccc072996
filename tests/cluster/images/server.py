"""A registry that fails on demand. Run ``python -m tests.cluster.images.server PORT [CERT KEY]`` in a host.

The first part of a repository's name selects the behaviour, and the second part selects the image:

    public/NAME    served normally                   missing/NAME   404 for the manifest
    private/NAME   requires ``keeper``/``secret``    denied/NAME    401 for every user
    broken/NAME    500                               stalled/NAME   sends half of a layer, then hangs
    wrong/NAME     flips one bit of a layer          slow/NAME      slow, and finishes only once fixed

``POST /control/mend/WAY`` makes that prefix behave normally, and ``POST /control/break/WAY`` restores its fault.
``GET /control/log`` returns the requests as a JSON list of [user, method, path]. Source: OCI distribution specification
1.0.
"""

from __future__ import annotations

import base64
import json
import random
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.cluster.lab import images

USER, PASSWORD = "keeper", "secret"
LAYERS = 7
_LAYER_BYTES = 200_000
_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
_CHALLENGE = {"WWW-Authenticate": 'Basic realm="lab"'}
_SLOW_BYTES, _SLOW_SECONDS = 8_192, 0.05


class RegistryState:
    """The registry's state: its images, the faults that are switched off, and the request log."""

    def __init__(self) -> None:
        self._images: dict[tuple[str, str], images.Image] = {}
        self.fixed: set[str] = set()
        self.log: list[tuple[str, str, str]] = []
        self.lock = threading.Lock()

    def image(self, way: str, name: str) -> images.Image | None:
        with self.lock:
            if (way, name) not in self._images and name in _BUILDERS:
                self._images[way, name] = _BUILDERS[name](way)
            return self._images.get((way, name))


def busybox(way: str) -> images.Image:
    return images.busybox()


def layered(way: str) -> images.Image:
    """Return busybox plus LAYERS - 1 layers of incompressible random data, which differs for each ``way``."""
    noise = random.Random(way)
    more = [{f"data/{i}": (noise.randbytes(_LAYER_BYTES), 0o644)} for i in range(LAYERS - 1)]
    base = images.busybox()
    return images.stack("layers", "1", base, more)


_BUILDERS = {"busybox": busybox, "layers": layered}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    state: RegistryState

    def do_GET(self) -> None:
        self._answer(body=True)

    def do_HEAD(self) -> None:
        self._answer(body=False)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        _, _, what, way = self.path.split("/")
        (self.state.fixed.add if what == "mend" else self.state.fixed.discard)(way)
        self._send(200, b"")

    def log_message(self, format: str, *args: Any) -> None:
        """Disable the default logging. Requests are available from ``/control/log``."""

    def _answer(self, *, body: bool) -> None:
        if self.path == "/control/log":
            self._send(200, json.dumps(self.state.log).encode())
            return
        with self.state.lock:
            self.state.log.append((self._user(), self.command, self.path))
        parts = self.path.strip("/").split("/")
        if parts == ["v2"]:  # clients send credentials only if this endpoint challenges them
            known = self._user() == USER
            self._send(200 if known else 401, b"{}", {} if known else _CHALLENGE)
            return
        _, way, name, what, reference = parts
        bad = way not in self.state.fixed
        image = self.state.image(way, name)
        if (way == "private" and self._user() != USER) or (way == "denied" and bad):
            self._send(401, _error("UNAUTHORIZED", "authentication required"), _CHALLENGE)
        elif way == "broken" and bad:
            self._send(500, _error("UNKNOWN", "the registry is broken today"))
        elif image is None or (way == "missing" and bad):
            self._send(404, _error("MANIFEST_UNKNOWN", "manifest unknown"))
        elif what == "manifests":
            if reference not in (image.tag, image.digest, "latest"):
                self._send(404, _error("MANIFEST_UNKNOWN", "manifest unknown"))
                return
            head = {"Content-Type": _MANIFEST, "Docker-Content-Digest": image.digest}
            self._send(200, image.manifest, head, body=body)
        elif reference not in image.blobs:
            self._send(404, _error("BLOB_UNKNOWN", "blob unknown"))
        else:
            self._blob(way if bad else "public", image.blobs[reference], body=body)

    def _blob(self, way: str, blob: bytes, *, body: bool) -> None:
        layer = not blob.startswith(b"{")
        if not (layer and body and way in ("stalled", "wrong", "slow")):
            self._send(200, blob, {"Content-Type": "application/octet-stream"}, body=body)
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(blob)))
        self.end_headers()
        if way == "wrong":
            self.wfile.write(blob[:-1] + bytes([blob[-1] ^ 1]))
        elif way == "stalled":
            self.wfile.write(blob[: len(blob) // 2])
            self.wfile.flush()
            while way not in self.state.fixed:
                time.sleep(0.05)
            self.close_connection = True
        else:
            sent = 0
            while sent < len(blob) and way not in self.state.fixed:
                piece = blob[sent : sent + (_SLOW_BYTES if sent < len(blob) // 2 else 1)]
                self.wfile.write(piece)
                self.wfile.flush()
                sent += len(piece)
                time.sleep(_SLOW_SECONDS)
            self.wfile.write(blob[sent:])

    def _user(self) -> str:
        given = self.headers.get("Authorization", "")
        if not given.startswith("Basic "):
            return ""
        user, _, password = base64.b64decode(given.removeprefix("Basic ")).decode().partition(":")
        return user if password == PASSWORD else f"{user}?"

    def _send(self, status: int, data: bytes, head: dict[str, str] | None = None, *, body: bool = True) -> None:
        self.send_response(status)
        for name, value in {"Content-Length": str(len(data)), **(head or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        if body:
            self.wfile.write(data)


def _error(code: str, message: str) -> bytes:
    return json.dumps({"errors": [{"code": code, "message": message}]}).encode()


def digest_of(way: str, name: str) -> str:
    """Return the digest under which the server serves this image."""
    return _BUILDERS[name](way).digest


def main(port: str, *certificate: str) -> None:
    Handler.state = RegistryState()
    server = ThreadingHTTPServer(("0.0.0.0", int(port)), Handler)
    server.daemon_threads = True
    if certificate:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*certificate)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
