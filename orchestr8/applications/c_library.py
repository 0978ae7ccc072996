"""Identify the libraries with which a PostgreSQL image sorts text. Pure.

An index is in the order of the library that built it. With another one, queries miss rows and unique keys repeat,
without any error. A tag such as postgres:17 changes its base system, and with that these libraries.
"""

from __future__ import annotations

import re

from orchestr8.api.images.inspection import inspection_pods
from orchestr8.applications.objects import Document

# It needs only a shell, because minimal images lack other programs. glibc prints its version when it is executed.
SCRIPT = """
for f in /lib/ld-musl-* /usr/lib*/libicuuc.so.* /usr/lib/*/libicuuc.so.*; do [ -e "$f" ] && echo "$f"; done
for f in /lib*/libc.so.6 /lib/*/libc.so.6 /usr/lib*/libc.so.6 /usr/lib/*/libc.so.6; do [ -x "$f" ] && "$f"; done
getconf GNU_LIBC_VERSION
exit 0
"""
_NOBODY = 65_534


def probe_pod(images: dict[str, str], spec: Document) -> Document:
    """Return a pod that runs SCRIPT in each image, by container name. It has no volumes, variables or token."""
    pod = next(inspection_pods([(each, "IfNotPresent") for each in images.values()], {}, spec))
    for name, container in zip(images, pod["spec"]["containers"], strict=True):
        container |= {"name": name, "command": ["/bin/sh", "-c", SCRIPT]}
    pod["spec"]["securityContext"] = {"runAsUser": _NOBODY}
    return pod | {"metadata": {"generateName": "compare-libraries-"}}


def describe_libraries(output: str) -> str:
    """Return a text such as "glibc 2.36 and ICU 72" for the output of SCRIPT, or "" if it shows no C library.

    Every version of musl sorts by bytes, so its version does not matter.
    """
    libraries = [f"glibc {each}" for each in re.findall(r"(?:release version|glibc) (\d{1,3}\.\d{1,3})", output)]
    libraries += ["musl"] * ("/ld-musl-" in output)
    icu = [f"ICU {each}" for each in re.findall(r"libicuuc\.so\.(\d{1,4})", output)]
    return " and ".join([*sorted(set(libraries)), *sorted(set(icu))][:4]) if libraries else ""
