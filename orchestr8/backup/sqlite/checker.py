"""Checks the SQLite database `db` in the working directory, and prints a verdict and its reason. Run as a script.

The files are a pod's, so the process confines itself before SQLite reads them. The worker's unit cannot change users,
so it stays root but drops every capability. seccomp leaves it no sockets, signals or programs, and once the database
is open, no way to open another file. Until then Landlock, if the kernel has it, limits it to the directory.

It imports only the standard library, which keeps its start fast. Sources: capset(2), seccomp(2), landlock(7).
"""

from __future__ import annotations

import ctypes
import errno
import os
import resource
import sqlite3
import struct
import sys
from collections.abc import Iterable
from pathlib import Path

SOUND, CORRUPT, UNCHECKED = "sound", "corrupt", "unchecked"
DATABASE = "db"
_MEMORY_BYTES = 512 << 20
_JOURNAL_MAGIC = b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7"
_RESERVED_OFFSET, _RESERVED_BY_CIPHERS = 20, 16  # bytes at the end of each page, which hold at least a nonce

MACHINES = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}  # their audit architectures
# The numbers of the system calls, in the order of MACHINES.
CHECKING_CALLS = {
    "brk": (12, 214),
    "close": (3, 57),
    "exit_group": (231, 94),
    "fstat": (5, 80),
    "mmap": (9, 222),
    "mremap": (25, 216),
    "munmap": (11, 215),
    "newfstatat": (262, 79),
    "pread64": (17, 67),
    "write": (1, 64),
}
OPENING_CALLS = {
    "fdatasync": (75, 83),
    "fsync": (74, 82),
    "ftruncate": (77, 46),
    "getcwd": (79, 17),
    "getpid": (39, 172),
    "lstat": (6, None),
    "openat": (257, 56),
    "prctl": (157, 167),
    "pwrite64": (18, 68),
    "stat": (4, None),
}
_SET_SECCOMP, _SET_NO_NEW_PRIVS, _FILTER_MODE, _CAPABILITY_VERSION = 22, 38, 2, 0x20080522
_LOAD, _EQUAL, _RETURN, _ALLOW, _DENY = 0x20, 0x15, 0x06, 0x7FFF0000, 0x50000 | errno.EPERM
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF, _PATH_RULE = 444, 445, 446, 1
_ALL_RIGHTS, _FILE_RIGHTS = (1 << 13) - 1, 2 | 4 | 1 << 8  # of Landlock's first version; write, read and create

_libc = ctypes.CDLL(None, use_errno=True)


def drop_privileges(cpu_seconds: int) -> None:
    resource.setrlimit(resource.RLIMIT_AS, (_MEMORY_BYTES, _MEMORY_BYTES))
    resource.setrlimit(resource.RLIMIT_CPU, (cpu_seconds, cpu_seconds))  # this also applies if the worker is killed
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    _call("prctl", _SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    _call("capset", struct.pack("Ii", _CAPABILITY_VERSION, 0), bytes(24))
    try:
        ruleset = _call("syscall", _CREATE_RULESET, struct.pack("Q", _ALL_RIGHTS), 8, 0)
    except OSError:
        pass  # Raspberry Pi OS, for example, has no Landlock
    else:
        _call("syscall", _ADD_RULE, ruleset, _PATH_RULE, struct.pack("=Qi", _FILE_RIGHTS, os.open(".", os.O_PATH)), 0)
        _call("syscall", _RESTRICT_SELF, ruleset, 0)
    allow_only([*CHECKING_CALLS.values(), *OPENING_CALLS.values()])


def allow_only(calls: Iterable[tuple[int, int | None]], machine: str = os.uname().machine) -> None:
    code = [(_LOAD, 0, 0, 4), (_EQUAL, 1, 0, MACHINES[machine]), (_RETURN, 0, 0, _DENY), (_LOAD, 0, 0, 0)]
    for numbers in calls:
        if (number := numbers[list(MACHINES).index(machine)]) is not None:
            code += [(_EQUAL, 0, 1, number), (_RETURN, 0, 0, _ALLOW)]
    code.append((_RETURN, 0, 0, _DENY))
    instructions = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in code))
    _call("prctl", _SET_SECCOMP, _FILTER_MODE, struct.pack("HP", len(code), ctypes.addressof(instructions)), 0, 0)


def _call(function: str, *arguments: int | bytes) -> int:
    result: int = _libc[function](*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _read(name: str, offset: int, length: int) -> bytes:
    """Read a part of a file, which may be missing. A negative offset counts from its end."""
    if not Path(name).exists():
        return b""
    size = Path(name).stat().st_size
    return os.pread(os.open(name, os.O_RDONLY), length, offset if offset >= 0 else max(size + offset, 0))


def _check() -> tuple[str, str]:
    # Such a journal names another file anywhere on the host, which SQLite would open and delete.
    if _read(f"{DATABASE}-journal", -len(_JOURNAL_MAGIC), len(_JOURNAL_MAGIC)) == _JOURNAL_MAGIC:
        return UNCHECKED, "its transaction spans several databases"
    may_be_encrypted = sum(_read(DATABASE, _RESERVED_OFFSET, 1)) >= _RESERVED_BY_CIPHERS
    try:
        database = sqlite3.connect(f"file:{DATABASE}?vfs=unix-none", uri=True, isolation_level=None)
        database.text_factory = lambda text: text.decode(errors="replace")
        for setting in ("locking_mode=exclusive", "temp_store=memory", "ignore_check_constraints=on"):
            database.execute(f"pragma {setting}").fetchall()
        database.execute("begin")
        database.execute("pragma schema_version").fetchall()  # this recovers the WAL or journal, but parses no SQL
        allow_only(CHECKING_CALLS.values())
        (result,) = database.execute("pragma integrity_check(1)").fetchone()
    except sqlite3.DatabaseError as error:
        result = str(error)
        # SQLite also calls a schema malformed if a newer version or an extension wrote it.
        is_unknown_schema = result.startswith("malformed database schema") and "invalid rootpage" not in result
        if getattr(error, "sqlite_errorcode", 0) & 0xFF != sqlite3.SQLITE_CORRUPT or is_unknown_schema:
            return UNCHECKED, result
    except MemoryError:
        return UNCHECKED, "it needs too much memory"
    if result == "ok":
        return SOUND, ""
    return (UNCHECKED, "it may be encrypted") if may_be_encrypted else (CORRUPT, result.rpartition("***\n")[2])


if __name__ == "__main__":
    drop_privileges(int(sys.argv[1]))
    os.write(1, " ".join(_check()).encode(errors="replace")[:1000])
    os._exit(0)
