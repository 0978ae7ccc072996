"""Tests of uploading image blobs through the API, and of pull secrets from a pod's service account."""

from __future__ import annotations

import dataclasses

import pytest

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import LocalObjectReference, ObjectMeta
from orchestr8.api.well_known import CLONE_OF
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.clones.record import NamespaceCopy, write_step
from orchestr8.master.state.copy_records import PreviewOf
from orchestr8.store.command import Txn
from tests.support.apiserver.fakes import FakeWorker
from tests.support.apiserver.local_api import Api

DIGEST = f"sha256:{'a' * 64}"
PATH = f"/orchestr8/v1/images/blobs/{DIGEST}"
BUILDS = "/orchestr8/v1/images/builds?node=w1"
BUILD = {"podUid": "u", "context": DIGEST, "dockerfile": "FROM scratch"}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "p"},
    "spec": {"containers": [{"name": "c", "image": "web:1"}]},
}


@pytest.fixture
async def api() -> Api:
    return Api()


def of_worker(api: Api) -> FakeWorker:
    worker = FakeWorker({"bytes": 700_005, "complete": False})
    api.handler = ApiHandler(dataclasses.replace(api.deps, sessions=worker))
    return worker


async def test_blob_chunk_is_streamed_to_the_node(api: Api) -> None:
    worker, piece = of_worker(api), bytes(700_000)
    answer = await api.request("PUT", f"{PATH}?node=w1&size=900000&offset=5", piece)
    assert answer == {"bytes": 700_005, "complete": False}
    assert worker.opened == [("w1", "image.blob.put", {"digest": DIGEST, "size_bytes": 900000, "offset": 5})]
    assert b"".join(worker.received) == piece and len(worker.received) > 1


async def test_blob_upload_requires_an_administrator_a_node_and_a_size(api: Api) -> None:
    of_worker(api)
    viewer = ClientCertificate("jo", ("orchestr8:viewers",))
    assert (await api.call("PUT", f"{PATH}?node=w1&size=9", b"x", who=viewer)).status == 403
    for query in ("size=9", "node=w1", "node=w1&size=0"):
        assert (await api.call("PUT", f"{PATH}?{query}", b"x")).status == 400


async def test_pod_inherits_pull_secrets_unless_it_sets_its_own(api: Api) -> None:
    secrets = (LocalObjectReference(name="login"),)
    account = ServiceAccount(metadata=ObjectMeta(name="puller", namespace="default"), image_pull_secrets=secrets)
    api.store.put(account)
    spec = {**POD["spec"], "serviceAccountName": "puller"}  # type: ignore[dict-item]
    made = await api.request("POST", "/api/v1/namespaces/default/pods", {**POD, "spec": spec})
    assert made["spec"]["imagePullSecrets"] == [{"name": "login"}]
    own = {**POD, "metadata": {"name": "own"}, "spec": {**spec, "imagePullSecrets": [{"name": "mine"}]}}
    made = await api.request("POST", "/api/v1/namespaces/default/pods", own)
    assert made["spec"]["imagePullSecrets"] == [{"name": "mine"}]


async def test_build_requires_an_administrator_and_valid_parameters(api: Api) -> None:
    worker, viewer = of_worker(api), ClientCertificate("jo", ("orchestr8:viewers",))
    assert (await api.call("POST", BUILDS, BUILD, who=viewer)).status == 403
    assert (await api.call("POST", BUILDS, {**BUILD, "args": {"A": "\0"}})).status == 400
    assert not worker.opened


@pytest.mark.parametrize(("namespace", "production"), [("branch", "shop"), ("annotated", "")])
async def test_only_the_leaders_record_decides_whether_a_build_is_a_preview(api: Api, namespace, production) -> None:
    worker, now = of_worker(api), api.deps.clock.now()
    api.store.put(Namespace(metadata=ObjectMeta(name="branch", uid="b")))
    api.store.put(Namespace(metadata=ObjectMeta(name="annotated", uid="a", annotations={CLONE_OF: "shop"})))
    copy = NamespaceCopy(
        name="branch", uid="b", source="shop", operation="", created_at=now, preview=PreviewOf("a", "b")
    )
    step = write_step(api.store.view(), copy, "record")
    api.store.commit(Txn(request_id="copy", compares=step.compares, writes=step.writes))
    await api.call("POST", BUILDS, {**BUILD, "namespace": namespace, "previewOf": "bank"})
    assert [params["previewOf"] for *_, params in worker.opened] == [production]
