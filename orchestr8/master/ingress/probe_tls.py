"""The TLS client of a site's check: one request, with any certificate, for as little CPU time as possible.

Unlike trio.SSLStream, it sends nothing until it needs a response. The end of the handshake and the request therefore
share one message, and it never yields to the scheduler by itself.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from functools import cache
from typing import TypeVar

import trio

_Result = TypeVar("_Result")


@cache
def _context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    # Every TLS 1.3 server has this curve. With the default, X25519, a handshake can cost both sides five times as much.
    context.set_ecdh_curve("prime256v1")
    return context


class ProbeTls:
    """Methods raise ssl.SSLError, and the errors of ``transport``."""

    def __init__(self, transport: trio.abc.Stream, host: str | None) -> None:
        self._transport = transport
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = _context().wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    async def handshake(self) -> bytes:
        """Return the server's certificate as DER."""
        await self._complete(self._tls.do_handshake)
        return self._tls.getpeercert(binary_form=True) or b""

    async def send_all(self, data: bytes) -> None:
        """Queue ``data`` for the next ``receive_some``."""
        self._tls.write(data)

    async def receive_some(self) -> bytes:
        return await self._complete(self._tls.read)

    async def _complete(self, step: Callable[[], _Result]) -> _Result:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                if self._outgoing.pending:
                    await self._transport.send_all(self._outgoing.read())
            if data := await self._transport.receive_some():
                self._incoming.write(data)
            else:
                self._incoming.write_eof()
