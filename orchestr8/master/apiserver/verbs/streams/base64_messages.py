"""The base64 variants of Kubernetes' WebSocket protocols, for clients that can only handle text.

In a protocol with channels, a message is the channel number as a digit, followed by the data in base64.

Source: Kubernetes, base64.channel.k8s.io and base64.binary.k8s.io.
"""

from __future__ import annotations

import base64
import binascii

from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.messages import ClientSocket

_ZERO = ord("0")


def decoded(socket: ClientSocket, protocol: str) -> ClientSocket:
    """Wrap the socket, if necessary, so that it sends and receives the protocol's binary messages."""
    return _Base64Socket(socket, channels="channel" in protocol) if "base64" in protocol else socket


class _Base64Socket:
    def __init__(self, socket: ClientSocket, *, channels: bool) -> None:
        self._socket = socket
        self._head_bytes = 1 if channels else 0

    async def receive(self) -> bytes | None:
        """Return the next message. Raises BadRequest if it is not base64."""
        message = await self._socket.receive()
        if message is None:
            return None
        channel = bytes((digit - _ZERO) % 256 for digit in message[: self._head_bytes])
        try:
            return channel + base64.b64decode(message[self._head_bytes :])
        except binascii.Error as error:
            raise BadRequest(f"a message is not base64, which the negotiated protocol requires: {error}") from error

    async def send(self, message: bytes) -> None:
        channel = "".join(chr(_ZERO + number) for number in message[: self._head_bytes])
        await self._socket.send(channel.encode() + base64.b64encode(message[self._head_bytes :]))
