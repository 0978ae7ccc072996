"""Which libraries an image sorts text with, and which containers run PostgreSQL."""

from __future__ import annotations

import os
import subprocess

import pytest

from orchestr8.applications.c_library import SCRIPT, describe_libraries
from orchestr8.applications.followed_images import runs_postgres

DEBIAN = "GNU C Library (Debian GLIBC 2.36-9+deb12u{}) stable release version 2.36.\nglibc 2.36\n"


def test_the_script_finds_this_hosts_library_with_only_a_shell():
    output = subprocess.run(
        ["/bin/sh", "-c", SCRIPT], env={"PATH": "/none"}, capture_output=True, text=True, check=True
    )
    assert describe_libraries(output.stdout).split(" and ")[0] == os.confstr("CS_GNU_LIBC_VERSION")


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (DEBIAN.format(4), "glibc 2.36"),
        (f"/usr/lib/libicuuc.so.72\n/usr/lib/libicuuc.so.72.1\n{DEBIAN.format(13)}", "glibc 2.36 and ICU 72"),
        ("/lib/ld-musl-aarch64.so.1\n/usr/lib/libicuuc.so.76\nsh: getconf: not found", "musl and ICU 76"),
        ("/usr/lib/libicuuc.so.76\n", ""),
    ],
)
def test_libraries(output, expected):
    assert describe_libraries(output) == expected


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({"image": "docker.io/postgis/postgis:17-3.5@sha256:0"}, True),
        ({"image": "example.org/search:1", "volumeMounts": [{"mountPath": "/var/lib/postgresql/data"}]}, True),
        ({"image": "example.org/search:1", "env": [{"name": "PGDATA", "value": "/srv"}]}, True),
        ({"image": "mariadb:11.4", "env": [{"name": "POSTGRES_PASSWORD"}]}, False),
    ],
)
def test_servers(container, expected):
    assert runs_postgres({"metadata": {}}, container) == expected
