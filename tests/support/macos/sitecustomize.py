"""Hides the functions, constants and files that only Linux has."""

import errno
import importlib
import os
import re
import sys

_LINUX_ONLY = {
    "os": r"memfd_.*|MFD_.*|pidfd_.*|P_PIDFD|O_(PATH|TMPFILE|DIRECT|NOATIME)|.*xattr|fdatasync|pipe2|posix_f.*|waitid"
    r"|sched_.etaffinity|splice|copy_file_range|eventfd.*|.etres[ug]id|getrandom|unshare|setns|CLONE_.*",
    "socket": r"SOCK_(CLOEXEC|NONBLOCK)|TCP_(KEEPIDLE|USER_TIMEOUT|INFO|CORK|QUICKACK)|SO_(PEERCRED|MARK|BINDTODEVICE)"
    r"|AF_(NETLINK|PACKET)|MSG_MORE",
    "signal": r"pidfd_.*|SIGRT.*|SIGPWR|sigtimedwait|sigwaitinfo",
    "time": r"CLOCK_(BOOTTIME|TAI)",
    "resource": r"prlimit",
    "fcntl": r"F_.ETPIPE_SZ|F_.*SEAL.*|FICLONE.*",
}


def _hide_files(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and re.match(r"/(proc|sys)\b|.*/os-release", str(arguments[0])):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


if sys.platform == "linux":
    # On import, these choose parts that a real Mac has and this kernel lacks.
    for library in ("trio", "ctypes", "urllib.request", "uuid", "zoneinfo"):
        importlib.import_module(library)
    for name, pattern in _LINUX_ONLY.items():
        module = importlib.import_module(name)
        for attribute in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, attribute)
    importlib.reload(importlib.import_module("tempfile"))  # it has already found O_TMPFILE
    sys.platform = "darwin"
    sys.addaudithook(_hide_files)
