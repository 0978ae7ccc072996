"""A small API server over real TLS for CLI tests. It stores objects in a dict and validates nothing."""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
import http.server
import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import parse_qs, urlsplit

import wsproto
from wsproto.events import BytesMessage

from orchestr8.api import kinds
from orchestr8.api.apply.layout import layout_of
from orchestr8.api.apply.merge import merge_config
from orchestr8.api.patch import APPLY_PATCH, apply_patch
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity


def _discovery(core: bool) -> dict[str, Any]:
    groups: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for kind in kinds.KINDS:
        if bool(kind.group) is not core:
            groups.setdefault((kind.group, kind.version), []).append(
                {
                    "resource": kind.plural,
                    "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
                    "scope": "Namespaced" if kind.namespaced else "Cluster",
                    "singularResource": kind.singular,
                    "shortNames": list(kind.short_names),
                    "categories": list(kind.categories),
                    "verbs": list(kind.verbs),
                }
            )
    items = [
        {"metadata": {"name": group} if group else {}, "versions": [{"version": version, "resources": resources}]}
        for (group, version), resources in groups.items()
    ]
    return {"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "items": items}


_WEBSOCKET_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class ApiServer:
    """The state of the fake server.

    ``objects`` maps a path to its object. ``canned`` maps (method, path) to a (code, JSON or bytes) response, and takes
    precedence.
    """

    def __init__(self) -> None:
        self.objects: dict[str, dict[str, Any]] = {}
        self.canned: dict[tuple[str, str], tuple[int, Any]] = {}
        self.requests: list[tuple[str, str, Any]] = []
        self.clients: set[str] = set()  # the addresses that requests came from
        self.hang_up_on: set[str] = set()
        # requests after whose response the server closes the connection without notice
        self.ends_after: set[str] = set()
        self.always: dict[str, str] = {}  # headers added to every response
        self.marks: dict[str, str] = {}  # headers added to responses to reads with resourceVersion=0
        # for exec: maps the messages received so far to those to send now
        self.shell: Callable[[list[bytes]], list[bytes]] | None = None
        self.received: list[bytes] = []
        self.revision = 100

    def put(self, path: str, document: dict[str, Any]) -> dict[str, Any]:
        self.revision += 1
        metadata = {"uid": f"uid-{self.revision}", **document["metadata"], "resourceVersion": str(self.revision)}
        self.objects[path] = {**document, "metadata": metadata}
        return self.objects[path]

    def answer(self, method: str, target: str, body: Any, content_type: str, accept: str) -> tuple[int, Any]:
        path = urlsplit(target).path
        query = parse_qs(urlsplit(target).query)
        self.requests.append((method, target, body))
        if (method, path) in self.canned:
            return self.canned[(method, path)]
        if path in ("/api", "/apis"):
            return 200, _discovery(path == "/apis")
        if method == "POST":
            full = f"{path}/{body['metadata']['name']}"
            return 201, self.put(full, body)
        if method == "PATCH" and content_type == APPLY_PATCH:
            live = self.objects.get(path)
            changed = merge_config(layout_of(kinds.by_name(body["kind"]).cls), live or {}, body)
            return 200 if live else 201, live if changed == live else self.put(path, changed)
        if method == "PATCH" and path in self.objects:
            live = self.objects[path]
            cls = kinds.by_name(live["kind"]).cls
            changed = apply_patch(content_type, cls, live, body)
            return 200, live if changed == live else self.put(path, changed)
        if method == "DELETE" and path in self.objects:
            return 200, self.objects.pop(path)
        if method == "GET":
            obj = self.objects.get(path)
            inside = [each for key, each in self.objects.items() if key.rpartition("/")[0] == path]
            if obj is None and path.rpartition("/")[2] not in {kind.plural for kind in kinds.KINDS}:
                return 404, _status(404, "NotFound", f'"{path.rpartition("/")[2]}" not found')
            wanted = query.get("labelSelector", [""])[0]
            if wanted:
                pairs = [pair.split("=") for pair in wanted.split(",")]
                inside = [x for x in inside if all(x["metadata"].get("labels", {}).get(k) == v for k, v in pairs)]
            rows = [obj] if obj is not None else inside
            if "as=Table" in accept:
                return 200, self.table(rows)
            listed = {"kind": "List", "metadata": {"resourceVersion": str(self.revision)}, "items": inside}
            return 200, obj if obj is not None else listed
        return 404, _status(404, "NotFound", f'"{path.rpartition("/")[2]}" not found')

    def table(self, rows: list[dict[str, Any]]) -> dict[str, Any]:
        return {
            "kind": "Table",
            "metadata": {"resourceVersion": str(self.revision)},
            "columnDefinitions": [
                {"name": "Name", "priority": 0},
                {"name": "Status", "priority": 0},
                {"name": "Node", "priority": 1},
            ],
            "rows": [
                {
                    "cells": [row["metadata"]["name"], row.get("status", {}).get("phase"), "w1"],
                    "object": {"metadata": row["metadata"]},
                }
                for row in rows
            ],
        }


class ReplacedMaster(ApiServer):
    """A server that rejects every request, as a master does after the cluster was recovered without it."""

    def answer(self, method: str, target: str, body: Any, content_type: str, accept: str) -> tuple[int, Any]:
        self.requests.append((method, target, body))
        return 503, _status(503, "MasterReplaced", "master m2 was replaced")


def _status(code: int, reason: str, message: str) -> dict[str, Any]:
    return {"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": message}


status = _status

NOW = dt.datetime.now(dt.UTC)
AUTHORITY = ca.create(NOW)
KEY = ca.new_key()
MASTER = TlsIdentity(
    AUTHORITY.certificate_pem,
    certificates.issue(AUTHORITY, KEY.public_key(), certificates.master("m1", []), NOW),
    ca.key_to_pem(KEY),
)


@contextmanager
def serving(api: ApiServer) -> Iterator[str]:
    """Serve ``api`` in a thread and yield its ``https://`` address."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def _serve(self) -> None:
            api.clients.add(self.client_address[0])
            is_refused = isinstance(api, ReplacedMaster) or ("GET", urlsplit(self.path).path) in api.canned
            if self.headers.get("Upgrade") == "websocket" and not is_refused:
                self._talk()
                return
            length = int(self.headers.get("Content-Length") or 0)
            content_type = self.headers.get("Content-Type") or ""
            sent = self.rfile.read(length)
            body = None if not sent else sent if content_type == "application/octet-stream" else json.loads(sent)
            if f"{self.command} {urlsplit(self.path).path}" in api.hang_up_on:
                api.requests.append((self.command, self.path, body))
                self.close_connection = True
                return
            code, response = api.answer(self.command, self.path, body, content_type, self.headers.get("Accept") or "")
            data = response if isinstance(response, bytes) else json.dumps(response).encode()
            self.send_response(code)
            self.send_header("Content-Length", str(len(data)))
            stale = parse_qs(urlsplit(self.path).query).get("resourceVersion") == ["0"]
            for name, value in {**api.always, **(api.marks if stale else {})}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data)
            if f"{self.command} {urlsplit(self.path).path}" in api.ends_after:
                self.close_connection = True

        def _talk(self) -> None:
            api.requests.append(("GET", self.path, None))
            accept = hashlib.sha1(self.headers["Sec-WebSocket-Key"].encode() + _WEBSOCKET_GUID).digest()
            self.send_response(101)
            self.send_header("Upgrade", "websocket")
            self.send_header("Connection", "Upgrade")
            self.send_header("Sec-WebSocket-Accept", base64.b64encode(accept).decode())
            self.send_header("Sec-WebSocket-Protocol", self.headers["Sec-WebSocket-Protocol"])
            self.end_headers()
            self.close_connection = True
            wire = wsproto.connection.Connection(wsproto.ConnectionType.SERVER)
            assert api.shell is not None
            while True:
                for message in api.shell(api.received):
                    self.wfile.write(wire.send(BytesMessage(data=message)))
                data = self.connection.recv(65536)
                if not data:
                    return
                wire.receive_data(data)
                api.received += [bytes(event.data) for event in wire.events() if isinstance(event, BytesMessage)]

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _serve

        def log_message(self, *_: object) -> None:
            pass

    class Server(http.server.ThreadingHTTPServer):
        def handle_error(self, *_: object) -> None:
            pass

    server = Server(("127.0.0.1", 0), Handler)
    context = tls_contexts.api_server(MASTER)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=True)
    assert isinstance(server.socket, ssl.SSLSocket)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True)
    thread.start()
    try:
        yield f"https://127.0.0.1:{server.server_address[1]}"
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
