"""Tests of the API route behind the dashboard's edit form."""

import pytest

from orchestr8.api.well_known import SPARE_DISK
from orchestr8.errors import Conflict
from orchestr8.master.apiserver.admission import running_operations
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.dashboard import edit
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import DEPLOYMENTS, deployment

EDIT = "/orchestr8/v1/edit"
WEB = f"{DEPLOYMENTS}/web"
MERGE = "application/merge-patch+json"
REVISION = {"deployment.kubernetes.io/revision": "3"}


@pytest.fixture
async def api():
    api = Api()
    object.__setattr__(api.deps, "routes", {"edit": edit.answer})
    await api.request("POST", DEPLOYMENTS, deployment() | {"metadata": {"name": "web", "annotations": REVISION}})
    return api


async def edited(api, old="replicas: 2", new="replicas: 5", path=WEB):
    opened = await api.request("GET", f"{EDIT}?path={path}")
    assert old in opened["text"]
    return opened | {"path": path, "base": opened["text"], "text": opened["text"].replace(old, new)}


async def test_server_fields_are_hidden_and_preserved_and_dry_run_writes_nothing(api):
    change, revision = await edited(api), api.store.revision
    assert not any(word in change["base"] for word in ("uid", "status", "managedFields", "resourceV", "annotations"))
    assert "uid: " in (await api.request("GET", f"{EDIT}?path={WEB}&whole=true"))["text"]
    tried = await api.request("POST", f"{EDIT}?dryRun=All", change)
    assert (tried["before"], tried["after"], api.store.revision) == (change["base"], change["text"], revision)
    await api.request("POST", EDIT, change)
    written = await api.request("GET", WEB)
    assert (written["spec"]["replicas"], written["metadata"]["annotations"]) == (5, REVISION)


async def test_concurrent_spec_change_conflicts_but_status_change_does_not(api):
    change = await edited(api)
    await api.request("PATCH", f"{WEB}/status", {"status": {"replicas": 2}}, content_type=MERGE)
    await api.request("POST", f"{EDIT}?dryRun=All", change)
    await api.request("PATCH", WEB, {"spec": {"paused": True}}, content_type=MERGE)
    assert (await api.call("POST", EDIT, change)).status == 409
    assert (await api.request("GET", WEB))["spec"]["replicas"] == 2


async def test_refusal_is_not_reported_as_a_concurrent_change(api, monkeypatch):
    def refuse(*_):
        raise Conflict("that would break operation release-web")

    monkeypatch.setattr(running_operations, "check_edit", refuse)
    response = await api.call("POST", EDIT, await edited(api))
    assert response.status == 409 and "operation release-web" in response.value["message"]


async def test_a_nodes_report_of_its_free_space_does_not_conflict_and_is_kept(api):
    path = "/api/v1/nodes/w1"
    metadata = {"name": "w1", "labels": {"rack": "a"}, "annotations": {SPARE_DISK: "2Gi"}}
    await api.request("POST", "/api/v1/nodes", {"metadata": metadata})
    change = await edited(api, "rack: a", "rack: b", path)
    await api.request("PATCH", path, {"metadata": {"annotations": {SPARE_DISK: "1Gi"}}}, content_type=MERGE)
    await api.request("POST", EDIT, change)
    written = (await api.request("GET", path))["metadata"]
    assert (written["labels"]["rack"], written["annotations"][SPARE_DISK]) == ("b", "1Gi")


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("replicas: 2", "replicaz: 2", 'unknown field "spec.replicaz"'),
        ("replicas: 2", "replicas: -1", "spec.replicas"),
        ("kind: Deployment", "kind: Deployment\nkind: Pod", "line 3: duplicate key 'kind'"),
        ("\n  name: web", "\n  name: other", "cannot be changed"),
        ("\n  name: web", "\n  annotations: [a]\n  name: web", "metadata.annotations"),
        ("apiVersion: apps/v1", "{apiVersion: v1, kind: Pod, metadata: {}}\n---\napiVersion: apps/v1", "2 objects"),
    ],
)
async def test_invalid_yaml_is_rejected_with_a_message(api, old, new, words):
    revision, answer = api.store.revision, await api.call("POST", EDIT, await edited(api, old, new))
    assert answer.status in (400, 422) and words in answer.value["message"] and api.store.revision == revision


async def test_secret_is_edited_as_plain_text_by_authorized_users_only(api):
    path, viewer = "/api/v1/namespaces/other/secrets/s", ClientCertificate("vera", ("orchestr8:viewers",))
    text = "\ufeffapiVersion: v1\r\nkind: Secret\r\nmetadata: {name: s}\r\ndata: {word: b3Blbg==, raw: /w==}\r\n"
    await api.request("POST", EDIT, {"text": text, "namespace": "other"})
    await api.request("POST", EDIT, await edited(api, "word: open", "word: shut", path))
    assert (await api.request("GET", path))["data"] == {"word": "c2h1dA==", "raw": "/w=="}
    assert (await api.call("GET", f"{EDIT}?path={path}", who=viewer)).status == 403
    assert (await api.call("POST", EDIT, await edited(api), who=viewer)).status == 403
    assert (await api.call("GET", f"{EDIT}?path={DEPLOYMENTS}")).status == 400
