"""Run TLS over a TCP stream, for connections that carry many small frames.

This is trio.SSLStream with ``https_compatible``, except for three things that every write to the store would otherwise
pay for on each hop. It waits for bytes before it asks for them, it returns all records that came in one piece, and
``send_now`` hands bytes to the kernel without giving up the processor. One task may receive and one may send at a time.
``send_now`` may be called in between from anywhere in the same thread.
"""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from typing import Any

import trio

from orchestr8.clock import Clock
from orchestr8.rpc.service import PeerCertificate

_READ_BYTES = 64 * 1024
_PIECE_BYTES = 64 * 1024  # encrypted at once: OpenSSL's buffer keeps its greatest size as long as the connection lives
_NOTHING = memoryview(b"")


class TlsStream(trio.abc.Stream):
    """Encrypt a TCP stream.

    Do the handshake first. Methods raise trio.BrokenResourceError whose cause is the error of OpenSSL or the kernel.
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
        self._arrived, self._leaving = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._arrived, self._leaving, server_side=server_side, server_hostname=server_hostname
        )
        self._unsent = _NOTHING  # encrypted bytes that the kernel has not taken yet
        self._is_drained = False  # everything that arrived has been returned, and the stream goes on
        self._broken = False

    async def do_handshake(self) -> None:
        while not await self._sent(self._handshake_step()):
            await self._fill()

    async def accept_handshake(self, turns: trio.CapacityLimiter) -> None:
        """Do a server's handshake, each step in a thread when it is its turn.

        A step computes for milliseconds: in the event loop, hundreds of them would keep everything else waiting.
        """
        await self._fill()
        while not await self._sent(await trio.to_thread.run_sync(self._handshake_step, limiter=turns)):
            await self._fill()

    def _handshake_step(self) -> bool | ssl.SSLError:
        """Go on as far as the bytes that have come allow. Return whether the handshake is complete, or its error."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            return error
        return True

    async def _sent(self, step: bool | ssl.SSLError) -> bool:
        """Send what a step of the handshake has to say, and return its result or raise its error."""
        if isinstance(step, ssl.SSLError):
            with suppress(trio.BrokenResourceError):
                self._push()  # the TLS alert tells the other side why
            raise self._break(step) from step
        await self._send_rest()
        return step

    @property
    def protocol(self) -> str | None:
        """Return the ALPN protocol that both sides agreed on, or None."""
        return self._tls.selected_alpn_protocol()

    def getpeercert(self) -> dict[str, Any] | None:
        return self._tls.getpeercert()

    def peer_certificate(self) -> PeerCertificate | None:
        """Return what the verified certificate says; None without one, or if it has expired.

        A client that resumes a session shows no certificate: OpenSSL takes it from the ticket, and checks nothing.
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
        return PeerCertificate(name, values("subject", "organizationName"), issuer, not_before, not_after)

    # -- receiving ---------------------------------------------------------------------------------------------
    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return the bytes that have come, at most ``max_bytes``, or b"" at the end of the stream."""
        self._check()
        if self._is_drained:  # OpenSSL would say so by an exception, which costs more than to decrypt a request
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
                if not part or not (self._arrived.pending or self._tls.pending()):
                    self._is_drained = bool(part)
                    break
        except ssl.SSLWantReadError:
            pass
        except (ssl.SSLEOFError, ssl.SSLSyscallError):
            parts.append(b"")
        except ssl.SSLError as error:
            if not parts:
                raise self._break(error) from error  # with parts, the next call raises the same error
        if self._leaving.pending:
            self._push()  # an answer of TLS itself; what the kernel does not take now leaves with the next bytes
        return b"".join(parts) if parts else None

    async def _fill(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self._descriptor())
            try:
                data = os.read(self._descriptor(), _READ_BYTES)
            except (BlockingIOError, InterruptedError):
                continue
            except OSError as error:
                raise self._break(error) from error
            if data:
                self._arrived.write(data)
            else:
                self._arrived.write_eof()
            return

    # -- sending -----------------------------------------------------------------------------------------------
    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send ``data``. Wait only if the kernel does not take everything at once."""
        await trio.lowlevel.checkpoint_if_cancelled()
        self._encrypt(data)
        await self._send_rest()

    def send_now(self, data: bytes) -> bool:
        """Send ``data`` without waiting.

        Return False if a part is left: call ``send_all`` soon, which sends that part first.
        """
        if self._unsent or self._broken or not 0 < len(data) <= _PIECE_BYTES:
            self._encrypt(data)
            return self._push()
        try:  # the same in fewer steps, as it is taken for each answer and for each watcher of a change
            self._tls.write(data)
            records = self._leaving.read()
            sent = os.write(self._socket.fileno(), records)
        except (BlockingIOError, InterruptedError):
            sent = 0
        except OSError as error:  # those of OpenSSL too
            raise self._break(error) from error
        if sent < len(records):
            self._unsent = memoryview(records)[sent:]
        return sent == len(records)

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.wait_writable(self._descriptor())

    def _encrypt(self, data: bytes | bytearray | memoryview) -> None:
        self._check()
        for start in range(0, len(data), _PIECE_BYTES):
            if start and not self._unsent:
                self._push()
            try:
                self._tls.write(memoryview(data)[start : start + _PIECE_BYTES])
            except ssl.SSLError as error:
                raise self._break(error) from error

    async def _send_rest(self) -> None:
        while not self._push():
            await trio.lowlevel.wait_writable(self._descriptor())

    def _push(self) -> bool:
        """Hand encrypted bytes to the kernel. Return whether all of them have left."""
        while self._unsent or self._leaving.pending:
            if not self._unsent:
                self._unsent = memoryview(self._leaving.read())
            try:
                sent = os.write(self._socket.fileno(), self._unsent)
            except (BlockingIOError, InterruptedError):
                return False
            except OSError as error:
                raise self._break(error) from error
            self._unsent = self._unsent[sent:] or _NOTHING  # an empty view would keep all its bytes alive
        return True

    # -- ending ------------------------------------------------------------------------------------------------
    async def aclose(self) -> None:
        """Close the stream. Send TLS's close alert if that needs no waiting, and do not wait for the other side's."""
        if not self._broken:
            self._broken = True
            with suppress(ssl.SSLError, ValueError):  # it waits for the other side's alert, or there was no handshake
                self._tls.unwrap()
            with suppress(trio.BrokenResourceError):  # the other side is gone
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

    def _break(self, error: Exception) -> trio.BrokenResourceError:
        self._broken = True
        return trio.BrokenResourceError(str(error))
