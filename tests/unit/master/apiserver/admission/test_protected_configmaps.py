"""Tests of protected ConfigMaps.

Permission to write ConfigMaps must not let a user control an upgrade or make a git source act as another user.
"""

from __future__ import annotations

import pytest

from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.sources.record import key_of
from orchestr8.master.state.record_keys import UPGRADE_KEY
from tests.support.apiserver.local_api import Api

RBAC = "/apis/rbac.authorization.k8s.io/v1"
PATH = f"/api/v1/namespaces/{UPGRADE_KEY.namespace}/configmaps"


@pytest.mark.parametrize("name", [UPGRADE_KEY.name, key_of("shop", "web").name])
async def test_only_administrators_can_write_protected_configmaps(name: str) -> None:
    api, anna = Api(), ClientCertificate("anna", ())
    await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": UPGRADE_KEY.namespace}})
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["*"]}
    await api.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": "maps"}, "rules": [rule]})
    binding = {"roleRef": {"kind": "ClusterRole", "name": "maps"}, "subjects": [{"kind": "User", "name": "anna"}]}
    await api.request("POST", f"{RBAC}/clusterrolebindings", {"metadata": {"name": "maps"}, **binding})
    record = {"metadata": {"name": name}}
    assert (await api.call("POST", PATH, {"metadata": {"name": "other"}}, who=anna)).status == 201
    assert (await api.call("POST", PATH, record, who=anna)).status == 403
    await api.request("POST", PATH, record)
    assert (await api.call("PUT", f"{PATH}/{name}", {**record, "data": {"a": "b"}}, who=anna)).status == 403
    assert (await api.call("DELETE", f"{PATH}/{name}", who=anna)).status == 403
    await api.call("DELETE", PATH, who=anna)
    assert (await api.call("GET", f"{PATH}/{name}", who=anna)).status == 200
