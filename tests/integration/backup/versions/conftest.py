from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.support.backup.minio_server import MinioServer
from tests.support.backup.servers import RESTIC


@pytest.fixture(scope="package")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MinioServer]:
    with MinioServer(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(autouse=True)
def restic_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("NO_PROXY", "*")
