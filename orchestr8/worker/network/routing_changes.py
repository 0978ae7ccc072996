"""Counts changes to this host's links, addresses, routes and routing rules, by any process.

A node checks its network for external changes every few seconds. Listing everything takes eight processes, whereas
checking for netlink notifications takes one system call. The kernel queues a notification before the change returns, so
none is seen late. Source: rtnetlink(7).
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

# RTNLGRP_LINK, and the IFADDR, ROUTE and RULE groups of IPv4 and IPv6
_GROUPS = sum(1 << number - 1 for number in (1, 5, 7, 8, 9, 11, 19))
_MAX_MESSAGES = 1_000  # more than the socket's buffer holds


class RoutingChanges:
    """Counts changes while ``listening`` is active."""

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
        """Return a counter that stays the same only if nothing has changed."""
        if self._kernel is None:
            self._count += 1
            return self._count
        for _ in range(_MAX_MESSAGES):
            try:
                self._kernel.recv(1)
            except BlockingIOError:
                break
            except OSError:
                pass  # the buffer overflowed, which also counts as a change
            self._count += 1
        return self._count
