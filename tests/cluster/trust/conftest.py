"""A namespace on the shared cluster in which each worker runs a pod that holds a marker."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.api import is_live
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.space import Space, space
from tests.cluster.trust.attempts import marker
from tests.cluster.volumes.objects import mount, secret

# Serve the Secret's value at /value on port 8080.
_SERVE = "httpd -f -p 8080 -h /secret & trap 'exit 0' TERM; wait"


@pytest.fixture(scope="package")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Run the pods ``on-w1`` and ``on-w2``. Each logs a marker, and mounts a Secret of its name with another."""
    with space(shared_cluster.api, "trust") as namespace:
        for worker in shared_cluster.workers:
            name = f"on-{worker.name}"
            main = container(f"echo {marker('log')}; {_SERVE}", volumeMounts=[mount("secret", "/secret")])
            volume = {"name": "secret", "secret": {"secretName": name}}
            namespace.create(secret(name, value=marker(name)), pod(name, main, volumes=[volume], nodeName=worker.name))
        for worker in shared_cluster.workers:
            namespace.pod_when(f"on-{worker.name}", "runs", is_live)
        yield namespace
