"""Tests of RBAC as administrators use it: a user certificate, roles and bindings created with kubectl."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.cluster.clients.programs import Program, kubeconfig_of
from tests.cluster.cluster import ORCHESTR8, Cluster


@pytest.fixture
def jo(shared_cluster: Cluster, kubectl: Program) -> Program:
    """Return kubectl, run as a user in the group dev in the same namespace."""
    file = kubectl.home / "jo.yaml"
    file.write_text(shared_cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--user=jo", "--group=dev"]).stdout)
    return replace(kubectl, kubeconfig=kubeconfig_of(file, kubectl.namespace, kubectl.home / "jo.kubeconfig"))


def test_role_binding_grants_and_revokes_permissions(kubectl: Program, jo: Program) -> None:
    assert "forbidden" in jo("create", "configmap", "c", code=1).stderr.lower()
    kubectl("create", "rolebinding", "dev", "--clusterrole=edit", "--group=dev")
    jo("create", "configmap", "c")
    assert "forbidden" in jo("get", "pods", "-n", "kube-system", code=1).stderr.lower()
    assert "forbidden" in jo("create", "rolebinding", "more", "--clusterrole=admin", "--user=jo", code=1).stderr.lower()
    kubectl("delete", "rolebinding", "dev")
    assert "forbidden" in jo("get", "configmap", "c", code=1).stderr.lower()


def test_create_role_and_auth_reconcile(kubectl: Program, jo: Program) -> None:
    kubectl("create", "role", "reader", "--verb=get,list", "--resource=configmaps,deployments.apps")
    kubectl("create", "rolebinding", "readers", "--role=reader", "--user=tom")
    bound = kubectl.out("get", "rolebinding", "readers", "-o", "yaml").replace("name: tom", "name: jo")
    result = kubectl("auth", "reconcile", "-f", "-", stdin=bound)
    assert "reconciled" in result.stdout + result.stderr
    printed = kubectl.out("get", "rolebindings", "-o", "wide")
    assert "Role/reader" in printed and "tom, jo" in printed
    assert jo.out("auth", "can-i", "list", "deployments") == "yes"


def test_default_roles_exist_and_are_restored(kubectl: Program) -> None:
    existing = kubectl.out("get", "clusterroles", "-o", "name")
    assert {"view", "edit", "admin", "cluster-admin"} <= {name.rpartition("/")[2] for name in existing.split()}
    kubectl("delete", "clusterrole", "system:auth-delegator")
    kubectl("wait", "--for=create", "clusterrole/system:auth-delegator", "--timeout=30s")
