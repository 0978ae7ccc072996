"""Shared configuration of the unit tests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.program_guard import only_base_programs


@pytest.fixture(scope="package", autouse=True)
def base_programs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with only_base_programs(tmp_path_factory.getbasetemp()):
        yield
