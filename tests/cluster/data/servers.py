"""Fixtures for real backup targets that the hosts of the shared cluster can reach."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.cluster import Cluster
from tests.support.backup.servers import Garage, Sshd


@pytest.fixture
def garage(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Garage]:
    with Garage(tmp_path_factory.mktemp("garage"), cluster.lab) as server:
        yield server


@pytest.fixture
def sshd(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with Sshd(tmp_path_factory.mktemp("sshd"), cluster.lab) as server:
        yield server
