"""Give out ports for programs that cannot be handed a socket."""

from __future__ import annotations

import socket
from contextlib import suppress

# Below the range from which the kernel gives ports to connections and to port 0: a number from that range can be taken
# by any other process before the program binds it, and one that is free for UDP need not be so for TCP.
_PORTS = range(20_000, 30_000)
_claims: list[socket.socket] = []


def free_port(address: str = "127.0.0.1") -> int:
    """Return a port that is free for TCP and UDP, and that no test process is given again while this one lives."""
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
