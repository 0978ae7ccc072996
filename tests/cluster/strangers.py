"""A raw client that sends arbitrary bytes to a master's port over TCP or TLS, with any certificate."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import re
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from orchestr8.client.access import ClosingSocket
from orchestr8.pki import ca, certificates, files, tls_contexts
from orchestr8.pki.files import TlsIdentity
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.lab import Host

_PATIENCE_SECONDS = 15.0  # longer than any timeout within which a master must respond or disconnect
Enough = Callable[[bytes], bool]  # returns whether to stop reading
WELCOME = b"8"  # the first byte that the server sends on the RPC port; see rpc/network.py


class Stranger:
    """A raw client of one master, by default the first."""

    def __init__(self, cluster: Cluster, master: Host | None = None) -> None:
        self._cluster = cluster
        self.master = master or cluster.masters[0]

    def authority(self) -> ca.Authority:
        """Return the cluster's CA, read from the master's disk."""
        authority = files.load_authority(data_directory(self.master, "master") / "pki")
        assert authority is not None
        return authority

    def worker_identity(self, worker: Host) -> TlsIdentity:
        return _identity(worker, "worker")

    def master_identity(self, master: Host) -> TlsIdentity:
        return _identity(master, "master")

    def issue_identity(
        self, subject: certificates.CertificateSubject, authority: ca.Authority, now: dt.datetime
    ) -> TlsIdentity:
        """Return an identity that ``authority`` signed at ``now`` and that trusts the cluster's CA."""
        key = ca.new_key()
        signed = certificates.issue(authority, key.public_key(), subject, now)
        return TlsIdentity(self.authority().certificate_pem, signed, ca.key_to_pem(key))

    def say(self, port: int, data: bytes, identity: TlsIdentity | None = None, *, leave: bool = False) -> bytes:
        """Send ``data`` over TLS and read until the connection closes, or disconnect immediately if ``leave``.

        Raise OSError, which includes ssl.SSLError, if the handshake fails.
        """
        return self._cluster.inside(self._say, port, data, identity, (lambda _: True) if leave else _never)

    def send_plaintext(self, port: int, data: bytes) -> bytes:
        """Send ``data`` over plain TCP and return the response."""

        def say() -> bytes:
            with socket.create_connection((self.master.ip, port), timeout=_PATIENCE_SECONDS) as tcp:
                return _exchange(tcp, data, _never)

        return self._cluster.inside(say)

    def ask(
        self, request: str, body: bytes = b"", identity: TlsIdentity | None = None, /, **headers: str
    ) -> tuple[int, dict[str, Any]]:
        """Send one HTTP request, such as ``POST /path``, to the API. Return the status and the JSON body.

        Pass headers as ``content_type="..."``. Content-Length is added unless ``transfer_encoding`` is given.
        """
        fields = {"host": self.master.ip, "connection": "close", **headers}
        if "transfer_encoding" not in headers:
            fields.setdefault("content_length", str(len(body)))
        lines = [f"{request} HTTP/1.1", *(f"{name.replace('_', '-')}: {value}" for name, value in fields.items())]
        data = "\r\n".join([*lines, "", ""]).encode("latin-1") + body
        response = self._cluster.inside(self._say, API_PORT, data, identity, _is_whole_answer)
        head, _, text = response.partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 "), f"no answer to {request}: {response[:200]!r}"
        return int(head.split()[1]), json.loads(text)

    def _say(self, port: int, data: bytes, identity: TlsIdentity | None, enough: Enough) -> bytes:
        context = tls_contexts.rpc_client(self.authority().certificate_pem, identity)
        context.sslsocket_class = ClosingSocket
        if port == API_PORT:
            context.set_alpn_protocols(["http/1.1"])
        with socket.create_connection((self.master.ip, port), timeout=_PATIENCE_SECONDS) as tcp:
            with context.wrap_socket(tcp, server_hostname=self.master.ip) as tls:
                return _exchange(tls, data, enough)


def _exchange(stream: socket.socket, data: bytes, enough: Enough) -> bytes:
    """Send ``data`` and return the response, even if the server disconnects before reading all of it."""
    received = b""
    with contextlib.suppress(OSError):
        stream.sendall(data)
    with contextlib.suppress(ConnectionError):
        while not enough(received) and (piece := stream.recv(65_536)):
            received += piece
    return received


def _never(received: bytes) -> bool:
    return False


def _is_whole_answer(received: bytes) -> bool:
    head, end, text = received.partition(b"\r\n\r\n")
    length = re.search(rb"\r\ncontent-length: *(\d+)", head, re.IGNORECASE)
    return bool(end) and length is not None and len(text) >= int(length[1])


def _identity(host: Host, role: str) -> TlsIdentity:
    identity = files.load_identity(data_directory(host, role) / "pki")
    assert identity is not None
    return identity


def data_directory(host: Host, role: str) -> Path:
    """Return a role's data directory as seen from outside its host."""
    return host.directory / "var" / "lib" / "upper" / "orchestr8" / role
