"""Fixtures that boot a clean Debian system of this machine's release, with the binary in root's home directory."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from bundle.downloads import own_release
from tests.install import debian, dist
from tests.install.machine import Machine, machines

ADDRESS = "10.9.0.1"  # the system's address as seen by other hosts
FILE = "/root/orchestr8"


@pytest.fixture(scope="session")
def root_of() -> Callable[[str], Path]:
    """A function that returns the root file system of a Debian release."""
    return debian.root


@pytest.fixture(scope="module")
def machine(root_of: Callable[[str], Path]) -> Iterator[Machine]:
    """A booted system, recreated for each test module."""
    with machines(root_of(own_release()), {"h1": ADDRESS}) as booted:
        booted["h1"].put(dist.built(), FILE)
        yield booted["h1"]
