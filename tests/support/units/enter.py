"""Run as `enter.py CAPABILITIES NO_NEW_PRIVILEGES FILTERS COMMAND...`. It imports little, so that it starts fast."""

import ctypes
import os
import struct
import sys

_SET_SECCOMP, _CAPBSET_READ, _CAPBSET_DROP, _SET_NO_NEW_PRIVS, _FILTER_MODE = 22, 23, 24, 38, 2
_libc = ctypes.CDLL(None, use_errno=True)


def _prctl(*arguments: int | bytes) -> int:
    return _libc.prctl(*(each if isinstance(each, bytes) else ctypes.c_ulong(each) for each in (*arguments, 0, 0, 0)))


def main(capabilities: str, no_new_privileges: str, filters: str, *command: str) -> None:
    for number in range(64):
        if not int(capabilities) >> number & 1 and _prctl(_CAPBSET_READ, number) == 1:
            assert _prctl(_CAPBSET_DROP, number) == 0
    if no_new_privileges == "yes":
        assert _prctl(_SET_NO_NEW_PRIVS, 1, 0) == 0
    for code in map(bytes.fromhex, filters.split(",")):
        instructions = ctypes.create_string_buffer(code)
        program = struct.pack("HP", len(code) // 8, ctypes.addressof(instructions))
        assert _prctl(_SET_SECCOMP, _FILTER_MODE, program) == 0
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
