"""Builders of problems and waiting pods, and a helper that grants permissions."""

from __future__ import annotations

from orchestr8.problems import Problem
from tests.support.problems.listing import OWNED, made

RBAC = "/apis/rbac.authorization.k8s.io/v1"


def problem(hurts, reason="Odd", **more):
    return Problem(reason=reason, cause="it is odd", hurts=hurts, remedy="wait", **more)


def waiting_pod(name, reason, metadata=OWNED):
    status = {"phase": "Pending", "containerStatuses": [{"name": "c", "state": {"waiting": {"reason": reason}}}]}
    return made("Pod", name, metadata, spec={"nodeName": "w1"}, status=status)


async def grant(api, user, namespace, *rules):
    named = {"metadata": {"name": user}}
    await api.request("POST", f"{RBAC}/namespaces/{namespace}/roles", {**named, "rules": rules})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": user}
    binding = {**named, "roleRef": role, "subjects": [{"kind": "User", "name": user}]}
    await api.request("POST", f"{RBAC}/namespaces/{namespace}/rolebindings", binding)
