"""Fixtures for client tests: kubectl and our CLI on the shared cluster, with a namespace per test."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.clients.programs import Program, kubeconfig_of
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab.inside import entered
from tests.cluster.space import Space

_case_numbers = itertools.count(1)


@pytest.fixture(scope="package")
def viewer_kubeconfig(shared_cluster: Cluster) -> Path:
    """Return the kubeconfig of a user who can read everything except Secrets."""
    file = shared_cluster.lab.directory / "viewer.kubeconfig"
    file.write_text(shared_cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--viewer=vera"]).stdout)
    return file


@pytest.fixture
def namespace(shared_cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[str]:
    """Create a namespace named after the test, and delete it in the background afterwards.

    Clients run on the lab's network segment, outside the hosts.
    """
    name = request.node.name.removeprefix("test_").replace("_", "-").split("[")[0][:46].strip("-")
    if hasattr(request.node, "callspec"):  # the namespace of the previous case may still be terminating
        name += f"-{next(_case_numbers)}"
    shared_cluster.api.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}}, timeout_seconds=60)
    space = Space(shared_cluster.api, name)
    until(
        "the controllers have created the namespace's default objects",
        lambda: space.get("ServiceAccount", "default") and space.get("ConfigMap", "kube-root-ca.crt"),
        holds=bool,
    )
    with entered(shared_cluster.lab.segment):
        yield name
    shared_cluster.api.request("DELETE", f"/api/v1/namespaces/{name}")


@pytest.fixture
def kubectl(shared_cluster: Cluster, namespace: str, tmp_path: Path) -> Program:
    """Return kubectl, run as the administrator."""
    kubeconfig = kubeconfig_of(shared_cluster.kubeconfig, namespace, tmp_path / "admin.kubeconfig")
    return Program("kubectl", kubeconfig, tmp_path, namespace)


@pytest.fixture
def cli(kubectl: Program) -> Program:
    """Return our CLI, run as the same user and in the same namespace as ``kubectl``."""
    return Program("orchestr8", kubectl.kubeconfig, kubectl.home, kubectl.namespace)
