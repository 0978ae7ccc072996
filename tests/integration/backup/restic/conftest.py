from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.backup.servers import RESTIC, Garage
from tests.support.units.restrictions import restricted_path


@pytest.fixture(autouse=True)
def restic_on_path(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Run restic with the restrictions of the worker's unit."""
    monkeypatch.setenv("PATH", restricted_path(RESTIC, tmp_path_factory.mktemp("bin")))
    monkeypatch.setenv("NO_PROXY", "*")


@pytest.fixture
def garage(tmp_path: Path) -> Iterator[Garage]:
    with Garage(tmp_path / "garage") as server:
        yield server
