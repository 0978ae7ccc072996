"""Connects from inside a pod's network namespace, which also reaches servers on the pod's localhost.

A socket belongs to the network namespace of the thread that created it. A thread therefore enters the pod's namespace,
creates the socket and switches back; trio then connects the socket as usual. Sources: setns(2), network_namespaces(7).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
from pathlib import Path

import trio

from orchestr8.util.descriptors import closing_fd
from orchestr8.worker.network.base import NetworkFailed, PodPortRefused

_CLONE_NEWNET = 0x40000000
OWN_NETNS = "/proc/thread-self/ns/net"
_LOCALHOST = ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1"))
_CONNECT_SECONDS = 10
_libc = ctypes.CDLL(None, use_errno=True)


async def dial(netns: str, port: int, address: str = "") -> trio.SocketStream:
    """Implement ``PodNetwork.dial``. For localhost, try IPv4 first and then IPv6."""
    targets = ((socket.AF_INET6 if ":" in address else socket.AF_INET, address),) if address else _LOCALHOST
    reason = ""
    for family, host in targets:
        try:
            if _is_own(netns):  # a proxy, to which every check of a site connects
                sock = socket.socket(family, socket.SOCK_STREAM)
            else:
                sock = await trio.to_thread.run_sync(create_socket, netns, family, socket.SOCK_STREAM)
        except OSError as error:
            if family == socket.AF_INET6 and reason:
                break  # this kernel has no IPv6
            raise NetworkFailed(f"cannot enter the pod's network namespace: {error.strerror}") from error
        try:
            return await _connect(trio.socket.from_stdlib_socket(sock), host, port)
        except (OSError, trio.TooSlowError) as error:
            reason = reason or getattr(error, "strerror", None) or f"timed out after {_CONNECT_SECONDS} s"
    raise PodPortRefused(f"connect to {address or 'localhost'}:{port} inside the pod: {reason}")


def _is_own(netns: str) -> bool:
    """Both paths name kernel objects, so this waits for no disk."""
    return Path(netns).samefile(OWN_NETNS)


async def _connect(sock: trio.socket.SocketType, address: str, port: int) -> trio.SocketStream:
    with contextlib.ExitStack() as stack:
        stack.callback(sock.close)
        with trio.fail_after(_CONNECT_SECONDS):
            await sock.connect((address, port))
        stack.pop_all()
    return trio.SocketStream(sock)


def create_socket(
    netns: str, family: socket.AddressFamily, kind: socket.SocketKind, protocol: int = 0
) -> socket.socket:
    """Create a socket in the network namespace at the path ``netns``. Blocking."""
    with closing_fd(os.open(OWN_NETNS, os.O_RDONLY)) as own, closing_fd(os.open(netns, os.O_RDONLY)) as pod:
        _enter(pod)
        try:
            return socket.socket(family, kind, protocol)
        finally:
            _enter(own)


def _enter(namespace: int) -> None:
    if _libc.setns(namespace, _CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
