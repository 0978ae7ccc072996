"""A port allocator for programs that cannot inherit a socket."""

from __future__ import annotations

import socket
from contextlib import suppress

# These ports are below the kernel's ephemeral range. Any other process could take an ephemeral port before the program
# binds it, and a port that is free for UDP may be in use for TCP.
_PORTS = range(20_000, 30_000)
_claims: list[socket.socket] = []


def free_port(address: str = "127.0.0.1") -> int:
    """Return a port that is free for TCP and UDP, and reserve it among the test processes until this one exits."""
    for port in _PORTS:
        claim = socket.socket(socket.AF_UNIX)
        with suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            claim.bind(f"\0orchestr8-test-port-{port}")
            tcp.bind((address, port))
            udp.bind((address, port))
            _claims.append(claim)
            return port
        claim.close()
    raise OSError(f"no port from {_PORTS.start} to {_PORTS.stop - 1} is free at {address}")
