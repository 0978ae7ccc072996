"""The HAProxy of each supported Debian release, which runs on a host of either release without being installed.

    python -m tests.support.haproxy_releases RELEASE DIRECTORY

downloads and unpacks it. With ``O8_HAPROXY=RELEASE``, the tests use ``.tmp/haproxy-RELEASE`` instead of the host's.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from bundle.build_support import SOURCE, BuildError, Cache, run
from bundle.downloads import debian_packages
from orchestr8.release.manifest import own_architecture
from orchestr8.util.trees import remove_tree, temporary_directory


class Release(NamedTuple):
    """``branch`` is the first two numbers of HAProxy's version. ``libraries`` are the names of packages."""

    branch: str
    libraries: tuple[str, ...]


_COMMON_LIBRARIES = ("libc6", "libcrypt1", "libgcc-s1", "libpcre2-8-0", "libstdc++6", "libzstd1")
RELEASES = {
    "bookworm": Release(
        "2.6",
        (
            *("libcap2", "libgcrypt20", "libgpg-error0", "liblua5.3-0", "liblz4-1", "liblzma5"),
            *("libopentracing-c-wrapper0", "libopentracing1", "libssl3", "libsystemd0"),
        ),
    ),
    "trixie": Release(
        "3.0",
        ("libjemalloc2", "liblua5.4-0", "libopentracing-c-wrapper0t64", "libopentracing1", "libssl3t64", "zlib1g"),
    ),
}
_BINARY = "usr/sbin/haproxy"


@dataclass(frozen=True)
class Haproxy:
    """A binary and the command that loads it. The host's binary needs no loader, and may be of any branch."""

    binary: Path
    loader: tuple[str, ...] = ()
    branch: str | None = None

    def write_launcher(self, directory: Path, **environment: str) -> None:
        """Write a script named ``haproxy`` that runs the binary with these additional variables."""
        exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in environment.items())
        command = shlex.join([*self.loader, str(self.binary)])
        (directory / "haproxy").write_text(f'#!/bin/sh\n{exports}exec {command} "$@"\n')
        (directory / "haproxy").chmod(0o755)


def selected_haproxy() -> Haproxy:
    """Return the HAProxy that ``O8_HAPROXY`` names, or the host's."""
    if not (release := os.environ.get("O8_HAPROXY")):
        return Haproxy(Path("/", _BINARY))
    assert release in RELEASES, f"O8_HAPROXY is {release!r}: set it to {' or '.join(RELEASES)}"
    root = SOURCE / f".tmp/haproxy-{release}"
    assert (root / _BINARY).exists(), f"the HAProxy of {release} is missing: run `make .tmp/haproxy-{release}`"
    return Haproxy(root / _BINARY, _loader_command(root), RELEASES[release].branch)


def unpack_release(release: str, directory: Path) -> None:
    """Fill ``directory``, which appears only when it is complete. Raise BuildError."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    with temporary_directory(f"{directory.name}.", directory.parent.resolve()) as scratch:
        root, names = scratch / "root", ["haproxy", *_COMMON_LIBRARIES, *RELEASES[release].libraries]
        for package in debian_packages(Cache(scratch, scratch), release, own_architecture(), names):
            run("dpkg-deb", "--extract", package, root)
        # The loader falls back to the host's libraries, so an incomplete list would work on some hosts only.
        loaded = re.findall(r"=> (/\S+)", run(*_loader_command(root), "--list", root / _BINARY))
        if missing := [each for each in loaded if not Path(each).is_relative_to(root)]:
            raise BuildError(f"the HAProxy of {release} also needs {', '.join(missing)}: add the packages to RELEASES")
        if (directory / _BINARY).exists():
            remove_tree(directory)
        root.rename(directory)


def _loader_command(root: Path) -> tuple[str, ...]:
    """Return the command that runs a program with the libraries in ``root``. The host's glibc may be too old."""
    directories = [*root.glob("lib/*-linux-gnu"), *root.glob("usr/lib/*-linux-gnu")]
    (loader,) = (each for directory in directories for each in directory.glob("ld-linux-*"))
    return str(loader), "--library-path", ":".join(map(str, directories))


def main() -> None:
    parser = argparse.ArgumentParser(description="Download and unpack the HAProxy of a Debian release.")
    parser.add_argument("release", choices=RELEASES)
    parser.add_argument("directory", type=Path)
    arguments = parser.parse_args()
    try:
        unpack_release(arguments.release, arguments.directory)
    except BuildError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
