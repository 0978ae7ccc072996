"""Markers, and clients that send requests to a master of the lab with a chosen identity."""

from __future__ import annotations

import base64
import json
import secrets
from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any

import trio

from orchestr8.pki import tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import TlsNetwork
from orchestr8.util.names import host_port
from tests.cluster.cluster import RPC_PORT, Cluster
from tests.cluster.lab import Host
from tests.cluster.strangers import Stranger

_HANG_SECONDS = 30


@cache
def marker(name: str) -> str:
    """Return a value that is unique to this name and this run, so that no source file contains it."""
    return f"marker-{secrets.token_hex(10)}"


def encoded(value: str) -> str:
    """Return a value as it appears in a Secret's JSON."""
    return base64.b64encode(value.encode()).decode()


class Caller:
    """A client of one master's API and RPC ports. Without an identity, it presents no certificate."""

    def __init__(self, cluster: Cluster, identity: TlsIdentity | None, master: Host | None = None) -> None:
        self._cluster = cluster
        self._stranger = Stranger(cluster, master)
        self._identity = identity

    def at(self, master: Host) -> Caller:
        """Return a client of another master, with the same identity."""
        return Caller(self._cluster, self._identity, master)

    def ask(self, request: str, body: object = None, **headers: str) -> tuple[int, str]:
        """Send a request such as ``GET /path`` to the API, and return the status and the response as JSON text."""
        media_type = "application/merge-patch+json" if request.startswith("PATCH") else "application/json"
        data = b"" if body is None else json.dumps(body).encode()
        code, response = self._stranger.ask(request, data, self._identity, content_type=media_type, **headers)
        return code, json.dumps(response)

    def call(self, method: str, params: object = None) -> Any:
        """Call an RPC method. Raises the error that the master returns."""
        return self._run(lambda connection: connection.call(method, params))

    def read(self, method: str, params: object = None, *, is_last: Callable[[Any], bool] = lambda _: False) -> str:
        """Open an RPC stream, and return the ``repr`` of its messages up to the last one."""

        async def receive(connection: RpcConnection) -> str:
            messages = []
            async with connection.stream(method, params) as stream:
                async for message in stream:
                    messages.append(message)
                    if is_last(message):
                        break
            return repr(messages)

        text: str = self._run(receive)
        return text

    def _run(self, work: Callable[[RpcConnection], Awaitable[Any]]) -> Any:
        context = tls_contexts.rpc_client(self._stranger.authority().certificate_pem, self._identity)

        async def run() -> Any:
            with trio.fail_after(_HANG_SECONDS):
                async with connect(TlsNetwork(client=context), host_port(self._stranger.master.ip, RPC_PORT)) as rpc:
                    return await work(rpc)

        return self._cluster.inside(trio.run, run)
