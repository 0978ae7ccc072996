"""Helpers that grant read access to the user ann and impersonate her."""

from __future__ import annotations

RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces/default"
ANN = {"impersonate_user": "ann"}


async def allow_ann(api, group, *resources):
    name = {"name": resources[0]}
    rule = {"apiGroups": [group], "resources": resources, "verbs": ["get", "list"]}
    await api.request("POST", f"{RBAC}/roles", {"metadata": name, "rules": [rule]})
    binding = {"metadata": name, "roleRef": {"kind": "Role", **name}, "subjects": [{"kind": "User", "name": "ann"}]}
    await api.request("POST", f"{RBAC}/rolebindings", binding)
