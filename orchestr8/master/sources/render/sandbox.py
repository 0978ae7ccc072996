"""Confine the users of a checkout with Landlock and seccomp, which need no privileges and no user namespace.

Landlock limits the files that a program can use, and from ABI 4 (Linux 6.7) the TCP ports that it can connect to.
seccomp denies every other kind of socket. On an older kernel, a guarded program gets no socket at all. On a kernel
without Landlock, namespaces limit the files and ports instead.

Source: the kernel's documentation, "Landlock: unprivileged access control" and "Seccomp BPF".
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import platform
import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from orchestr8 import limits
from orchestr8.master.sources.render import namespaces, proxy_bridge
from orchestr8.master.sources.render.messages import RenderError
from orchestr8.util.descriptors import closing_fd

_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446  # the same on every architecture
_PATH_RULE, _PORT_RULE = 1, 2
_EXECUTE, _WRITE_FILE, _READ_FILE, _READ_DIRECTORY, _TRUNCATE = 1, 2, 4, 8, 1 << 14
_FILE_RIGHTS = _EXECUTE | _WRITE_FILE | _READ_FILE | _TRUNCATE  # the rights that a rule on a single file may have
_BIND_TCP, _CONNECT_TCP = 1, 2
_SCOPES = 1 | 2  # abstract Unix sockets and signals
_TCP_ABI, _SCOPE_ABI = 4, 6
_SET_SECCOMP, _SET_NO_NEW_PRIVS, _FILTER_MODE = 22, 38, 2
# Programs and libraries of the distribution. /etc, /proc, /run, /var and the rest of /usr/local stay out of reach.
_SYSTEM = ("/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/usr/lib64", "/usr/libexec", "/etc/ld.so.cache")
_DEVICES = ("/dev/null", "/dev/urandom")
# Go maps its heap over address space that it reserved earlier, which lets one mapping of any size pass RLIMIT_DATA.
_MAPPING_BYTES = 128 * limits.MIB
# Machine -> the audit architecture, and the numbers of socket, socketpair, mmap, truncate, clone and unshare.
_ARCHITECTURES = {"x86_64": (0xC000003E, 41, 53, 9, 76, 56, 272), "aarch64": (0xC00000B7, 198, 199, 222, 45, 220, 97)}
_IO_URING_SETUP, _CLONE3, _X32_BIT = 425, 435, 0x40000000
_LOAD, _AND, _EQUAL, _ABOVE, _ANY_BIT, _RETURN = 0x20, 0x54, 0x15, 0x25, 0x45, 0x06
_ALLOW, _ERRNO = 0x7FFF0000, 0x50000

_libc = ctypes.CDLL(None, use_errno=True)
_libc.syscall.restype = ctypes.c_long


class ProgramSandbox:
    """Runs programs that may write only in ``directory``, and read only there, in ``programs`` and in the system.

    With a ``proxy_port``, that is the only port that they can connect to.
    """

    def __init__(self, directory: Path, programs: Sequence[Path], proxy_port: int | None) -> None:
        self._abi = landlock_abi()
        if platform.machine() not in _ARCHITECTURES:
            raise RenderError(
                f"Kustomize and Helm run only in a sandbox, and there is none for {platform.machine()}",
                "commit the rendered manifests",
            )
        self._directory = directory
        self._programs = programs
        self._proxy_port = proxy_port
        self.has_network = proxy_port is None or not 0 < self._abi < _TCP_ABI

    @contextlib.contextmanager
    def prepared(self) -> Iterator[Callable[[], None]]:
        """Yield a function that confines the calling process, to be called between fork and exec."""
        instructions = ctypes.create_string_buffer(code := _seccomp_filter(self.has_network))
        program = struct.pack("HP", len(code) // 8, ctypes.addressof(instructions))
        with self._landlock() if self._abi else self._namespaces() as restrict:

            def confine() -> None:
                _call(_libc.prctl, _SET_NO_NEW_PRIVS, 1, 0, 0, 0)
                restrict()
                _call(_libc.prctl, _SET_SECCOMP, _FILTER_MODE, program, 0, 0)

            yield confine

    @contextlib.contextmanager
    def _namespaces(self) -> Iterator[Callable[[], object]]:
        paths = dict.fromkeys((*map(Path, _SYSTEM), *self._programs), namespaces.READ_ONLY)
        paths |= dict.fromkeys(map(Path, _DEVICES), namespaces.DEVICE)
        existing = {path.absolute(): attributes for path, attributes in paths.items() if path.exists()}
        port = self._proxy_port
        with contextlib.nullcontext() if port is None else proxy_bridge.bridged(port) as isolate_network:

            def restrict() -> None:
                try:
                    namespaces.confine(self._directory, existing)
                    if isolate_network is not None:
                        isolate_network()
                except OSError as error:
                    raise RenderError(
                        "Kustomize and Helm run only in a sandbox, and the leader has neither Landlock nor the use of "
                        f"user namespaces ({error.filename}: {error.strerror})",
                        "orchestr8 install --role master && systemctl restart orchestr8-master  # on every master; "
                        "sysctl user.max_user_namespaces must not be 0",
                    ) from error

            yield restrict

    @contextlib.contextmanager
    def _landlock(self) -> Iterator[Callable[[], object]]:
        with closing_fd(self._create_ruleset()) as ruleset:
            yield lambda: _call(_libc.syscall, _RESTRICT_SELF, ruleset, 0)

    def _create_ruleset(self) -> int:
        all_rights = (1 << {1: 13, 2: 14, 3: 15, 4: 15}.get(self._abi, 16)) - 1
        port = self._proxy_port if self._abi >= _TCP_ABI else None
        network = 0 if port is None else _BIND_TCP | _CONNECT_TCP
        handled = struct.pack("=QQQ", all_rights, network, _SCOPES if self._abi >= _SCOPE_ABI else 0)
        ruleset = _call(_libc.syscall, _CREATE_RULESET, handled, len(handled), 0)
        for paths, rights in (
            ((*map(Path, _SYSTEM), *self._programs), _EXECUTE | _READ_FILE | _READ_DIRECTORY),
            (map(Path, _DEVICES), _READ_FILE | _WRITE_FILE | _TRUNCATE),
            ((self._directory,), all_rights & ~_EXECUTE),
        ):
            for path in filter(Path.exists, paths):
                descriptor = os.open(path, os.O_PATH)
                rule = struct.pack(
                    "=Qi", rights & (all_rights if path.is_dir() else all_rights & _FILE_RIGHTS), descriptor
                )
                _call(_libc.syscall, _ADD_RULE, ruleset, _PATH_RULE, rule, 0)
                os.close(descriptor)
        if port is not None:
            _call(_libc.syscall, _ADD_RULE, ruleset, _PORT_RULE, struct.pack("=QQ", _CONNECT_TCP, port), 0)
        return ruleset


def landlock_abi() -> int:
    """Return the kernel's Landlock version, or 0 if Landlock is unavailable."""
    try:
        return _call(_libc.syscall, _CREATE_RULESET, 0, 0, 1)
    except OSError:
        return 0


def _call(function: Callable[..., int], *arguments: int | bytes) -> int:
    result = function(*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _seccomp_filter(allows_tcp: bool) -> bytes:
    """Return a BPF program. Each instruction is (operation, value, label if true, label if false); "" continues."""
    architecture, socket_call, pair_call, mmap_call, truncate_call, *cloning_calls = _ARCHITECTURES[platform.machine()]

    def load_argument(number: int, upper_half: bool = False) -> tuple[int, int, str, str]:
        return _LOAD, 16 + 8 * number + 4 * upper_half, "", ""

    blocks = {
        "start": [
            (_LOAD, 4, "", ""),
            (_EQUAL, architecture, "", "deny"),
            (_LOAD, 0, "", ""),
            (_ANY_BIT, _X32_BIT, "deny", ""),
            (_EQUAL, _IO_URING_SETUP, "deny", ""),  # io_uring can create sockets
            (_EQUAL, truncate_call, "deny", ""),  # Landlock covers it only from ABI 3
            (_EQUAL, mmap_call, "mmap", ""),
            (_EQUAL, _CLONE3, "unknown", ""),  # seccomp cannot read its flags, and callers fall back to clone
            *((_EQUAL, each, "clone", "") for each in cloning_calls),
            (_EQUAL, pair_call, "pair", ""),
            (_EQUAL, socket_call, "socket" if allows_tcp else "deny", "allow"),
        ],
        "socket": [
            load_argument(0),
            (_EQUAL, socket.AF_INET, "", "deny"),  # the proxy listens on IPv4
            load_argument(1),
            (_AND, 0xF, "", ""),
            (_EQUAL, socket.SOCK_STREAM, "", "deny"),
            load_argument(2),
            (_EQUAL, 0, "allow", ""),
            (_EQUAL, socket.IPPROTO_TCP, "allow", "deny"),  # Landlock's TCP rules do not cover MPTCP or SCTP
        ],
        # A datagram socket could send to any other Unix socket.
        "pair": [load_argument(1), (_AND, 0xF, "", ""), (_EQUAL, socket.SOCK_STREAM, "allow", "deny")],
        "clone": [load_argument(0), (_ANY_BIT, namespaces.NEW_USER, "deny", "allow")],
        "mmap": [
            load_argument(2),
            (_ANY_BIT, 2, "", "allow"),  # PROT_WRITE
            load_argument(1, upper_half=True),
            (_EQUAL, 0, "", "no memory"),
            load_argument(1),
            (_ABOVE, _MAPPING_BYTES, "no memory", "allow"),
        ],
        "allow": [(_RETURN, _ALLOW, "", "")],
        "deny": [(_RETURN, _ERRNO | errno.EACCES, "", "")],
        "unknown": [(_RETURN, _ERRNO | errno.ENOSYS, "", "")],
        "no memory": [(_RETURN, _ERRNO | errno.ENOMEM, "", "")],
    }
    starts: dict[str, int] = {}
    instructions: list[tuple[int, int, str, str]] = []
    for label, block in blocks.items():
        starts[label] = len(instructions)
        instructions += block
    return b"".join(
        struct.pack("HBBI", operation, *(starts[label] - index - 1 if label else 0 for label in labels), value)
        for index, (operation, value, *labels) in enumerate(instructions)
    )
