"""Count the changes of this host's links, addresses, routes and routing rules, by whomever.

A node looks every few seconds whether somebody has changed its network. To list everything takes eight processes, and
to hear from the kernel that nothing has changed takes one system call. The
kernel queues its notification before a change returns, so none is seen late. Source: rtnetlink(7).
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

# RTNLGRP_LINK; of IPv4 its IFADDR, ROUTE and RULE; the same of IPv6
_GROUPS = sum(1 << number - 1 for number in (1, 5, 7, 8, 9, 11, 19))
_MESSAGES_AT_ONCE = 1_000  # more than the socket's buffer holds


class RoutingChanges:
    """Count changes while ``listening``."""

    def __init__(self) -> None:
        self._kernel: socket.socket | None = None
        self._count = 0

    @contextmanager
    def listening(self) -> Iterator[None]:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as kernel:
            kernel.bind((0, _GROUPS))
            self._kernel, self._count = kernel, self._count + 1
            try:
                yield
            finally:
                self._kernel = None

    def count(self) -> int:
        """Return a number that is the same as before only if nothing has changed in between."""
        if self._kernel is None:
            self._count += 1
            return self._count
        for _ in range(_MESSAGES_AT_ONCE):
            try:
                self._kernel.recv(1)
            except BlockingIOError:
                break
            except OSError:
                pass  # the buffer has overflowed, which counts like a message
            self._count += 1
        return self._count
