"""The client fixtures of tests/cluster/clients/."""

from tests.cluster.clients.conftest import cli, kubectl, namespace

__all__ = ["cli", "kubectl", "namespace"]
