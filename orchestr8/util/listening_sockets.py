"""Find the TCP sockets that listen in the network namespace of a process. Source: proc_net(5)."""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import struct
from pathlib import Path
from typing import NamedTuple

_LISTENING = "0A"  # include/net/tcp_states.h
_SOCKETS_MAX = 1_000


class ListeningSocket(NamedTuple):
    port: int
    is_loopback: bool = False


def listening_sockets(pid: int) -> set[ListeningSocket]:
    """Blocking. The kernel lists the listening sockets first, so the connections of a busy server are not read."""
    found = set()
    for table in ("tcp", "tcp6"):
        # The process may have just exited, or the host has no IPv6.
        with contextlib.suppress(OSError), Path(f"/proc/{pid}/net/{table}").open(encoding="ascii") as lines:
            for line in itertools.islice(lines, 1, _SOCKETS_MAX):
                _, local, _, state, *_ = line.split()
                if state != _LISTENING:
                    break
                address, _, port = local.partition(":")
                found.add(ListeningSocket(int(port, 16), _is_loopback(address)))
    return found


def _is_loopback(digits: str) -> bool:
    """The kernel prints an address as 32-bit words in the host's byte order."""
    words = (struct.pack("=I", int(digits[at : at + 8], 16)) for at in range(0, len(digits), 8))
    address = ipaddress.ip_address(b"".join(words))
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback
