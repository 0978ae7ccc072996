"""Real HAProxy under the product's supervisor, on a unique address in 127.0.0.0/8, and a client for it."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import h2.connection
import h2.errors
import h2.events

from orchestr8.api.network.site_traffic import PROXY_FILE
from orchestr8.master.ingress.proxy import haproxy, secret
from orchestr8.master.ingress.proxy.pods import SUPERVISOR, SUPERVISOR_KEY
from orchestr8.master.ingress.routes.model import Certificate, Routes
from orchestr8.worker.agent.host.proxy_files import wake_supervisor
from tests.cluster.api import until
from tests.support import denied_signals
from tests.support.echoes import Echoes, joined, load_certificate
from tests.support.haproxy_releases import selected_haproxy
from tests.support.ports import free_port

__all__ = ["Answer", "Echoes", "Proxy", "running_proxy"]
_SECONDS = 60
# A new process waits only one second for the old process's sockets. If that times out, the supervisor tries again.
_HANDOVER_TIMEOUT = "Failed to get the sockets from the old process"


@dataclass
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes
    trailers: dict[str, str] = field(default_factory=dict)

    @property
    def backend(self) -> str:
        """The name of the echo backend that responded, or "" if the proxy itself did."""
        return self.headers.get("x-echo-backend", "")

    @property
    def seen(self) -> dict[str, Any]:
        return json.loads(self.body)


class Proxy:
    """A supervised HAProxy.

    ``nameserver`` is the only DNS server that it queries. ``denied`` names the signals that it may not send from its
    next start on, in the format of ``denied_signals.py``.
    """

    def __init__(self, directory: Path, run: Path, environment: Mapping[str, str]) -> None:
        number = free_port()  # unique among the test processes
        self.address = f"127.77.{number // 256}.{number % 256}"
        self.nameserver = f"{self.address}:{number}"
        self._config, self._data, self._run, self._log = (
            directory / "config",
            directory / "data",
            run,
            directory / "proxy.log",
        )
        self._haproxy, launchers = selected_haproxy(), directory / "bin"
        path = f"{launchers}:{os.environ['PATH']}"
        pauses = dict.fromkeys(("LOOK_SECONDS", "QUIET_SECONDS", "REST_SECONDS"), "0.01")
        self._environment = {"PATH": path, **pauses, **environment}
        self._supervisor: subprocess.Popen[bytes] | None = None
        self._version, self._pids = "", set()
        self.denied = ""
        for each in (self._config, self._data, launchers):
            each.mkdir(parents=True)
        self._haproxy.write_launcher(launchers)
        (self._config / SUPERVISOR_KEY).write_bytes(SUPERVISOR)
        self._log.touch()

    @property
    def log(self) -> str:
        return self._log.read_text(errors="replace")

    @property
    def pid(self) -> int:
        """The PID of the process that loaded the latest configuration."""
        return int((self._run / "pid").read_text())

    @property
    def traffic(self) -> Path:
        """The file to which the proxy appends its counts of requests."""
        return self._run / PROXY_FILE

    def serve(self, routes: Routes) -> None:
        """Configure ``routes`` and wait until they are served."""
        verdict = self.offer(haproxy.configuration(routes))
        assert verdict.startswith("proxy: serves"), f"{verdict}\n{(self._run / 'errors').read_text()}"

    def hand_over(self, files: Mapping[str, str]) -> str:
        """Write the files as a node does, and return their version."""
        main = files[haproxy.MAIN_FILE].replace("parse-resolv-conf", f"nameserver test {self.nameserver}")
        data = secret.packed({**files, haproxy.MAIN_FILE: main})
        for name in (secret.ARCHIVE_KEY, secret.VERSION_KEY):
            (self._config / "next").write_bytes(data[name])
            (self._config / "next").rename(self._config / name)
        wake_supervisor(self._run)
        return data[secret.VERSION_KEY].decode().strip()

    def offer(self, files: Mapping[str, str]) -> str:
        """Write the files, and return the supervisor's log line about them."""
        known, before = len(self.log), self.pid if self._supervisor and self._pids else None
        version = self.hand_over(files)
        start, self._version = 0 if version == self._version and self._supervisor else known, version
        self._supervisor = self._supervisor or self._start()

        def verdicts() -> list[str]:
            lines = (line for line in self.log[start:].splitlines() if line.startswith("proxy:") and version in line)
            return [line for line in lines if _HANDOVER_TIMEOUT not in line]

        verdict = until("the supervisor has tried the configuration", verdicts, holds=bool, step=0.005)[-1]
        with contextlib.suppress(OSError, ValueError):
            self._pids.add(self.pid)
        if before is None and self._haproxy.branch and verdict.startswith("proxy: serves"):
            running = self.query("show version").strip()
            assert running.startswith(f"{self._haproxy.branch}."), f"HAProxy {running} runs, not {self._haproxy.branch}"
        if before is not None and before != self.pid and not self.denied:
            until(
                "the old process has stopped listening", lambda: _listens(before), holds=lambda it: not it, step=0.005
            )
        return verdict

    def query(self, command: str) -> str:
        """Return the newest process's response to a command on its admin socket."""
        # Where signals are denied, each process has a directory of its own.
        path = max(self._run.glob("**/admin"), key=lambda each: each.stat().st_mtime)
        with socket.socket(socket.AF_UNIX) as admin:
            admin.settimeout(_SECONDS)
            admin.connect(str(path))
            admin.sendall(f"{command}\n".encode())
            with admin.makefile() as response:
                return response.read()

    def _start(self) -> subprocess.Popen[bytes]:
        command = ["/bin/bash", self._config / SUPERVISOR_KEY, self._config, self._data, self._run]
        if self.denied:
            command = [sys.executable, denied_signals.__file__, self.denied, *command]
        environment = {"ADDRESS": self.address, **self._environment}
        with self._log.open("ab") as log:
            return subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_for_exit(self) -> int:
        assert self._supervisor is not None
        return self._supervisor.wait(_SECONDS)

    def kill(self) -> None:
        """Kill all processes, as stopping the container does. The next ``offer`` starts them again."""
        if self._supervisor is not None:
            self._supervisor.kill()
            self._supervisor.wait()
        with contextlib.suppress(OSError, ValueError):
            self._pids.add(self.pid)
        for pid in self._pids:
            with contextlib.suppress(OSError):
                if str(self._run).encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                    os.kill(pid, signal.SIGKILL)
                    until("the process has exited", lambda pid=pid: has_ended(pid), holds=bool, step=0.005)
        self._supervisor, self._pids = None, set()

    def connect(
        self,
        port: int,
        server_name: str | None = None,
        *,
        tls: bool = False,
        trust: str = "",
        client: Certificate | None = None,
        http2: bool = False,
        preamble: bytes = b"",
    ) -> socket.socket:
        """Open a connection. The server's certificate is verified only if ``trust`` holds a CA in PEM.

        ``preamble`` is sent first, before any TLS handshake.
        """
        plain = socket.create_connection((self.address, port), _SECONDS)
        plain.sendall(preamble)
        if not (tls or trust):
            return plain
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if trust:
            context.load_verify_locations(cadata=trust)
        else:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if client is not None:
            load_certificate(context, client)
        context.set_alpn_protocols(["h2" if http2 else "http/1.1"])
        return context.wrap_socket(plain, server_hostname=server_name or None)

    def ask(
        self,
        port: int,
        host: str,
        path: str = "/",
        *,
        method: str = "GET",
        headers: Mapping[str, str] | None = None,
        body: bytes | None = None,
        server_name: str | None = None,
        http2: bool = False,
        **how: Any,
    ) -> Answer:
        """Send one request on a new connection. ``how`` is passed to ``connect``."""
        name = host.partition(":")[0] if server_name is None else server_name
        with self.connect(port, name, http2=http2, **how) as peer:
            if http2:
                stream = Http2Stream(peer, host, path, method, headers or {})
                return stream.finish(body or b"")
            connection = http.client.HTTPConnection(host)
            connection.sock = peer
            sent = {name: value.encode() for name, value in {"Host": host, **(headers or {})}.items()}
            connection.request(method, path, body, sent)
            with connection.getresponse() as answer:
                received = [(name, value.encode("latin-1")) for name, value in answer.getheaders()]
                return Answer(answer.status, joined(received), answer.read())


class Http2Stream:
    """One request over HTTP/2, which stays open until ``finish``."""

    def __init__(self, peer: socket.socket, host: str, path: str, method: str, headers: Mapping[str, str]) -> None:
        self._peer, self._http, self._answer, self._ended = (
            peer,
            h2.connection.H2Connection(),
            Answer(0, {}, b""),
            False,
        )
        scheme = "https" if isinstance(peer, ssl.SSLSocket) else "http"
        first = {":method": method, ":scheme": scheme, ":authority": host, ":path": path}
        self._http.initiate_connection()
        self._http.send_headers(1, [*first.items(), *((name.lower(), value) for name, value in headers.items())])

    def exchange(self, data: bytes) -> bytes:
        """Send ``data`` and return the same number of bytes from the response."""
        self._http.send_data(1, data)
        known = len(self._answer.body)
        while len(self._answer.body) < known + len(data):
            self._read()
        return self._answer.body[known:]

    def finish(self, data: bytes = b"") -> Answer:
        self._http.send_data(1, data, end_stream=True)
        return self.read_answer()

    def send_body(self, data: bytes) -> None:
        """Complete the request without waiting for the response."""
        self._http.send_data(1, data, end_stream=True)
        self._peer.sendall(self._http.data_to_send())

    def cancel(self) -> None:
        """Reset the stream and keep the connection, as a browser does when its user leaves the page."""
        self._http.reset_stream(1, h2.errors.ErrorCodes.CANCEL)
        self._peer.sendall(self._http.data_to_send())

    def read_answer(self) -> Answer:
        while not self._ended:
            self._read()
        return self._answer

    def _read(self) -> None:
        self._peer.sendall(self._http.data_to_send())
        head = self._exactly(9)
        frame = head + self._exactly(int.from_bytes(head[:3]))
        if head[3] == 7:  # GOAWAY lets open streams continue, which h2 does not support
            return
        for event in self._http.receive_data(frame):
            if isinstance(event, h2.events.ResponseReceived):
                self._answer.headers = joined(event.headers)
                self._answer.status = int(self._answer.headers.pop(":status"))
            elif isinstance(event, h2.events.DataReceived):
                self._answer.body += event.data
            elif isinstance(event, h2.events.TrailersReceived):
                self._answer.trailers = joined(event.headers)
            elif isinstance(event, h2.events.StreamEnded):
                self._ended = True
            elif isinstance(event, h2.events.StreamReset):
                raise ConnectionResetError("the stream was reset")

    def _exactly(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (piece := self._peer.recv(count - len(data))):
                raise ConnectionResetError("the connection was closed")
            data += piece
        return data


def has_ended(pid: int) -> bool:
    """Return whether all threads have exited.

    The main thread stops listing its sockets while another thread may still hold them open.
    """
    try:
        return "\nState:\tZ" in (status := Path(f"/proc/{pid}/status").read_text()) and "\nThreads:\t1\n" in status
    except OSError:
        return True


def _listens(pid: int) -> bool:
    try:
        rows = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
        descriptors = list(Path(f"/proc/{pid}/fd").iterdir())
    except OSError:
        return False
    held = set()
    for each in descriptors:
        with contextlib.suppress(OSError):
            held.add(str(each.readlink()))
    return any(row[3] == "0A" and f"socket:[{row[9]}]" in held for row in rows)


@contextlib.contextmanager
def running_proxy(directory: Path, **environment: str) -> Iterator[Proxy]:
    """Yield a proxy that starts when it gets its first routes. ``environment`` configures the supervisor."""
    with tempfile.TemporaryDirectory(prefix="o8-proxy-") as run:  # short enough for Unix socket paths
        proxy = Proxy(directory, Path(run), environment)
        try:
            yield proxy
        finally:
            proxy.kill()
