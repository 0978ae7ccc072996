"""The client fixtures of tests/cluster/clients/, with a namespace per test that is deleted in the background.

These tests do not cover namespace deletion, and waiting for it would take longer than the tests themselves.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.clients.conftest import cli, kubectl
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.lab.inside import entered

__all__ = ["cli", "kubectl"]


@pytest.fixture
def namespace(shared_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[str]:
    """Create a namespace named after the test. The test and its clients run on the segment, outside the hosts."""
    name = request.node.name.removeprefix("test_").replace("_", "-").replace("[", "-").rstrip("]")[-50:].strip("-")
    kubectl = Program("kubectl", shared_cluster.kubeconfig, tmp_path)
    with entered(shared_cluster.lab.segment):
        kubectl("apply", "-f", "-", stdin=f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}\n")
        yield name
        kubectl("delete", "namespace", name, "--wait=false")
