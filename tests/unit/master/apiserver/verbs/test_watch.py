"""Tests of watches: no event is missed or duplicated, and the client learns when a watch closes."""

from __future__ import annotations

from typing import Any

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.api.encoding import codec
from tests.support.apiserver.local_api import ADMIN, Api
from tests.support.apiserver.samples import CONFIG_MAPS, PODS, config_map, pod
from tests.support.apiserver.watch import MERGE, TABLE, watching


async def _revision(api: Api) -> str:
    return str((await api.request("GET", CONFIG_MAPS))["metadata"]["resourceVersion"])


@pytest.mark.conformance("watch-configmaps-from-resource-version")
async def test_a_watch_from_a_list_sees_every_change_once(api: Api) -> None:
    start = await _revision(api)
    await api.request("POST", CONFIG_MAPS, config_map("before"))
    async with watching(api, f"{CONFIG_MAPS}?resourceVersion={start}") as seen:
        await api.request("POST", CONFIG_MAPS, config_map("c"))
        await api.request("PATCH", f"{CONFIG_MAPS}/c", {"data": {"a": "1"}}, content_type=MERGE)
        await api.request("POST", PODS, pod())
        await api.request("POST", "/api/v1/namespaces/other/configmaps", config_map("elsewhere"))
        await api.request("DELETE", f"{CONFIG_MAPS}/c")
        assert await seen.settle() == [("ADDED", "before"), ("ADDED", "c"), ("MODIFIED", "c"), ("DELETED", "c")]


async def test_a_deletion_carries_the_last_state_at_the_revision_of_the_deletion(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("c", a="1"))
    async with watching(api, f"{CONFIG_MAPS}?resourceVersion={await _revision(api)}") as seen:
        await api.request("DELETE", f"{CONFIG_MAPS}/c")
        await trio.testing.wait_all_tasks_blocked()
        (event,) = seen.events
    assert event["object"]["data"] == {"a": "1"}
    assert event["object"]["metadata"]["resourceVersion"] == str(api.store.revision)


@pytest.mark.parametrize("query", ["", "?resourceVersion=0"])
async def test_watch_without_a_revision_starts_with_existing_objects(api: Api, query: str) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("a"))
    async with watching(api, f"{CONFIG_MAPS}{query}") as seen:
        assert await seen.settle() == [("ADDED", "a")]
        await api.request("POST", CONFIG_MAPS, config_map("b"))
        assert await seen.settle() == [("ADDED", "b")]


async def test_initial_events_end_with_an_annotated_bookmark(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("a"))
    query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    async with watching(api, f"{CONFIG_MAPS}?{query}") as seen:
        await trio.testing.wait_all_tasks_blocked()
        assert [event["type"] for event in seen.events] == ["ADDED", "BOOKMARK"]
        mark = seen.events[1]["object"]
        assert (mark["kind"], mark["apiVersion"]) == ("ConfigMap", "v1")
        assert mark["metadata"]["resourceVersion"] == str(api.store.revision)
        assert mark["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}


async def test_watch_sees_a_write_made_right_after_its_response_starts(api: Api) -> None:
    async with watching(api, f"{CONFIG_MAPS}?sendInitialEvents=false&resourceVersionMatch=NotOlderThan") as seen:

        async def write_once() -> None:
            seen.slow = None
            await api.request("POST", CONFIG_MAPS, config_map("at-once"))

        seen.slow = write_once
        assert await seen.settle() == [("ADDED", "at-once")]


async def test_a_watch_without_initial_events_starts_now(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("a"))
    query = "sendInitialEvents=false&resourceVersionMatch=NotOlderThan"
    async with watching(api, f"{CONFIG_MAPS}?{query}") as seen:
        assert await seen.settle() == []
        await api.request("POST", CONFIG_MAPS, config_map("b"))
        assert await seen.settle() == [("ADDED", "b")]


@pytest.mark.parametrize("query", ["sendInitialEvents=true", "resourceVersionMatch=NotOlderThan&resourceVersion=1"])
async def test_parameters_that_contradict_each_other_are_invalid(api: Api, query: str) -> None:
    assert (await api.call("GET", f"{CONFIG_MAPS}?watch=true&{query}")).status == 422


@pytest.mark.conformance("watch-configmaps-label-changed")
async def test_objects_that_start_or_stop_matching_are_added_or_deleted(api: Api) -> None:
    start = await _revision(api)
    async with watching(api, f"{CONFIG_MAPS}?labelSelector=n=yes&resourceVersion={start}") as seen:
        await api.request("POST", CONFIG_MAPS, config_map("c", {"n": "no"}))
        for value in ("yes", "yes", "no"):
            patch = {"metadata": {"labels": {"n": value}}, "data": {"again": str(api.store.revision)}}
            await api.request("PATCH", f"{CONFIG_MAPS}/c", patch, content_type=MERGE)
        await api.request("DELETE", f"{CONFIG_MAPS}/c")
        assert await seen.settle() == [("ADDED", "c"), ("MODIFIED", "c"), ("DELETED", "c")]


@pytest.mark.conformance("watch-configmaps-with-multiple-watchers", "watch-consistency")
async def test_concurrent_watches_see_matching_changes_in_the_same_order(api: Api) -> None:
    start = f"resourceVersion={await _revision(api)}"
    one, both = f"{CONFIG_MAPS}?{start}&labelSelector=n=a", f"{CONFIG_MAPS}?{start}&labelSelector=n in (a,b)"
    async with watching(api, one) as only_a, watching(api, both) as first, watching(api, both) as second:
        for name in "abc":
            await api.request("POST", CONFIG_MAPS, config_map(name, {"n": name}))
        for name in "ba":
            await api.request("PATCH", f"{CONFIG_MAPS}/{name}", {"data": {"x": "1"}}, content_type=MERGE)
            await api.request("DELETE", f"{CONFIG_MAPS}/{name}")
        await trio.testing.wait_all_tasks_blocked()
        assert first.events == second.events
        assert await only_a.settle() == [("ADDED", "a"), ("MODIFIED", "a"), ("DELETED", "a")]
        assert await first.settle() == [
            ("ADDED", "a"),
            ("ADDED", "b"),
            ("MODIFIED", "b"),
            ("DELETED", "b"),
            ("MODIFIED", "a"),
            ("DELETED", "a"),
        ]


@pytest.mark.conformance("watch-configmaps-closed-and-restarted")
async def test_watch_resumes_from_the_last_seen_revision(api: Api) -> None:
    async with watching(api, CONFIG_MAPS) as seen:
        await api.request("POST", CONFIG_MAPS, config_map("a"))
        await trio.testing.wait_all_tasks_blocked()
        last = seen.events[-1]["object"]["metadata"]["resourceVersion"]
    await api.request("PATCH", f"{CONFIG_MAPS}/a", {"data": {"x": "1"}}, content_type=MERGE)
    await api.request("DELETE", f"{CONFIG_MAPS}/a")
    async with watching(api, f"{CONFIG_MAPS}?resourceVersion={last}") as seen:
        assert await seen.settle() == [("MODIFIED", "a"), ("DELETED", "a")]


async def test_a_field_selector_follows_a_pod_to_its_node(api: Api) -> None:
    await api.request("POST", PODS, pod())
    async with watching(api, "/api/v1/pods?fieldSelector=spec.nodeName=w1") as seen:
        binding = {"apiVersion": "v1", "kind": "Binding", "target": {"kind": "Node", "name": "w1"}}
        await api.request("POST", f"{PODS}/p/binding", binding)
        assert await seen.settle() == [("ADDED", "p")]


async def test_one_object_can_be_watched_by_its_name(api: Api) -> None:
    async with watching(api, f"{CONFIG_MAPS}?fieldSelector=metadata.name=b") as seen:
        for name in "abc":
            await api.request("POST", CONFIG_MAPS, config_map(name))
        assert await seen.settle() == [("ADDED", "b")]


async def test_idle_watch_gets_bookmarks(autojump_clock: object, api: Api) -> None:
    async with watching(api, f"{CONFIG_MAPS}?allowWatchBookmarks=true") as seen:
        await api.request("POST", PODS, pod())
        await trio.sleep(limits.WATCH_BOOKMARK_SECONDS + 1)
        await trio.testing.wait_all_tasks_blocked()
        (event,) = seen.events
    assert event["type"] == "BOOKMARK"
    assert event["object"]["metadata"]["resourceVersion"] == str(api.store.revision)


async def test_bookmarks_are_sent_only_on_request(autojump_clock: object, api: Api) -> None:
    async with watching(api, CONFIG_MAPS) as seen:
        await trio.sleep(limits.WATCH_BOOKMARK_SECONDS * 3)
        assert await seen.settle() == []


async def test_watch_closes_after_timeout_seconds(autojump_clock: object, api: Api) -> None:
    async with watching(api, f"{CONFIG_MAPS}?timeoutSeconds=5") as seen:
        await trio.sleep(4)
        assert not seen.ended
        await trio.sleep(2)
        assert seen.ended and seen.events == []


@pytest.mark.slow
async def test_expired_revision_gets_a_410_error_event(api: Api) -> None:
    start = await _revision(api)
    _fill_history(api)
    async with watching(api, f"{CONFIG_MAPS}?resourceVersion={start}") as seen:
        await trio.testing.wait_all_tasks_blocked()
        (event,) = seen.events
        assert event["type"] == "ERROR" and seen.ended
        assert (event["object"]["code"], event["object"]["reason"]) == (410, "Expired")


async def test_slow_watcher_gets_410_and_does_not_block_writes(api: Api) -> None:
    stuck = trio.Event()
    start = await _revision(api)
    async with watching(api, f"{CONFIG_MAPS}?resourceVersion={start}") as slow:
        await trio.testing.wait_all_tasks_blocked()
        slow.slow = stuck.wait
        await api.request("POST", CONFIG_MAPS, config_map("c"))
        await trio.testing.wait_all_tasks_blocked()
        _fill_history(api)
        stuck.set()
        assert (await slow.settle())[-1][0] == "ERROR" and slow.ended


async def test_table_watch_sends_column_definitions_once(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("a"))
    async with watching(api, CONFIG_MAPS, accept=TABLE) as seen:
        await trio.testing.wait_all_tasks_blocked()
        await api.request("POST", CONFIG_MAPS, config_map("b"))
        await api.request("DELETE", f"{CONFIG_MAPS}/b")
        await trio.testing.wait_all_tasks_blocked()
        tables = [(event["type"], event["object"]) for event in seen.events]
    assert [kind for kind, _ in tables] == ["ADDED", "ADDED", "DELETED"]
    assert all(table["kind"] == "Table" and len(table["rows"]) == 1 for _, table in tables)
    assert [bool(table["columnDefinitions"]) for _, table in tables] == [True, False, False]
    assert tables[2][1]["rows"][0]["object"]["metadata"]["name"] == "b"


async def test_deletion_is_encoded_once_for_all_watches(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("c"))
    encoded: list[str] = []
    encode = codec.encode

    def counting(obj: Any) -> bytes:
        encoded.append(obj.kind)
        return encode(obj)

    async with watching(api, CONFIG_MAPS) as one, watching(api, CONFIG_MAPS) as two:
        await one.settle()
        await two.settle()
        await api.request("DELETE", f"{CONFIG_MAPS}/c")
        monkeypatch.setattr("orchestr8.master.apiserver.verbs.watch.codec.encode", counting)
        assert await one.settle() == await two.settle() == [("DELETED", "c")]
    assert encoded.count("ConfigMap") == 1


async def test_watch_gauge_counts_open_watches(api: Api) -> None:
    async with watching(api, CONFIG_MAPS):
        await trio.testing.wait_all_tasks_blocked()
        assert b"orchestr8_api_watches 1" in (await api.call("GET", "/metrics", who=ADMIN)).body
    assert b"orchestr8_api_watches 0" in (await api.call("GET", "/metrics", who=ADMIN)).body


def _fill_history(api: Api) -> None:
    body = {**config_map("filler"), "metadata": {"name": "filler", "namespace": "other"}}
    filler = codec.from_builtins("ConfigMap", body)
    for _ in range(limits.HISTORY_CHANGES + 1):
        api.store.put(filler)
