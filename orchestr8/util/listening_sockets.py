"""Find the TCP sockets that listen in the network namespace of a process, and their clients. Source: proc_net(5)."""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_LISTENING = "0A"  # include/net/tcp_states.h
_IDLE_STATES = (_LISTENING, "05", "06")  # in FIN_WAIT2 and TIME_WAIT, the client has received everything
_TABLES = {"tcp": "sockstat", "tcp6": "sockstat6"}  # with the files that count their sockets
_SOCKETS_MAX, _CONNECTIONS_MAX = 1_000, 20_000


class ListeningSocket(NamedTuple):
    """``has_backlog`` is set while a connection waits for the server to accept it."""

    port: int
    is_loopback: bool = False
    has_backlog: bool = False


def listening_sockets(pid: int) -> set[ListeningSocket]:
    """Blocking. The kernel lists the listening sockets first, so the connections of a busy server are not read."""
    found = set()
    for table in _TABLES:
        for state, address, port, queued in itertools.islice(_read_sockets(pid, table), _SOCKETS_MAX):
            if state != _LISTENING:
                break
            found.add(ListeningSocket(port, _is_loopback(address), queued > 0))
    return found


def is_idle_server(pid: int) -> bool:
    """Blocking. Return whether ports are open, and no client outside the network namespace is connected to one."""
    ports = {each.port for each in listening_sockets(pid)}
    for table in _TABLES:
        for count, (state, address, port, _) in enumerate(_read_sockets(pid, table)):
            if count > _CONNECTIONS_MAX or (state not in _IDLE_STATES and port in ports and not _is_loopback(address)):
                return False
    return bool(ports)


def _read_sockets(pid: int, table: str) -> Iterator[tuple[str, str, int, int]]:
    """Yield the state, local address, local port and length of the receive queue of each socket."""
    # The process may have just exited, or the host has no IPv6.
    with contextlib.suppress(OSError):
        # Reading even an empty table takes milliseconds, because the kernel walks the hash table of all namespaces.
        if f"{table.upper()}: inuse 0" in Path(f"/proc/{pid}/net/{_TABLES[table]}").read_text(encoding="ascii"):
            return
        with Path(f"/proc/{pid}/net/{table}").open(encoding="ascii") as lines:
            for line in itertools.islice(lines, 1, None):
                _, local, _, state, queues, *_ = line.split()
                address, _, port = local.partition(":")
                yield state, address, int(port, 16), int(queues.partition(":")[2], 16)


def _is_loopback(digits: str) -> bool:
    """The kernel prints an address as 32-bit words in the host's byte order."""
    words = (struct.pack("=I", int(digits[at : at + 8], 16)) for at in range(0, len(digits), 8))
    address = ipaddress.ip_address(b"".join(words))
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback
