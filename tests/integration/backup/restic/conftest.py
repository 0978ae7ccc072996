from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.backup.servers import RESTIC, Garage


@pytest.fixture(autouse=True)
def restic_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("NO_PROXY", "*")


@pytest.fixture
def garage(tmp_path: Path) -> Iterator[Garage]:
    with Garage(tmp_path / "garage") as server:
        yield server
