"""Who may clone, what a clone refuses, and which namespaces the leader deletes."""

from __future__ import annotations

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata
from orchestr8.errors import Forbidden
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.copy_permissions import check_may_clone
from orchestr8.master.clones import record, route
from orchestr8.master.clones.removal import removal_jobs
from orchestr8.master.state.batches import transaction
from tests.support.apiserver.local_api import Api

CLONES, RBAC = "/orchestr8/v1/clones/default", "/apis/rbac.authorization.k8s.io/v1"


@pytest.fixture
async def api():
    api = Api()
    object.__setattr__(api.deps, "routes", {"clones": route.answer})
    for name in ("kube-system", "test"):
        await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    return api


def record_copy(api, **fields):
    view = api.store.view()
    uid, now = view.get(Namespace, "", "test").metadata.uid, api.deps.clock.now()
    copy = record.NamespaceCopy(name="test", uid=uid, source="default", operation="gone", created_at=now)
    api.store.commit(transaction("", [record.write_step(view, replace(copy, **fields), "record")]))


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        ({"copy": "test"}, "never overwrites"),
        ({"copy": "default"}, "never overwrites"),
        ({"copy": "Not/A Name"}, "Not/A Name"),
        ({"copy": "new", "host": "https://x/"}, "must be an ASCII host name"),
        ({"copy": "new", "preview": {}}, "unknown field"),
    ],
)
async def test_bad_request_changes_nothing(api, request_, words):
    revision = api.store.revision
    assert words in (await api.call("POST", CLONES, request_)).body.decode() and api.store.revision == revision


@pytest.mark.parametrize("missing", ["secrets", "pods", "operations", "namespaces", ""])
async def test_each_permission_is_needed(api, missing):
    resources = sorted({"secrets", "pods", "operations", "namespaces"} - {missing})
    role = {"metadata": {"name": "r"}, "rules": [{"apiGroups": ["*"], "verbs": ["*"], "resources": resources}]}
    binding = {"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": "ann"}]}
    await api.request("POST", f"{RBAC}/clusterroles", role)
    await api.request("POST", f"{RBAC}/clusterrolebindings", binding | {"metadata": {"name": "r"}})
    if missing:
        with pytest.raises(Forbidden, match=missing):
            check_may_clone(api.store.view(), Identity("ann", ()), "default", "new")
    else:
        check_may_clone(api.store.view(), Identity("ann", ()), "default", "new")


async def test_expiry_deletes_only_the_namespace_that_was_copied(api):
    record_copy(api, is_complete=True, expires_at=api.deps.clock.now() - dt.timedelta(seconds=1))
    assert len(list(removal_jobs(api.deps))) == 1
    original = api.store.view().get(Namespace, "", "test")
    api.store.put(with_metadata(original, uid="another"))
    assert not list(removal_jobs(api.deps))
    api.store.put(original)
    await api.request("POST", CLONES, {"copy": "test", "ttlSeconds": 3600})
    assert not list(removal_jobs(api.deps))


async def test_copy_is_deleted_if_its_operation_was_deleted_before_it_finished(api):
    record_copy(api)
    assert len(list(removal_jobs(api.deps))) == 1
