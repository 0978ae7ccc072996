"""A namespace on the shared cluster for all pod tests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.space import Space, space


@pytest.fixture(scope="package")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    with space(shared_cluster.api, "node-pods") as namespace:
        yield namespace
