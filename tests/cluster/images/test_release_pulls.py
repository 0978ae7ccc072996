"""`deploy` does not repeat a pull error whose cause has been fixed."""

from __future__ import annotations

import pytest

from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images.conftest import PLAIN, Settings
from tests.cluster.images.helpers import INSECURE
from tests.cluster.space import Space


@pytest.mark.usefixtures("registry")
def test_deploy_pulls_again_once_the_registry_is_insecure(cluster: Cluster, here: Space, settings: Settings) -> None:
    def deploy() -> str:
        options = f"--image {PLAIN}/public/busybox:latest -n {here.name} --release-command 'exit 3'"
        return cluster.lab.outside(["sh", "-c", f"! KUBECONFIG={cluster.kubeconfig} {ORCHESTR8} deploy {options} 2>&1"])

    assert "for a registry without TLS, set `insecure`" in deploy()
    settings.set(registries=[INSECURE])
    assert "the release command failed: it exited with code 3" in deploy()
