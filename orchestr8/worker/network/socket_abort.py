"""Aborts another process's TCP connection, so that its next or pending call fails at once. Blocking.

Sources: sock_diag(7), linux/inet_diag.h and linux/tcp.h. `ss -K` cannot select by silence, and hides a refusal.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import NamedTuple

NETLINK_SOCK_DIAG = 4
_LOOK_UP, _DESTROY, _ERROR = 20, 21, 2
_REQUEST, _ACKNOWLEDGE = 1, 4
_TCP_INFO = 2
_ESTABLISHED, _SYN_SENT = 1, 2
_ANY_STATE, _ANY_COOKIE = 0xFFFFFFFF, b"\xff" * 8
_HEADER, _QUERY, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=BBBxI"), struct.Struct("=HH")
_ENDS = struct.Struct("!HH16s16s4x")
_SOCKET = struct.Struct("=xBxB40x8s20x")  # inet_diag_msg: the state, the retransmissions and the cookie
_SILENCES = struct.Struct("=52xII")  # tcp_info: the milliseconds since the last data and the last acknowledgement


class SocketEnds(NamedTuple):
    """A connection as its socket sees it."""

    local_ip: str
    local_port: int
    peer_ip: str
    peer_port: int


def abort_if_silent(netlink: socket.socket, ends: SocketEnds, seconds: float) -> None:
    """Abort the connection, if the namespace of ``netlink`` has it and it has received nothing for ``seconds``.

    Raises OSError, also if the kernel lacks CONFIG_INET_DIAG_DESTROY.
    """
    found = _call(netlink, _LOOK_UP, ends, _ANY_COOKIE)
    if not found:
        return
    state, retransmissions, cookie = _SOCKET.unpack_from(found)
    # Without such a connection, the kernel returns the port's listener. A socket that has its peer's FIN needs no help.
    if (state == _ESTABLISHED and _silent_seconds(found) >= seconds) or (
        state == _SYN_SENT and (retransmissions or not seconds)
    ):
        _call(netlink, _DESTROY, ends, cookie)


def _call(netlink: socket.socket, verb: int, ends: SocketEnds, cookie: bytes) -> bytes:
    """Return the response, which is empty if there is no such socket."""
    family = socket.AF_INET6 if ":" in ends.local_ip else socket.AF_INET
    addresses = (socket.inet_pton(family, each) for each in (ends.local_ip, ends.peer_ip))
    body = _QUERY.pack(family, socket.IPPROTO_TCP, 1 << (_TCP_INFO - 1), _ANY_STATE)
    body += _ENDS.pack(ends.local_port, ends.peer_port, *addresses) + cookie
    flags = _REQUEST | (_ACKNOWLEDGE if verb == _DESTROY else 0)
    netlink.send(_HEADER.pack(_HEADER.size + len(body), verb, flags, 0, 0) + body)
    response = netlink.recv(8192, socket.MSG_DONTWAIT)  # the kernel has responded within send()
    if _HEADER.unpack_from(response)[1] != _ERROR:
        return response[_HEADER.size :]
    number = -struct.unpack_from("=i", response, _HEADER.size)[0]
    if number not in (0, errno.ENOENT, errno.ESTALE):
        raise OSError(number, os.strerror(number))
    return b""


def _silent_seconds(found: bytes) -> float:
    offset = _SOCKET.size
    while offset < len(found):
        length, kind = _ATTRIBUTE.unpack_from(found, offset)
        if kind == _TCP_INFO:
            return float(min(_SILENCES.unpack_from(found, offset + _ATTRIBUTE.size))) / 1000
        offset += (length + 3) & ~3
    return 0.0
