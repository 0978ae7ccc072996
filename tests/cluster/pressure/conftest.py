"""Fixtures for node pressure tests: a namespace, and node settings that are reset after each test."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.cluster.api import NODES, Refused, until
from tests.cluster.cluster import Cluster
from tests.cluster.space import Space, space

SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
SetNodes = Callable[..., None]


@pytest.fixture(scope="package")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    with space(shared_cluster.api, "pressure") as namespace:
        yield namespace


@pytest.fixture
def set_nodes(cluster: Cluster) -> Iterator[SetNodes]:
    """Yield a function that replaces spec.nodes of ClusterSettings: ``set_nodes(evictionHard={...})``."""

    def put(**nodes: Any) -> None:
        remove(cluster)
        body = {
            "apiVersion": "orchestr8.io/v1",
            "kind": "ClusterSettings",
            "metadata": {"name": "cluster"},
            "spec": {"nodes": nodes},
        }
        cluster.api.request("POST", SETTINGS, body)

    yield put
    put(evictionPressureTransitionPeriod="1s")  # by default, pressure would block the next test's pods for minutes
    until("no node is under pressure", lambda: _pressures(cluster), holds=lambda pressures: not pressures, seconds=60)
    remove(cluster)


def _pressures(cluster: Cluster) -> list[str]:
    return [
        f"{node['metadata']['name']}: {condition['type']}"
        for node in cluster.api.items(NODES)
        for condition in node["status"]["conditions"]
        if condition["type"].endswith("Pressure") and condition["status"] == "True"
    ]


def remove(cluster: Cluster) -> None:
    try:
        cluster.api.request("DELETE", f"{SETTINGS}/cluster")
    except Refused as error:
        if error.code != 404:
            raise
