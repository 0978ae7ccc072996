"""Helpers that return the collection path of a built-in kind and build a RoleBinding."""

from orchestr8.api import kinds
from orchestr8.master.apiserver.object_client import path_of
from orchestr8.master.apiserver.routes import ResourceTarget


def collection_of(document, namespace="default"):
    kind = kinds.by_name(document["kind"])
    return path_of(ResourceTarget(kind, namespace if kind.namespaced else ""))


def role_binding(user, role):
    return {
        "kind": "RoleBinding",
        "metadata": {"name": f"{user}-{role}"},
        "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": user}],
    }
