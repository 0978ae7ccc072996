"""A TLS stream over TCP, optimised for connections that carry many small frames.

It behaves like trio.SSLStream with ``https_compatible``, but avoids three costs that every write to the store would
otherwise pay on each hop. It waits until the socket is readable before reading, it returns all records that arrived
together in one call, and ``send_now`` writes to the socket without yielding to the scheduler. One task may receive and
one may send at a time. ``send_now`` may be called at any point from the same thread.
"""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from typing import Any

import trio

from orchestr8.rpc.service import PeerCertificate, issue_time_in_serial
from orchestr8.rpc.tcp_state import TcpState, read_tcp_state
from orchestr8.util.clock import Clock

_READ_BYTES = 64 * 1024
_CHUNK_BYTES = 64 * 1024  # Bytes encrypted per call. OpenSSL's buffer never shrinks while the connection is open.
_NOTHING = memoryview(b"")


class TlsStream(trio.abc.Stream):
    """TLS over a TCP stream.

    Perform the handshake first. Methods raise trio.BrokenResourceError, with the OpenSSL or socket error as its cause.
    """

    def __init__(
        self,
        tcp: trio.SocketStream,
        context: ssl.SSLContext,
        *,
        server_hostname: str | None = None,
        server_side: bool = False,
    ) -> None:
        self.transport_stream = tcp
        self._socket = tcp.socket
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=server_side, server_hostname=server_hostname
        )
        self._unsent = _NOTHING  # encrypted bytes that the kernel has not accepted yet
        self._is_drained = False  # all received data has been returned, and the stream is still open
        self._broken = False

    async def do_handshake(self) -> None:
        while not await self._finish_handshake_step(self._handshake_step()):
            await self._fill()

    async def accept_handshake(self, turns: trio.CapacityLimiter) -> None:
        """Perform the server side of the handshake, running each step in a thread limited by ``turns``.

        A step takes milliseconds of CPU time, so hundreds of handshakes would stall the event loop.
        """
        await self._fill()
        while not await self._finish_handshake_step(await trio.to_thread.run_sync(self._handshake_step, limiter=turns)):
            await self._fill()

    def _handshake_step(self) -> bool | ssl.SSLError:
        """Advance the handshake with the bytes received so far. Return whether it is complete, or its error."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            return error
        return True

    async def _finish_handshake_step(self, step: bool | ssl.SSLError) -> bool:
        """Send the output of a handshake step, then return the step's result or raise its error."""
        if isinstance(step, ssl.SSLError):
            with suppress(trio.BrokenResourceError):
                self._push()  # send the TLS alert, which gives the peer the reason
            raise self._mark_broken(step) from step
        await self._flush()
        return step

    @property
    def protocol(self) -> str | None:
        """Return the ALPN protocol that both sides agreed on, or None."""
        return self._tls.selected_alpn_protocol()

    def tcp_state(self) -> TcpState | None:
        return read_tcp_state(self.transport_stream)

    def getpeercert(self) -> dict[str, Any] | None:
        return self._tls.getpeercert()

    def peer_certificate(self) -> PeerCertificate | None:
        """Return the fields of the verified certificate, or None if there is none or it has expired.

        The expiry is checked here because a client that resumes a session presents no certificate: OpenSSL takes it
        from the session ticket without verifying it again.
        """
        certificate = self.getpeercert()
        if not certificate:
            return None
        not_before, not_after = (ssl.cert_time_to_seconds(certificate[key]) for key in ("notBefore", "notAfter"))
        if not_after < Clock().now().timestamp():
            return None

        def values(name: str, attribute: str) -> tuple[str, ...]:
            return tuple(value for part in certificate.get(name, ()) for key, value in part if key == attribute)

        name, issuer = (next(iter(values(each, "commonName")), "") for each in ("subject", "issuer"))
        issued_at = issue_time_in_serial(int(certificate["serialNumber"], 16), not_before)
        return PeerCertificate(name, values("subject", "organizationName"), issuer, not_before, not_after, issued_at)

    # -- receiving ---------------------------------------------------------------------------------------------
    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return up to ``max_bytes`` of received data, or b"" at the end of the stream."""
        self._check()
        if self._is_drained:  # avoid SSLWantReadError, which costs more than decrypting a request
            await self._fill()
            self._is_drained = False
        while True:
            data = self._decrypted(max_bytes or _READ_BYTES)
            if data is not None:
                return data
            await self._fill()

    def _decrypted(self, max_bytes: int) -> bytes | None:
        parts: list[bytes] = []
        left = max_bytes
        try:
            while left > 0:
                part = self._tls.read(left)
                parts.append(part)
                left -= len(part)
                if not part or not (self._incoming.pending or self._tls.pending()):
                    self._is_drained = bool(part)
                    break
        except ssl.SSLWantReadError:
            pass
        except (ssl.SSLEOFError, ssl.SSLSyscallError):
            parts.append(b"")
        except ssl.SSLError as error:
            if not parts:
                # if data was decrypted, return it; the next call raises the same error
                raise self._mark_broken(error) from error
        if self._outgoing.pending:
            self._push()  # a TLS-level response; any unsent remainder is sent with the next write
        return b"".join(parts) if parts else None

    async def _fill(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._descriptor())
            try:
                data = os.read(self._descriptor(), _READ_BYTES)
            except (BlockingIOError, InterruptedError):
                continue
            except OSError as error:
                raise self._mark_broken(error) from error
            if data:
                self._incoming.write(data)
            else:
                self._incoming.write_eof()
            return

    # -- sending -----------------------------------------------------------------------------------------------
    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send ``data``. This waits only if the kernel does not accept all of it immediately."""
        await trio.lowlevel.checkpoint_if_cancelled()
        self._encrypt(data)
        await self._flush()

    def send_now(self, data: bytes) -> bool:
        """Send ``data`` without waiting.

        Return False if some of it is still unsent. The caller must then call ``send_all`` soon, which sends the
        remainder first.
        """
        if self._unsent or self._broken or not 0 < len(data) <= _CHUNK_BYTES:
            self._encrypt(data)
            return self._push()
        try:  # fast path, used for every response and for every watcher of a change
            self._tls.write(data)
            records = self._outgoing.read()
            sent = os.write(self._socket.fileno(), records)
        except (BlockingIOError, InterruptedError):
            sent = 0
        except OSError as error:  # includes ssl.SSLError
            raise self._mark_broken(error) from error
        if sent < len(records):
            self._unsent = memoryview(records)[sent:]
        return sent == len(records)

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.wait_writable(self._descriptor())

    def _encrypt(self, data: bytes | bytearray | memoryview) -> None:
        self._check()
        for start in range(0, len(data), _CHUNK_BYTES):
            if start and not self._unsent:
                self._push()
            try:
                self._tls.write(memoryview(data)[start : start + _CHUNK_BYTES])
            except ssl.SSLError as error:
                raise self._mark_broken(error) from error

    async def _flush(self) -> None:
        while not self._push():
            await trio.lowlevel.wait_writable(self._descriptor())

    def _push(self) -> bool:
        """Write encrypted bytes to the socket. Return whether all of them were accepted."""
        while self._unsent or self._outgoing.pending:
            if not self._unsent:
                self._unsent = memoryview(self._outgoing.read())
            try:
                sent = os.write(self._socket.fileno(), self._unsent)
            except (BlockingIOError, InterruptedError):
                return False
            except OSError as error:
                raise self._mark_broken(error) from error
            self._unsent = self._unsent[sent:] or _NOTHING  # an empty view would keep the underlying buffer alive
        return True

    # -- closing -----------------------------------------------------------------------------------------------
    async def aclose(self) -> None:
        """Close the stream. Send the TLS close alert if that does not block, and do not wait for the peer's."""
        if not self._broken:
            self._broken = True
            with suppress(ssl.SSLError, ValueError):  # raised when waiting for the peer's alert, or without a handshake
                self._tls.unwrap()
            with suppress(trio.BrokenResourceError):  # the peer has disconnected
                self._push()
        await self.transport_stream.aclose()

    def _descriptor(self) -> int:
        descriptor = self._socket.fileno()
        if descriptor < 0:
            raise trio.ClosedResourceError("this stream was closed")
        return descriptor

    def _check(self) -> None:
        if self._broken:
            raise trio.ClosedResourceError("this stream was closed")

    def _mark_broken(self, error: Exception) -> trio.BrokenResourceError:
        self._broken = True
        return trio.BrokenResourceError(str(error))
