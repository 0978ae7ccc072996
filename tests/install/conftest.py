"""A booted Debian of this machine's own release, on which the program is there but nothing of it set up or running."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.install import from_source
from tests.install.machine import Machine, machines

ADDRESS = "10.9.0.1"  # of the machine, as its other hosts would know it


def pytest_collection_finish(session: pytest.Session) -> None:
    """The roots are made while other tests run, which mostly wait."""
    if (
        any("root_of" in getattr(item, "fixturenames", ()) for item in session.items)
        and not session.config.option.collectonly
    ):
        from_source.begin()


@pytest.fixture(scope="session")
def root_of() -> Callable[[str], Path]:
    """Return a function that gives the installed root of a Debian release."""
    return from_source.installed


@pytest.fixture(scope="module")
def machine(root_of: Callable[[str], Path]) -> Iterator[Machine]:
    """Fresh for each module."""
    with machines(root_of(from_source.own_release()), {"h1": ADDRESS}) as booted:
        yield booted["h1"]
