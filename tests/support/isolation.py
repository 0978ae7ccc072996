"""Move this process into a network namespace that has only a loopback device.

A lab's addresses may also exist on the machine's network. Without a route, the kernel refuses every packet to them,
whatever the protocol, and child processes inherit the namespace.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path

_CLONE_NEWUSER = 0x10000000
_CLONE_NEWNET = 0x40000000
_SIOCGIFFLAGS, _SIOCSIFFLAGS = 0x8913, 0x8914
_INTERFACE_REQUEST = struct.Struct("16sH22x")
_IFF_UP = 1
_CAPABILITY_VERSION = 0x20080522
# The kernel puts these into every namespace while their modules are loaded. They are down, and lead nowhere.
FALLBACK_TUNNELS = {"erspan0", "gre0", "gretap0", "ip6_vti0", "ip6gre0", "ip6tnl0", "ip_vti0", "sit0", "tunl0"}

_libc = ctypes.CDLL(None, use_errno=True)
_has_isolated = False  # a thread may enter a lab's namespace afterwards, which has more links


class IsolationError(Exception):
    """The process cannot leave the machine's network, or needs it after leaving."""


def isolate() -> None:
    """Leave the machine's network, unless that has already happened. Call this before starting any thread."""
    global _has_isolated
    if _has_isolated:
        return
    if is_isolated():
        _start_loopback()
    elif len(os.listdir("/proc/self/task")) > 1:
        raise IsolationError("running threads would stay on the machine's network: call isolate() before they start")
    else:
        try:
            _create_namespace()
        except OSError as error:
            raise IsolationError(
                f"tests must not reach the network, but a network namespace cannot be created ({error.strerror}). "
                "Run them as root outside a container, or in a container with --privileged or --network=none."
            ) from error
    _has_isolated = True


def is_isolated() -> bool:
    return _has_isolated or {name for _, name in socket.if_nameindex()} - FALLBACK_TUNNELS == {"lo"}


def require_network(download: str, target: str) -> None:
    """Fail with the name of the Makefile target that downloads something, if this process cannot do so itself."""
    if is_isolated():
        raise IsolationError(f"{download} is not downloaded yet, and tests have no network: run `make {target}`")


def _create_namespace() -> None:
    user, group = os.geteuid(), os.getegid()
    if user == 0:
        _check(_libc.unshare(_CLONE_NEWNET))
        _start_loopback()
        return
    _check(_libc.unshare(_CLONE_NEWUSER | _CLONE_NEWNET))
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    _start_loopback()
    # The creator of a user namespace has all capabilities in it, and would ignore the permissions of its own files.
    _check(_libc.capset(struct.pack("Ii", _CAPABILITY_VERSION, 0), bytes(24)))


def _start_loopback() -> None:
    with socket.socket() as control:
        _, flags = _INTERFACE_REQUEST.unpack(fcntl.ioctl(control, _SIOCGIFFLAGS, _INTERFACE_REQUEST.pack(b"lo", 0)))
        if not flags & _IFF_UP:
            fcntl.ioctl(control, _SIOCSIFFLAGS, _INTERFACE_REQUEST.pack(b"lo", flags | _IFF_UP))


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
