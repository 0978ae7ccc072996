"""A context manager that breaks Podman on one host."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.cluster.lab import Host


@contextmanager
def broken_podman(host: Host) -> Iterator[None]:
    """Replace podman, only on this host, with a program that fails."""
    host.run(["mount", "--bind", "/bin/false", "/usr/bin/podman"])
    try:
        yield
    finally:
        host.run(["umount", "--lazy", "/usr/bin/podman"])
