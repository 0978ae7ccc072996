"""The revert of a namespace brings back its git sources, but never with permissions that no user has granted."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from orchestr8.master.access.identity import IssuedLogin
from orchestr8.master.access.owners import Owner
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.sources import record, route
from tests.support.history.cluster import ANN, BOB

SHOP, KEY = "namespaces//shop", record.key_of("shop", "web")
SOURCE, RBAC = "/orchestr8/v1/sources/shop/web", "/apis/rbac.authorization.k8s.io/v1"
CAROL = ClientCertificate("carol", ())


async def allow(api, user, resources):
    rules = [{"apiGroups": [""], "verbs": ["*"], "resources": resources}]
    binding = {"roleRef": {"kind": "ClusterRole", "name": user}, "subjects": [{"kind": "User", "name": user}]}
    await api.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": user}, "rules": rules})
    await api.request("POST", f"{RBAC}/clusterrolebindings", {"metadata": {"name": user}, **binding})


@pytest.fixture
async def added(api):
    """Bob's source in the namespace shop."""
    api.serve(sources=route.answer, wake=route.wake)
    for name in ("kube-system", "shop"):
        await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    await allow(api, "bob", ["*"])
    return await api.request("PUT", SOURCE, {"url": "https://git.example.org/web.git"}, who=BOB)


def stored(api):
    return record.read(api.store.view(), KEY)


async def delete_shop(api, **changes):
    source = replace(stored(api), **changes)
    api.store.commit(record.write(api.store.view(), source, "record"))
    await api.request("DELETE", "/api/v1/namespaces/shop")
    api.remove(*KEY)
    api.empty_namespace("shop")
    return source


@pytest.mark.parametrize("who", [ANN, BOB])
async def test_source_returns_with_its_owner_and_webhook(api, added, who):
    before = await delete_shop(api, status=record.SourceStatus(jobs=(record.JobRun("shop", "migrate", "digest"),)))
    plan = await api.revert(SHOP, who=who)
    assert [(each["kind"], each["name"]) for each in plan["steps"]] == [("Namespace", "shop"), ("Source", "web")]
    assert "owner: bob" in plan["steps"][1]["after"]
    after = stored(api)
    assert (after.owner.identity, after.spec, after.status) == (before.owner.identity, before.spec, before.status)
    assert (await api.call("POST", added["webhook"])).status == 202
    assert not (await api.revert(SHOP, who=who))["steps"]


async def test_owner_gets_only_the_present_groups(api, added):
    await delete_shop(api, owner=replace(stored(api).owner, groups=("system:masters",)))
    await api.revert(SHOP, who=BOB)
    assert "system:masters" not in stored(api).owner.groups


@pytest.mark.parametrize(
    ("resources", "words"),
    [(["*"], "only its owner bob or an administrator"), (["namespaces", "configmaps"], "permission to read Secrets")],
)
async def test_another_user_cannot_act_as_the_owner(api, added, resources, words):
    await allow(api, "carol", resources)
    await delete_shop(api)
    assert words in " ".join((await api.revert(SHOP, who=CAROL))["notes"]) and stored(api) is None
    await api.revert(SHOP)
    assert stored(api).owner.user == "bob"


@pytest.mark.parametrize("loss", ["revoked", "stopped", "service account", "provider"])
async def test_source_of_a_user_who_lost_access_stays_deleted(api, added, monkeypatch, loss):
    owner = stored(api).owner
    changes = {
        "stopped": {"status": record.SourceStatus(stopped=True)},
        "service account": {"owner": replace(owner, user="system:serviceaccount:shop:ci", uid="deleted")},
        "provider": {"owner": replace(owner, login=IssuedLogin("https://login.example.org", 1))},
    }
    await delete_shop(api, **changes.get(loss, {}))
    if loss == "revoked":
        monkeypatch.setattr(api.deps.trust, "revoked", {"bob": int(owner.since.timestamp())})
    assert "has lost access" in " ".join((await api.revert(SHOP))["notes"]) and stored(api) is None


async def test_administrator_cannot_bring_back_outdated_groups_of_a_login(api, added, monkeypatch):
    monkeypatch.setattr(Owner, "removed_provider", lambda owner, view: "")
    await delete_shop(api, owner=replace(stored(api).owner, login=IssuedLogin("https://login.example.org", 1)))
    assert "single sign-on" in " ".join((await api.revert(SHOP))["notes"]) and stored(api) is None


async def test_source_that_was_removed_before_the_namespace_stays_deleted(api, added):
    await api.request("DELETE", SOURCE)
    await api.request("DELETE", "/api/v1/namespaces/shop")
    api.empty_namespace("shop")
    assert not (await api.revert(SHOP))["notes"] and stored(api) is None
