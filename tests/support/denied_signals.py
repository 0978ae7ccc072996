"""Run a program that may not send signals: ``python denied_signals.py all|NUMBER PROGRAM ...``.

A seccomp filter makes the system calls fail with EACCES, as they do under an AppArmor profile that allows no signals.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import struct
import sys

# For kill, tkill and tgkill: the number of the system call, and which of its arguments is the signal.
_CALLS = {"x86_64": ((62, 1), (200, 1), (234, 2)), "aarch64": ((129, 1), (130, 1), (131, 2))}
_LOAD, _JUMP_IF_EQUAL, _JUMP_IF_AT_LEAST, _RETURN = 0x20, 0x15, 0x35, 0x06
_ALLOW, _DENY = 0x7FFF0000, 0x00050000 | errno.EACCES
_SET_NO_NEW_PRIVS, _SET_SECCOMP, _MODE_FILTER = 38, 22, 2


def deny(which: str) -> None:
    matches = (_JUMP_IF_AT_LEAST, 0, 1, 0) if which == "all" else (_JUMP_IF_EQUAL, 0, 1, int(which))
    steps = []
    for number, position in _CALLS[platform.machine()]:
        steps += [(_LOAD, 0, 0, 0), (_JUMP_IF_EQUAL, 0, 3, number), (_LOAD, 0, 0, 16 + 8 * position)]
        steps += [matches, (_RETURN, 0, 0, _DENY)]
    steps.append((_RETURN, 0, 0, _ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    prctl, zero = ctypes.CDLL(None, use_errno=True).prctl, ctypes.c_ulong(0)
    if prctl(_SET_NO_NEW_PRIVS, ctypes.c_ulong(1), zero, zero, zero) or prctl(_SET_SECCOMP, _MODE_FILTER, program):
        raise OSError(ctypes.get_errno(), "the filter cannot be installed")


if __name__ == "__main__":
    deny(sys.argv[1])
    os.execvp(sys.argv[2], sys.argv[2:])
