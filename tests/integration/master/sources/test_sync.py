"""Tests of syncing a git source, with the real route, leader loop, git and API in one process."""

import json
from functools import partial

import pytest

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master import controller_registry
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.controllers import loop
from tests.support.apiserver.object_paths import collection_of, role_binding
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map, deployment
from tests.support.cli.kubectl_comparison import both
from tests.support.sources import SOURCES, Leader

SHOP = f"{SOURCES}/default/shop"
MERGE = "application/merge-patch+json"
ANN, VIEWER = ClientCertificate("ann", ()), ClientCertificate("vera", ("orchestr8:viewers",))


async def test_commits_are_applied_and_pruned_across_a_leader_change(leader):
    await leader.api.request("POST", CONFIG_MAPS, config_map("mine"))
    status = await leader.add()
    assert (status.commit, status.error) == (leader.repository.git("rev-parse", "HEAD"), "")
    managers = (await leader.api.request("GET", f"{CONFIG_MAPS}/a"))["metadata"]["managedFields"]
    assert [(each["manager"], each["operation"]) for each in managers] == [("orchestr8-source/default/shop", "Apply")]
    leader.begin_term()
    await leader.sync({"a.yaml": config_map("a", other="2"), "b.yaml": None})
    assert leader.maps() == {"a": {"other": "2"}, "mine": {}}
    before = leader.api.store.revision
    assert not (await leader.sync()).drift
    assert leader.api.store.revision == before + 2  # one write for the sync request and one for its result
    await leader.api.request("DELETE", SHOP)
    assert "a" in leader.maps() and await leader.api.request("GET", SOURCES) == {"items": []}


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({"a.yaml": None}, "has no objects"),
        ({"a.yaml": b"# nothing\n"}, "has no objects"),
        ({"c.yaml": b"a: 1\n\tb: 2"}, "c.yaml:2: a tab"),
        ({"c.yaml": config_map("a")}, "also defined in a.yaml:1"),
        ({"c.yaml": config_map("c") | {"dta": {}}}, "c.yaml:1: "),
        ({"c.yaml": json.dumps(config_map("c") | {"x": [0] * 200_000}).encode()}, "more than 200000 values"),
        ({"c.yaml": config_map("")}, "metadata.name is missing"),
        (None, "error: 503"),
    ],
)
async def test_failed_or_empty_read_prunes_nothing_and_is_reported(leader, files, words):
    good = await leader.add()
    if files is None:
        leader.repository.answer = lambda request: request.send_error(503)
    status = await leader.sync({"b.yaml": None} | (files or {}))
    assert words in status.error and status.commit == good.commit and set(leader.maps()) == {"a", "b"}
    (problem,) = leader.problems()
    assert (problem.hurts, problem.cause, bool(problem.remedy)) == ("source default/shop", status.error, True)
    leader.repository.answer = None
    await leader.sync({"a.yaml": config_map("a"), "c.yaml": None})
    assert set(leader.maps()) == {"a"} and not leader.problems()


async def test_drift_is_reverted_and_reported_but_autoscaled_replicas_are_kept(leader):
    api, target = leader.api, {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    scaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}}
    leader.repository.commit(
        {"w.yaml": deployment(), "h.yaml": scaler | {"spec": {"maxReplicas": 9, "scaleTargetRef": target}}}
    )
    await leader.add()
    await api.request("PATCH", f"{CONFIG_MAPS}/a?fieldManager=vi", {"data": {"k": "2", "own": "x"}}, content_type=MERGE)
    await api.request("DELETE", f"{CONFIG_MAPS}/b")
    await api.request("PATCH", f"{DEPLOYMENTS}/web/scale", {"spec": {"replicas": 7}}, content_type=MERGE)
    status = await leader.sync()
    assert [(each.name, each.change) for each in status.drift] == [("a", 'data.k set by "vi"'), ("b", "deleted")]
    assert leader.maps() == {"a": {"k": "1", "own": "x"}, "b": {"k": "1"}}
    assert not (await leader.sync({})).drift
    assert api.store.view().get(Deployment, "default", "web").spec.replicas == 7


async def test_sync_waits_for_new_crds_and_does_not_prune_data_or_foreign_objects(leader, nursery):
    deps, version = leader.api.deps, {"name": "v1", "served": True, "storage": True}
    wanted = [
        each
        for each in controller_registry.controllers(controller_registry.ControllerSettings(), deps.names, None)
        if "defin" in each.name
    ]
    nursery.start_soon(partial(loop.run, wanted, deps.store, deps.store, deps.clock, deps.names))
    version["schema"] = {"openAPIV3Schema": {"type": "object"}}
    spec = {"group": "a.io", "scope": "Namespaced", "names": {"kind": "Tea", "plural": "teas"}, "versions": [version]}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    files = {
        "c.yaml": {"apiVersion": "a.io/v1", "kind": "Tea", "metadata": {"name": "green", "namespace": "tea"}},
        "d.yaml": definition | {"metadata": {"name": "teas.a.io"}},
        "e.yaml": {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "tea"}},
    }
    leader.repository.commit(files)
    assert not (await leader.add()).error
    assert "another source manages this object" in (await leader.add("second", "a.yaml")).error
    await leader.api.request("PATCH", f"{CONFIG_MAPS}/b", {"metadata": {"annotations": None}}, content_type=MERGE)
    assert len((await leader.sync(dict.fromkeys((*files, "b.yaml")))).objects) == 1
    assert (await leader.api.request("GET", "/apis/a.io/v1/teas"))["items"] == []
    assert "b" in leader.maps() and not deps.store.view().get(Namespace, "", "tea").metadata.deletion_timestamp


async def test_source_runs_with_the_current_permissions_of_its_creator(leader):
    api, binding, spec = leader.api, role_binding("ann", "edit"), {"url": leader.repository.url}
    await api.request("POST", collection_of(binding), binding)
    await api.request("PUT", f"{SOURCES}/other/theirs", spec | {"path": "none"})
    for who, method, path in (
        (ANN, "PUT", "other/x"),
        (ANN, "GET", "other"),
        (ANN, "DELETE", "other/theirs"),
        (VIEWER, "PUT", "default/x"),
        (VIEWER, "POST", "other/theirs/sync"),
    ):
        assert (await api.call(method, f"{SOURCES}/{path}", spec, who=who)).status == 403
    elsewhere, grant = config_map("c"), role_binding("ann", "admin") | {"apiVersion": "rbac.authorization.k8s.io/v1"}
    elsewhere["metadata"]["namespace"] = "other"
    leader.repository.commit({"c.yaml": elsewhere, "d.yaml": grant})
    status = await leader.add(who=ANN)
    assert status.error.count('User "ann" cannot patch') == 2 and "can-i" in status.remedy
    assert set(leader.maps()) == {"a", "b"} and not api.store.view().list(ConfigMap, "other")
    assert [each["name"] for each in (await api.request("GET", SOURCES, who=ANN))["items"]] == ["shop"]
    api.deps.trust.use(api.deps.trust.authorities, {"ann": int(api.deps.clock.now().timestamp())})
    assert "has lost access" in (await leader.sync({"a.yaml": config_map("a", k="2")})).error
    api.deps.trust.use(api.deps.trust.authorities, {})  # revocations expire after some years
    assert "has lost access" in (await leader.sync()).error and leader.maps()["a"] == {"k": "1"}


async def test_only_an_administrators_source_may_connect_to_loopback(leader):
    leader.is_guarded, binding = True, role_binding("ann", "edit")
    await leader.api.request("POST", collection_of(binding), binding)
    assert "127.0.0.1 points to a loopback" in (await leader.add(who=ANN)).error
    assert not leader.repository.requests
    assert not (await leader.add()).error and set(leader.maps()) == {"a", "b"}


async def test_source_loses_access_when_its_service_account_is_recreated(leader):
    api, accounts = leader.api, "/api/v1/namespaces/default/serviceaccounts"
    user, account = "system:serviceaccount:default:deployer", {"metadata": {"name": "deployer"}}
    await api.request("POST", accounts, account)
    await api.request("POST", collection_of(binding := role_binding(user, "edit")), binding)
    assert not (await leader.add(impersonate_user=user)).error
    await api.request("DELETE", f"{accounts}/deployer")
    await api.request("POST", accounts, account)
    assert "has lost access" in (await leader.sync({"a.yaml": config_map("a", k="2")})).error
    await api.request("DELETE", f"{accounts}/deployer")
    assert "has lost access" in (await leader.sync()).error and leader.maps()["a"] == {"k": "1"}


async def test_rejected_commits_do_not_accumulate_in_the_object_list(leader):
    await leader.add()
    for name in ("Bad", "Worse"):
        status = await leader.sync({"b.yaml": config_map(name)})
    assert status.error and [each.name for each in status.objects] == ["Worse", "a", "b"]


async def test_webhook_requires_its_token_and_only_triggers_a_sync(leader):
    await leader.add()
    leader.repository.commit({"b.yaml": None})
    token = leader.webhook.rpartition("=")[2]
    assert token not in json.dumps(await leader.api.request("GET", "/api/v1/configmaps"))
    for wrong in (leader.webhook[:-1], leader.webhook.replace("shop", "none"), "/orchestr8/v1/wake/"):
        assert (await leader.api.call("POST", wrong, who=None)).status == 403
    assert (await leader.api.call("POST", leader.webhook, {"url": "https://elsewhere/r"}, who=None)).status == 202
    await leader.finished()
    assert set(leader.maps()) == {"a"}


async def test_cli_adds_lists_syncs_and_removes_a_source(repository, tmp_path, nursery):
    async with both(tmp_path) as two:
        leader = await Leader(two.ours, repository, nursery).start()
        added = await two.cli("source", "add", repository.url.replace("//", "//ann@"), "--branch=main", "--every=1h")
        assert "(Open the shop): 2 objects" in added.stdout and "/wake/default/shop?token=" in added.stdout
        assert "--replace" in (await two.cli("source", "add", repository.url)).output
        assert "everySeconds" in (await two.cli("source", "add", repository.url, "--every", "1s")).output
        await leader.api.request("DELETE", f"{CONFIG_MAPS}/b")
        assert (await two.cli("source", "sync", "shop")).exit_code == 0
        repository.commit({"c.yaml": b"{apiVersion: v1, metadata: ["})
        failed = await two.cli("source", "sync", "shop")
        assert failed.exit_code == 1 and "c.yaml:2" in failed.stderr
        listed = (await two.cli("source", "list")).stdout
        assert "Failed" in listed and "c.yaml:2" in listed and "configmap/b: deleted; reverted" in listed
        assert "kept 2 objects" in (await two.cli("source", "remove", "shop")).stdout
        assert (await two.cli("source", "sync", "shop")).exit_code == 3
