"""The users of the dashboard tests: "admin", "member" (who can edit one namespace) and "viewer"."""

from __future__ import annotations

from orchestr8.util.dashboard_urls import page_address
from tests.cluster.api import Api
from tests.cluster.cluster import ORCHESTR8, Cluster

SHOP = "shop"
KUBECONFIG_OPTIONS = {"admin": (), "member": ("--user", "member"), "viewer": ("--viewer", "viewer")}
MEMBER_BINDING = {
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "kind": "RoleBinding",
    "metadata": {"name": "member"},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
    "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "member"}],
}


def new_user(cluster: Cluster, name: str) -> Api:
    """Return the client of a certificate user who has no role yet."""
    file = cluster.lab.directory / f"{name}.kubeconfig"
    cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--user", name, "-o", str(file)])
    return Api(cluster.inside, file)


def login_link(api: Api, server: str, page: str = "") -> str:
    """Return a link that logs the user of ``api`` in at ``server``, and opens ``page``, which may have a query."""
    code = api.request("POST", "/orchestr8/v1/session/link", timeout_seconds=20)["code"]
    return f"{page_address(server)}{page}{'&' if '?' in page else '?'}login={code}"
