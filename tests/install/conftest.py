"""A booted Debian of this machine's own release, which has the file in root's home and nothing of it installed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from distribution.downloads import own_release
from tests.install import debian, dist
from tests.install.machine import Machine, machines

ADDRESS = "10.9.0.1"  # of the machine, as its other hosts would know it
FILE = "/root/orchestr8"


def pytest_collection_finish(session: pytest.Session) -> None:
    """The roots are made while other tests run, which mostly wait."""
    if (
        any("root_of" in getattr(item, "fixturenames", ()) for item in session.items)
        and not session.config.option.collectonly
    ):
        debian.begin()


@pytest.fixture(scope="session")
def root_of() -> Callable[[str], Path]:
    """Return a function that gives the root of a Debian release."""
    return debian.root


@pytest.fixture(scope="module")
def machine(root_of: Callable[[str], Path]) -> Iterator[Machine]:
    """Fresh for each module."""
    with machines(root_of(own_release()), {"h1": ADDRESS}) as booted:
        booted["h1"].put(dist.built(), FILE)
        yield booted["h1"]
