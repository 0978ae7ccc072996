"""Fixtures for the tests of backups, snapshots and the trash."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.space import Space
from tests.cluster.space import space as new_space
from tests.support.backup.servers import Garage, Sshd


@pytest.fixture
def space(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Space]:
    """Yield a namespace that is named after the test module, because trash entries outlive their namespace."""
    with new_space(cluster.api, request.path.stem.removeprefix("test_")) as namespace:
        yield namespace


@pytest.fixture
def sshd(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with Sshd(tmp_path_factory.mktemp("sshd"), cluster.lab) as server:
        yield server


@pytest.fixture
def s3(cluster: Cluster, garage: Garage) -> Iterator[Garage]:
    """Yield a real S3 server that is the cluster's backup target."""
    keys = [f"--from-literal={name}={value}" for name, value in garage.credentials.items()]
    cluster.kubectl("create", "secret", "generic", "s3-keys", "-n", "kube-system", *keys)
    cluster.cli("backup", "target", "set", garage.address, "--secret=s3-keys")
    yield garage
    cluster.repair()
    cluster.cli("backup", "target", "remove")
    cluster.kubectl("delete", "secret", "s3-keys", "-n", "kube-system")
