"""Shared configuration of the unit tests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext

import pytest

from tests.support.program_guard import only_base_programs


@pytest.fixture(scope="package", autouse=True)
def base_programs(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """On a lab's host, the system tests repeat the runtime's contract tests with the real Podman."""
    is_system_test = pytestconfig.getoption("--on-lab-host")
    with nullcontext() if is_system_test else only_base_programs(tmp_path_factory.getbasetemp()):
        yield
