"""Tests of metadata-only responses (PartialObjectMetadata), compared with those of kube-apiserver."""

from __future__ import annotations

import contextlib
import http.client
import json
from collections.abc import Iterator

import pytest
import trio

from orchestr8.client import access
from orchestr8.master.apiserver.formats import protobuf
from orchestr8.master.apiserver.messages import JSON
from orchestr8.store.command import Key, Put, Txn
from tests.support.apiserver.local_api import Api

PROTOBUF = protobuf.CONTENT_TYPE
MAPS = "/api/v1/namespaces/default/configmaps"
CHOSEN = "labelSelector=test%3Dmetadata-alone"
MAP = {
    "metadata": {
        "name": "metadata-alone",
        "labels": {"test": "metadata-alone"},
        "annotations": {"note": "grüße " * 40},
        "finalizers": ["example.com/kept"],
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": False}],
    },
    "data": {"key": "value"},
}
WATCH = f"{MAPS}?watch=true&resourceVersion=0&timeoutSeconds=30&{CHOSEN}"


def accept(media_type: str, kind: str = "PartialObjectMetadata", version: str = "v1") -> str:
    return f"{media_type};as={kind};g=meta.k8s.io;v={version}"


def read_first_event(watch: http.client.HTTPResponse) -> bytes:
    if watch.headers["content-type"] == JSON:
        return watch.readline()
    length = watch.read(4)
    return length + watch.read(int.from_bytes(length, "big"))


@pytest.fixture(scope="module")
def theirs(kubernetes_server) -> Iterator:
    context = access.ssl_context(access.load([kubernetes_server.kubeconfig]))
    address = kubernetes_server.url.removeprefix("https://")
    with contextlib.closing(http.client.HTTPSConnection(address, context=context)) as client:

        def ask(path: str, accepted: str, body: object = None) -> tuple[int, str, bytes]:
            sent = json.dumps(body) if body else None
            client.request("POST" if body else "GET", path, sent, {"accept": accepted, "content-type": JSON})
            response = client.getresponse()
            content_type = response.headers["content-type"]
            if "watch=true" not in path:
                return response.status, content_type, response.read()
            with contextlib.closing(client), response:  # the next request opens a new connection
                return response.status, content_type, read_first_event(response)

        assert ask(MAPS, JSON, MAP)[0] == 201
        yield ask


@pytest.fixture
def same(api: Api, theirs) -> Api:
    """Store the object exactly as Kubernetes stored it, except for its revision."""
    stored = json.loads(theirs(f"{MAPS}/metadata-alone", JSON)[2])
    api.store.commit(Txn("", (), (Put(Key("ConfigMap", "default", "metadata-alone"), json.dumps(stored).encode()),)))
    return api


def without_revisions(value):
    if isinstance(value, dict):
        return {key: without_revisions(each) for key, each in value.items() if key != "resourceVersion"}
    return [without_revisions(each) for each in value] if isinstance(value, list) else value


def read_protobuf(body: bytes) -> dict:
    """Decode an object or list whose message type the request decoder does not support."""
    envelope = dict(protobuf.read_fields(body.removeprefix(protobuf.MAGIC)))
    type_meta = protobuf._message("meta.k8s.io/v1", "TypeMeta", envelope[1], 1)
    if not type_meta["kind"].endswith("List"):
        return type_meta | protobuf._message("meta.k8s.io/v1", type_meta["kind"], envelope[2], 1)
    fields = list(protobuf.read_fields(envelope[2]))
    return type_meta | {
        "metadata": protobuf._message("meta.k8s.io/v1", "ListMeta", fields[0][1], 1),
        "items": [protobuf._message("meta.k8s.io/v1", "PartialObjectMetadata", raw, 1) for _, raw in fields[1:]],
    }


def read_events(media_type: str, body: bytes) -> list[dict]:
    if media_type == JSON:
        return [json.loads(line) for line in body.splitlines()]
    events = []
    while body:
        end = 4 + int.from_bytes(body[:4], "big")
        event, body = dict(protobuf.read_fields(body[4:end])), body[end:]
        events.append({"type": event[1].decode(), "object": read_protobuf(dict(protobuf.read_fields(event[2]))[1])})
    return events


@pytest.mark.parametrize("media_type", [JSON, PROTOBUF])
@pytest.mark.parametrize(
    ("path", "kind", "version"),
    [
        (f"{MAPS}/metadata-alone", "PartialObjectMetadata", "v1"),
        (f"{MAPS}/metadata-alone", "PartialObjectMetadata", "v1beta1"),
        (f"{MAPS}?{CHOSEN}", "PartialObjectMetadataList", "v1"),
    ],
)
async def test_get_and_list_responses_match_kubernetes(same: Api, theirs, media_type, path, kind, version) -> None:
    status, content_type, body = theirs(path, accept(media_type, kind, version))
    ours = await same.call("GET", path, accept=accept(media_type, kind, version))
    read = json.loads if media_type == JSON else read_protobuf
    assert (ours.status, ours.content_type) == (status, content_type) == (200, media_type)
    assert without_revisions(read(ours.body)) == without_revisions(read(body))
    assert b"metadata-alone" in ours.body and b"value" not in ours.body


@pytest.mark.parametrize("media_type", [JSON, PROTOBUF])
async def test_watch_response_matches_kubernetes(same: Api, theirs, media_type, autojump_clock) -> None:
    _, content_type, body = theirs(WATCH, accept(media_type))
    ours = await same.call("GET", WATCH, accept=accept(media_type))
    events = read_events(media_type, ours.body)
    assert ours.content_type == content_type
    assert [event["type"] for event in events] == ["ADDED"]
    assert without_revisions(events) == without_revisions(read_events(media_type, body))


@pytest.mark.parametrize(
    ("path", "kind"), [(f"{MAPS}/metadata-alone", "PartialObjectMetadataList"), (MAPS, "PartialObjectMetadata")]
)
async def test_mismatched_list_or_object_form_gets_406(same: Api, theirs, path, kind) -> None:
    assert (
        (await same.call("GET", path, accept=accept(JSON, kind))).status == theirs(path, accept(JSON, kind))[0] == 406
    )


async def test_json_is_preferred_when_both_formats_are_accepted(api: Api) -> None:
    both = f"{accept(PROTOBUF)},{accept(JSON)},{JSON}"
    created = await api.call("POST", MAPS, {"metadata": {"name": "a"}, "data": {"k": "v"}}, accept=both)
    assert (created.status, created.content_type) == (201, JSON)
    assert (created.value["kind"], set(created.value)) == ("PartialObjectMetadata", {"kind", "apiVersion", "metadata"})
    assert (await api.call("DELETE", f"{MAPS}/a", accept=both)).value["kind"] == "Status"


async def test_concurrent_watches_each_get_their_requested_format(api: Api, autojump_clock) -> None:
    bodies = {}

    async def watch(accepted: str) -> None:
        bodies[accepted] = (await api.call("GET", WATCH, accept=accepted)).body

    async with trio.open_nursery() as nursery:
        for accepted in (JSON, accept(JSON), accept(PROTOBUF)):
            nursery.start_soon(watch, accepted)
        await trio.testing.wait_all_tasks_blocked()
        await api.request("POST", MAPS, {"metadata": {"name": "a", "labels": MAP["metadata"]["labels"]}})
        await api.request("DELETE", f"{MAPS}/a")
    for accepted, kind in (
        (JSON, "ConfigMap"),
        *((accept(each), "PartialObjectMetadata") for each in (JSON, PROTOBUF)),
    ):
        events = read_events(accepted.partition(";")[0], bodies[accepted])
        assert [(event["type"], event["object"]["kind"]) for event in events] == [("ADDED", kind), ("DELETED", kind)]


async def test_protobuf_watch_reports_an_expired_revision(api: Api) -> None:
    body = (await api.call("GET", f"{MAPS}?watch=true&resourceVersion=999", accept=accept(PROTOBUF))).body
    ((type_, status),) = [(event["type"], event["object"]) for event in read_events(PROTOBUF, body)]
    assert (type_, status["kind"], status["code"], status["reason"]) == ("ERROR", "Status", 410, "Expired")
