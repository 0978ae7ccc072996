"""Fixtures for the fault tests: three real masters and a worker, repaired after each test."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

import pytest

from tests.cluster.conftest import FAILED
from tests.cluster.faults.masters import NAMES, WORKERS, FaultyMasters
from tests.cluster.lab import Lab


@pytest.fixture(scope="package")
def shared_masters(session_lab_of: Callable[..., AbstractContextManager[Lab]]) -> Iterator[FaultyMasters]:
    with session_lab_of(*NAMES, *WORKERS) as lab, FaultyMasters(lab) as masters:
        masters.start_masters()
        masters.start_workers()
        yield masters


@pytest.fixture
def masters(shared_masters: FaultyMasters, request: pytest.FixtureRequest) -> Iterator[FaultyMasters]:
    yield shared_masters
    if request.node.stash.get(FAILED, False):
        print(f"what the processes said last:\n{shared_masters.logs()}", file=sys.stderr)
    shared_masters.repair()
