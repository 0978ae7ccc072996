"""A namespace with one pod for third-party monitoring tools to observe."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.api import is_live
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.space import Space, space

_SHOP = (
    "echo 'order 1 taken'; echo 'order 2 lost' >&2; echo 'shop_orders_total 2' >/tmp/metrics.txt;"
    "httpd -p 8080 -h /tmp; dd if=/dev/zero of=/dev/shm/held bs=1M count=20 2>/dev/null; while :; do :; done"
)


@pytest.fixture(scope="package")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Run the pod "shop" on w1. It logs two lines, serves a metric, uses 20 MiB, is throttled and has a claim."""
    with space(shared_cluster.api, "monitoring") as namespace:
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        shop = container(
            _SHOP,
            ports=[{"name": "metrics", "containerPort": 8080}],
            resources={"limits": {"cpu": "20m", "memory": "64Mi"}},
            volumeMounts=[{"name": "data", "mountPath": "/data"}],
        )
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        namespace.create(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim},
            pod("shop", shop, volumes=volumes, nodeSelector={"kubernetes.io/hostname": "w1"}),
        )
        namespace.pod_when("shop", "runs", is_live)
        yield namespace
