"""Real Traefik, which reads containers from a mock of Docker's socket."""

from __future__ import annotations

import contextlib
import http.server
import io
import json
import socketserver
import subprocess
import tarfile
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests import ROOT

PROGRAM = ROOT / ".tmp" / "traefik" / "bin" / "traefik"
OFFLINE = {"global.checkNewVersion": "false", "global.sendAnonymousUsage": "false"}


def container(project: str, service: str, labels: Mapping[str, str], port: int, **fields: Any) -> dict[str, Any]:
    """Return Docker's report of a running container that listens on a port of 127.0.0.1."""
    own = {"com.docker.compose.project": project, "com.docker.compose.service": service}
    ports = {f"{port}/tcp": {}}
    return {
        "Id": f"{project}-{service}",
        "Name": f"/{project}-{service}-1",
        "Image": "image",
        "State": {"Running": True, "Status": "running"},
        "Config": {"Image": service, "Labels": {**labels, **own}, "ExposedPorts": ports},
        "HostConfig": {},
        "NetworkSettings": {"Ports": dict.fromkeys(ports), "Networks": {"default": {"IPAddress": "127.0.0.1"}}},
    } | fields


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Any

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        match url.path.split("/"):
            case [*_, "events"]:
                self._respond(b"")
                self.server.stopped.wait()
            case [*_, "containers", "json"]:
                self._respond(json.dumps([{"Id": each} for each in self.server.containers]).encode())
            case [*_, "containers", name, "json"]:
                self._respond(json.dumps(self.server.containers[name]).encode())
            case [*_, "archive"]:
                self._send_archive(Path(parse_qs(url.query)["path"][0]))
            case _:
                self._respond(b'{"Id": "image", "ApiVersion": "1.44"}')

    def do_HEAD(self) -> None:
        self._respond(b"")

    def _send_archive(self, path: Path) -> None:
        if not (path.is_relative_to(self.server.files) and path.exists()):
            self._respond(b"{}", 404)
            return
        with tarfile.open(fileobj=(content := io.BytesIO()), mode="w") as archive:
            archive.add(path, path.name)
        self._respond(content.getvalue())

    def _respond(self, body: bytes, status: int = 200) -> None:
        self.send_response_only(status)
        self.send_header("Api-Version", "1.44")
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        if body:  # a client may close the connection as soon as it has the headers
            self.wfile.write(body)


@contextlib.contextmanager
def mock_docker(containers: dict[str, dict[str, Any]], files: Path) -> Iterator[str]:
    """Yield the path of a socket that reports the containers, by ID. Each of them has the directory ``files``."""
    with (
        tempfile.TemporaryDirectory(prefix="o8-docker-") as run,  # short enough for a Unix socket's path
        socketserver.ThreadingUnixStreamServer(f"{run}/docker.sock", _Handler) as server,
    ):
        server.containers, server.files, server.stopped = containers, files, threading.Event()
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield f"{run}/docker.sock"
        finally:
            server.stopped.set()
            server.shutdown()


@contextlib.contextmanager
def running_traefik(arguments: Sequence[str], directory: Path) -> Iterator[None]:
    """The arguments must include the settings in ``OFFLINE``."""
    with (
        (directory / "traefik.log").open("w") as log,
        subprocess.Popen([PROGRAM, *arguments], env={}, cwd=directory, stdout=log, stderr=log) as traefik,
    ):
        try:
            yield
        finally:
            traefik.kill()
