"""Service accounts with cluster-wide permissions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.cluster.space import Object, Space

_GROUP = "rbac.authorization.k8s.io"
_ROLES, _BINDINGS = f"/apis/{_GROUP}/v1/clusterroles", f"/apis/{_GROUP}/v1/clusterrolebindings"


@contextmanager
def account(here: Space, name: str, *rules: Object) -> Iterator[None]:
    """Create the service account ``name``, and grant it these rules for the duration of the block."""
    named = {"metadata": {"name": name}}
    role = {"apiGroup": _GROUP, "kind": "ClusterRole", "name": name}
    subject = {"kind": "ServiceAccount", "name": name, "namespace": here.name}
    here.create({"kind": "ServiceAccount", **named})
    here.api.request("POST", _ROLES, {**named, "rules": rules}, timeout_seconds=30)
    here.api.request("POST", _BINDINGS, {**named, "roleRef": role, "subjects": [subject]}, timeout_seconds=30)
    try:
        yield
    finally:
        for path in (_BINDINGS, _ROLES):
            here.api.request("DELETE", f"{path}/{name}", timeout_seconds=30)
