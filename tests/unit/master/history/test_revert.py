import base64
import dataclasses
import itertools
from types import SimpleNamespace

import pytest
import trio

from orchestr8.manifests import diff, export
from orchestr8.master.history import revert
from tests.support.history.cluster import ANN, BOB, DEPLOYMENTS, MERGE, VIEWER, deployment, establish_definitions

WEB = "deployments.apps/default/web"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
NAMES = {"plural": "pets", "singular": "pet", "kind": "Pet", "listKind": "PetList"}
DEFINITION = {
    "metadata": {"name": "pets.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": NAMES,
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}
PETS = "/apis/example.com/v1/namespaces/default/pets"
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def secret(value):
    return {"metadata": {"name": "key"}, "data": {"k": base64.b64encode(value).decode()}}


async def image(api):
    return (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"]["template"]["spec"]["containers"][0]["image"]


async def test_revisions_record_user_changes_and_omit_controller_writes(api):
    await api.request("POST", DEPLOYMENTS, deployment(), who=ANN)
    live = await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="nginx:2"))
    await api.request("PATCH", f"{DEPLOYMENTS}/web/status", {"status": {"replicas": 1}}, content_type=MERGE)
    api.write({**live, "spec": {**live["spec"], "replicas": 7}})
    await api.request("PATCH", f"{DEPLOYMENTS}/web/scale", {"spec": {"replicas": 3}}, content_type=MERGE, who=ANN)
    await api.request("PUT", f"{DEPLOYMENTS}/web?dryRun=All", deployment(image="never"))
    await api.request("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", {"metadata": {"name": "web"}})
    await api.request("DELETE", f"{DEPLOYMENTS}/web", who=ANN)

    expected = [
        ("Created", "ann", ""),
        ("Updated", "kubernetes-admin", "spec.template.spec.containers[web].image: nginx:1 → nginx:2"),
        ("Updated", "ann", "spec.replicas: 7 → 3"),
        ("Deleted", "ann", ""),
    ]
    assert await api.lines("revisions", WEB) == expected
    assert await api.lines("timeline") == expected
    texts = await api.read("diff", WEB, revision=live["metadata"]["resourceVersion"])
    assert texts["before"].replace("nginx:1", "nginx:2") == texts["after"] != texts["before"]


async def test_a_change_and_a_deletion_are_reverted_as_the_caller(api):
    first = await api.request("POST", DEPLOYMENTS, deployment())
    await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="nginx:2"))
    third = await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="nginx:3"))
    (step,) = (await api.read("revert", WEB))["steps"]
    assert "nginx:3" in step["before"] and "nginx:2" in step["after"] and await image(api) == "nginx:3"

    await api.revert(WEB)
    assert await image(api) == "nginx:2"
    await api.revert(WEB, to=first["metadata"]["resourceVersion"])
    assert await image(api) == "nginx:1"
    assert (await api.revert(WEB, to=first["metadata"]["resourceVersion"]))["steps"] == []
    await api.revert(WEB, before=third["metadata"]["resourceVersion"])
    await api.request("DELETE", f"{DEPLOYMENTS}/web")
    await api.revert(WEB)
    assert await image(api) == "nginx:2"
    assert (await api.lines("revisions", WEB))[-1] == ("Created", "ann", "")


async def test_version_older_than_the_retention_period_can_be_restored(api, autojump_clock):
    await api.request("POST", DEPLOYMENTS, deployment())
    await trio.sleep(7 * 86_400 + 1)
    assert await api.lines("revisions", WEB) == []
    await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="broken"))
    await api.revert(WEB)
    assert await image(api) == "nginx:1"


async def test_revert_requires_an_up_to_date_plan(api):
    await api.request("POST", DEPLOYMENTS, deployment())
    await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="nginx:2"))
    plan = await api.read("revert", WEB)
    await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="nginx:3"))
    for given in ({"plan": plan["plan"]}, {}):
        assert (await api.history_call("revert", WEB, method="POST", **given)).status == 409
    assert await image(api) == "nginx:3"


@pytest.mark.parametrize(
    ("what", "subject", "query", "status", "words"),
    [
        ("revert", WEB, {}, 404, "no earlier version"),
        ("revert", WEB, {"to": 999}, 404, "no revision 999; the most recent revisions are: 3"),
        ("revert", WEB, {"before": 3}, 404, "nothing before it"),
        ("revert", WEB, {"before": 3, "to": 3}, 400, "either"),
        ("diff", WEB, {"revision": "x"}, 400, "non-negative integer"),
        ("diff", WEB, {}, 400, "a revision number"),
        ("revisions", "", {}, 400, "specify an object"),
        ("revisions", "pods//web", {}, 400, "namespace and name"),
        ("revisions", "cats/default/tom", {}, 404, "unknown resource type 'cats'"),
        ("timeline", "", {"limit": 1001}, 400, "at most 1000"),
        ("timeline", "", {"only": "x"}, 400, "changes, deletions or warnings"),
        ("other", "", {}, 404, "timeline, revisions"),
    ],
)
async def test_invalid_requests_get_an_error_message(api, what, subject, query, status, words):
    await api.request("POST", DEPLOYMENTS, deployment())
    answer = await api.history_call(what, subject, **query)
    assert (answer.status, words in answer.value["message"]) == (status, True), answer.body


async def test_history_requires_get_permission_and_diffs_mask_secrets(api):
    path, subject = "/api/v1/namespaces/default/secrets", "secrets/default/key"
    await api.grant("bob", "edit", "other")
    await api.request("POST", path, secret(b"first"))
    changed = await api.request("PUT", f"{path}/key", secret(b"second"))
    revision = changed["metadata"]["resourceVersion"]
    for who in (VIEWER, BOB):
        for what in ("timeline", "revisions", "diff", "object", "revert"):
            assert (await api.history_call(what, subject, who=who, revision=revision)).status == 403
        assert "Secret" not in str(await api.lines("timeline", fields=["kind"], who=who))
    for what in ("timeline", "diff", "revert"):
        body = (await api.history_call(what, subject, revision=revision)).body
        assert b"changed" in body or b"*** (after)" in body
        assert base64.b64encode(b"first") not in body and base64.b64encode(b"second") not in body
    recorded = []
    api.deps = dataclasses.replace(api.deps, audit=SimpleNamespace(record=recorded.append))
    api.serve()
    assert (await api.read("object", subject, revision=revision))["data"] == secret(b"second")["data"]
    await api.read("object/", subject, revision=revision)
    assert [(each.user, each.verb, each.resource, each.name) for each in recorded] == [
        ("ann", "get", "secrets/history", "key")
    ] * 2


async def test_timeline_hides_names_without_list_permission(api):
    role = {"metadata": {"name": "getter"}, "rules": [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]}
    await api.request("POST", "/apis/rbac.authorization.k8s.io/v1/clusterroles", role)
    await api.grant("bob", "getter", "default")
    await api.request("POST", "/api/v1/namespaces/default/secrets", secret(b"first"))
    assert await api.lines("timeline", "secrets/default/key", fields=["name"], who=BOB) == [("key",)]
    assert await api.lines("timeline", fields=["name"], who=BOB) == []


async def test_viewer_can_see_the_revert_plan_but_not_apply_it(api):
    await api.request("POST", DEPLOYMENTS, deployment())
    await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="nginx:2"))
    plan = await api.read("revert", WEB, who=VIEWER)
    assert plan["steps"][0]["problem"] == "you do not have permission to update deployments.apps here"
    done = await api.read("revert", WEB, who=VIEWER, method="POST", plan=plan["plan"])
    assert "forbidden" in done["steps"][0]["problem"] and await image(api) == "nginx:2"


async def test_recreated_namespace_hides_the_history_of_its_predecessor(api):
    await api.request("POST", "/api/v1/namespaces/other/secrets", secret(b"first"))
    await api.request("DELETE", "/api/v1/namespaces/other")
    api.empty_namespace("other")
    await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "other"}})
    await api.grant("bob", "admin", "other")
    assert await api.lines("revisions", "secrets/other/key", who=BOB) == []
    assert (await api.history_call("revert", "secrets/other/key", who=BOB)).status == 404
    assert (await api.history_call("revert", "namespaces//other", who=BOB)).status == 404
    assert len(await api.lines("revisions", "secrets/other/key")) == 2


async def test_namespace_revert_restores_its_objects_and_reports_lost_data(api):
    core = "/api/v1/namespaces/other"
    await api.request("POST", "/apis/apps/v1/namespaces/other/deployments", deployment())
    await api.request("POST", f"{core}/secrets", secret(b"first"))
    await api.request("POST", f"{core}/services", {"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}})
    await api.request(
        "POST", f"{core}/serviceaccounts", {"metadata": {"name": "default"}, "imagePullSecrets": [{"name": "key"}]}
    )
    await api.request("POST", f"{core}/configmaps", {"metadata": {"name": "unwanted"}})
    await api.request("DELETE", f"{core}/configmaps/unwanted")
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}
    for name in ("done", "running"):
        job = {"metadata": {"name": name}, "spec": {"template": template}}
        job = await api.request("POST", "/apis/batch/v1/namespaces/other/jobs", job)
        if name == "done":
            api.write({**job, "status": {"conditions": [{"type": "Complete", "status": "True"}]}})
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "running", "uid": "u", "controller": True}
    api.write({"kind": "Pod", "metadata": {"namespace": "other", "name": "p", "ownerReferences": [owner]}, **template})
    for name in ("kept", "lost"):
        claim = {"metadata": {"name": name}, "spec": {**CLAIM, "volumeName": name}}
        uid = (await api.request("POST", f"{core}/persistentvolumeclaims", claim))["metadata"]["uid"]
        if name == "kept":
            spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}
            spec["claimRef"] = {"namespace": "other", "name": name, "uid": uid}
            await api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})

    await api.request("DELETE", core, who=ANN)
    early = await api.history_call("revert", "namespaces//other")
    assert (early.status, "still being deleted" in early.value["message"]) == (409, True)
    api.empty_namespace("other")
    assert (await api.lines("revisions", "secrets/other/key"))[-1] == ("Deleted", "ann", "with namespace other")
    assert "revert namespace/other" in (await api.history_call("revert", "secrets/other/key")).value["message"]

    plan = await api.revert("namespaces//other")
    assert [f"{each['action']} {each['kind']} {each['name']}" for each in plan["steps"]] == [
        "create Namespace other",
        "create ServiceAccount default",
        "create Secret key",
        "update PersistentVolume kept",
        "create PersistentVolumeClaim kept",
        "create PersistentVolumeClaim lost",
        "create Service web",
        "create Deployment web",
        "create Job running",
    ]
    assert [note.partition(":")[0] for note in plan["notes"]] == [
        "The claim kept gets its data back",
        "The claim lost will be restored EMPTY",
        "Skipped (1)",
    ]
    assert "uid" not in (await api.request("GET", "/api/v1/persistentvolumes/kept"))["spec"]["claimRef"]
    assert "volumeName" not in (await api.request("GET", f"{core}/persistentvolumeclaims/lost"))["spec"]
    assert (await api.request("GET", f"{core}/secrets/key"))["data"] == secret(b"first")["data"]

    api.remove("Secret", "other", "key")  # simulate a first revert that was interrupted
    assert [each["name"] for each in (await api.revert("namespaces//other"))["steps"]] == ["key"]


async def test_custom_objects_have_revisions_and_are_restored_with_their_crd(api, nursery):
    nursery.start_soon(establish_definitions, api)
    await api.request("POST", DEFINITIONS, DEFINITION)
    async with api.store.watch(api.store.revision) as established:
        await anext(established)
    await api.request(
        "POST", PETS, {"apiVersion": "example.com/v1", "kind": "Pet", "metadata": {"name": "tom"}, "legs": 4}
    )
    for patch in ({"legs": 3}, {"status": {"mood": "sad"}}):
        await api.request("PATCH", f"{PETS}/tom", patch, content_type=MERGE)
    assert await api.lines("revisions", "pets.example.com/default/tom", ["message"]) == [("",), ("legs: 4 → 3",)]
    await api.revert("pet/default/tom")

    await api.request("DELETE", f"{DEFINITIONS}/pets.example.com")
    api.remove("Pet.example.com", "default", "tom")
    api.remove("CustomResourceDefinition", "", "pets.example.com")

    await api.revert("customresourcedefinitions//pets.example.com")
    assert (await api.request("GET", f"{PETS}/tom"))["legs"] == 4


async def test_revert_keeps_fields_that_the_cluster_assigned_later(api):
    claims = "/api/v1/namespaces/default/persistentvolumeclaims"
    claim = await api.request("POST", claims, {"metadata": {"name": "data"}, "spec": CLAIM})
    metadata = {**claim["metadata"], "annotations": {"pv.kubernetes.io/bound-by-controller": "yes"}}
    api.write({**claim, "metadata": metadata, "spec": {**claim["spec"], "volumeName": "v"}})
    await api.request("PATCH", f"{claims}/data", {"metadata": {"labels": {"a": "b"}}}, content_type=MERGE)
    await api.revert("persistentvolumeclaims/default/data", to=claim["metadata"]["resourceVersion"])
    live = await api.request("GET", f"{claims}/data")
    assert (live["spec"]["volumeName"], "labels" in live["metadata"]) == ("v", False)


@pytest.mark.parametrize("resource", ["secrets", "secret", "Secret", "SECRETS", "secrets."])
async def test_every_spelling_of_secrets_is_audited_as_secrets(api, resource):
    created = await api.request("POST", "/api/v1/namespaces/default/secrets", secret(b"first"))
    recorded = []
    api.deps = dataclasses.replace(api.deps, audit=SimpleNamespace(record=recorded.append))
    api.serve()
    for what in ("object", "diff", "revisions"):
        await api.read(what, f"{resource}/default/key", revision=created["metadata"]["resourceVersion"])
    assert [(each.verb, each.resource, each.name) for each in recorded] == [("get", "secrets/history", "key")] * 3


async def test_reverting_a_namespace_yields_between_objects(api, monkeypatch):
    await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    for number in range(200):
        await api.request("POST", "/apis/apps/v1/namespaces/shop/deployments", deployment(f"web{number}"))
    await api.request("DELETE", "/api/v1/namespaces/shop")
    api.empty_namespace("shop")
    calls = []

    def counted(function):
        return lambda *arguments: calls.append(function) or function(*arguments)

    # Each of these expensive calls counts as a millisecond of CPU time.
    monkeypatch.setattr(api.deps.clock, "processor_seconds", lambda: len(calls) / 1000)
    monkeypatch.setattr(export, "as_manifest", counted(export.as_manifest))
    monkeypatch.setattr(revert, "authored_part", counted(revert.authored_part))
    monkeypatch.setattr(diff, "as_yaml_pair", counted(diff.as_yaml_pair))
    marks = [0]

    class Steps(trio.abc.Instrument):
        def after_task_step(self, task):
            marks.append(len(calls))

    trio.lowlevel.add_instrument(Steps())
    assert len((await api.revert("namespaces//shop"))["steps"]) == 201
    assert len(calls) > 1_000 and max(after - before for before, after in itertools.pairwise(marks)) <= 12


@pytest.mark.parametrize("is_own", [True, False])
async def test_reverted_claim_gets_only_its_own_retained_volume(api, is_own):
    """An editor's claim that names the volume of a predecessor stays Pending, and a revert must not change that."""
    claims = "/api/v1/namespaces/default/persistentvolumeclaims"
    claim = await api.request("POST", claims, {"metadata": {"name": "data"}, "spec": CLAIM | {"volumeName": "kept"}})
    reference = {"namespace": "default", "name": "data", "uid": claim["metadata"]["uid"] if is_own else "earlier"}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "hostPath": {"path": "/srv"},
        "persistentVolumeReclaimPolicy": "Retain",
        "claimRef": reference,
    }
    await api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": "kept"}, "spec": spec})
    api.remove("PersistentVolumeClaim", "default", "data")
    await api.revert("persistentvolumeclaims/default/data")
    volume = await api.request("GET", "/api/v1/persistentvolumes/kept")
    assert volume["spec"]["claimRef"].get("uid") == (None if is_own else "earlier")
