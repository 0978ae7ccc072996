"""Tests of list requests: resource versions, selectors and pagination."""

from __future__ import annotations

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.encoding import codec
from tests.support.apiserver.local_api import Answered, Api
from tests.support.apiserver.samples import CONFIG_MAPS, PODS, config_map, pod


def _names(answer: Answered) -> list[str]:
    assert answer.status == 200, answer.body
    return [item["metadata"]["name"] for item in answer.value["items"]]


async def _make(api: Api, *names: str) -> None:
    for name in names:
        await api.request("POST", CONFIG_MAPS, config_map(name, {"n": name}))


async def test_a_list_names_its_kind_and_revision(api: Api) -> None:
    empty = (await api.call("GET", CONFIG_MAPS)).value
    assert empty == {
        "kind": "ConfigMapList",
        "apiVersion": "v1",
        "metadata": {"resourceVersion": str(api.store.revision)},
        "items": [],
    }


async def test_list_without_a_revision_returns_the_latest_state(api: Api) -> None:
    api.store.lagging = True
    body = {**config_map("late"), "metadata": {"name": "late", "namespace": "default"}}
    api.store.put(codec.from_builtins("ConfigMap", body))
    assert _names(await api.call("GET", f"{CONFIG_MAPS}?resourceVersion=0")) == []
    assert _names(await api.call("GET", CONFIG_MAPS)) == ["late"]


async def test_list_waits_for_a_revision_this_master_has_not_seen(api: Api) -> None:
    api.store.lagging = True
    body = {**config_map("late"), "metadata": {"name": "late", "namespace": "default"}}
    api.store.put(codec.from_builtins("ConfigMap", body))
    newer = api.store.revision + 1
    assert _names(await api.call("GET", f"{CONFIG_MAPS}?resourceVersion={newer}")) == ["late"]
    assert (await api.call("GET", f"{CONFIG_MAPS}?resourceVersion={newer + 1}")).status == 410


async def test_exact_revision_returns_the_past_state(api: Api) -> None:
    await _make(api, "a")
    then = api.store.revision
    await _make(api, "b")
    past = await api.call("GET", f"{CONFIG_MAPS}?resourceVersion={then}&resourceVersionMatch=Exact")
    assert _names(past) == ["a"] and past.value["metadata"]["resourceVersion"] == str(then)
    assert _names(await api.call("GET", f"{CONFIG_MAPS}?resourceVersion={then}")) == ["a", "b"]


@pytest.mark.conformance("API Chunking, server should return chunks of results for list calls")
async def test_pages_form_one_snapshot_despite_concurrent_writes(api: Api) -> None:
    await _make(api, *"abcdefg")
    seen: list[str] = []
    path, remaining = f"{CONFIG_MAPS}?limit=2", []
    while True:
        page = await api.call("GET", path)
        seen += _names(page)
        meta = page.value["metadata"]
        if "continue" not in meta:
            break
        remaining.append(meta["remainingItemCount"])
        path = f"{CONFIG_MAPS}?limit=2&continue={meta['continue']}"
        await _make(api, f"new{len(seen)}")
        await api.request("DELETE", f"{CONFIG_MAPS}/g?propagationPolicy=Background") if len(seen) == 2 else None
    assert seen == list("abcdefg") and remaining == [5, 3, 1]


async def test_filtered_pagination_ends_at_the_last_match(api: Api) -> None:
    await _make(api, *"abcdef")
    seen, path = [], f"{CONFIG_MAPS}?labelSelector=n in (a,c,d,e)&limit=2"
    first = await api.call("GET", path)
    assert "remainingItemCount" not in first.value["metadata"]
    seen += _names(first)
    last = await api.call("GET", f"{path}&continue={first.value['metadata']['continue']}")
    seen += _names(last)
    assert seen == list("acde") and "continue" not in last.value["metadata"]


async def test_pagination_continues_across_namespaces(api: Api) -> None:
    for namespace in ("default", "other"):
        for name in ("a", "b"):
            await api.request("POST", f"/api/v1/namespaces/{namespace}/configmaps", config_map(name))
    first = await api.call("GET", "/api/v1/configmaps?limit=3")
    second = await api.call("GET", f"/api/v1/configmaps?limit=3&continue={first.value['metadata']['continue']}")
    assert _names(first) + _names(second) == ["a", "b", "a", "b"]


@pytest.mark.slow
@pytest.mark.conformance(
    "API Chunking, server should support continue listing from the last key even if the original version has been"
    " compacted away"
)
@pytest.mark.parametrize("changes", [1, limits.HISTORY_CHANGES + 1])
async def test_expired_continue_token_gets_410_with_a_fresh_token(
    autojump_clock: object, api: Api, changes: int
) -> None:
    await _make(api, "a", "b", "c")
    token = (await api.call("GET", f"{CONFIG_MAPS}?limit=1")).value["metadata"]["continue"]
    again = codec.from_builtins("ConfigMap", {**config_map("z"), "metadata": {"name": "z", "namespace": "default"}})
    for _ in range(changes):
        api.store.put(again)
    if changes == 1:  # in an idle cluster, the snapshot expires 5 to 10 minutes after the first page
        await trio.sleep(300)
        second = await api.request("GET", f"{CONFIG_MAPS}?limit=1&continue={token}")
        await trio.sleep(300)
        assert (await api.call("GET", f"{CONFIG_MAPS}?continue={second['metadata']['continue']}")).status == 410
    answer = await api.call("GET", f"{CONFIG_MAPS}?limit=1&continue={token}")
    assert answer.status == 410 and answer.value["reason"] == "Expired"
    rest = await api.call("GET", f"{CONFIG_MAPS}?limit=2&continue={answer.value['metadata']['continue']}")
    assert _names(rest) == ["b", "c"] and rest.value["metadata"]["remainingItemCount"] == 1
    assert rest.value["metadata"]["resourceVersion"] == str(api.store.revision)
    last = await api.call("GET", f"{CONFIG_MAPS}?limit=2&continue={rest.value['metadata']['continue']}")
    assert _names(last) == ["z"]


@pytest.mark.conformance(
    "API Chunking, server should support continue listing from the last key even if the original version has been"
    " compacted away"
)
@pytest.mark.xfail(
    reason="in an idle cluster, a list that continues after its token has expired keeps its resourceVersion",
    strict=True,
)
async def test_expired_list_continues_at_a_newer_version_in_an_idle_cluster(autojump_clock: object, api: Api) -> None:
    """Kubernetes behaves this way because its nodes write heartbeats. Our nodes write none."""
    await _make(api, "a", "b")
    first = (await api.request("GET", f"{CONFIG_MAPS}?limit=1"))["metadata"]
    await trio.sleep(limits.LIST_CONTINUE_SECONDS + 5)
    expired = (await api.call("GET", f"{CONFIG_MAPS}?continue={first['continue']}")).value["metadata"]
    rest = (await api.call("GET", f"{CONFIG_MAPS}?continue={expired['continue']}")).value["metadata"]
    assert rest["resourceVersion"] != first["resourceVersion"]


@pytest.mark.parametrize(
    "query",
    [
        "continue=nonsense",
        "continue=WzEsImEiXQ",
        "labelSelector=a in b",
        "fieldSelector=spec.nonsense=1",
        "limit=-1",
        "limit=x",
        "resourceVersion=x",
        "resourceVersion=-1",
        "watch=maybe",
    ],
)
async def test_malformed_parameter_is_a_bad_request(api: Api, query: str) -> None:
    assert (await api.call("GET", f"{CONFIG_MAPS}?{query}")).status == 400


@pytest.mark.parametrize(
    ("selector", "wanted"),
    [
        ("n=a", "a"),
        ("n==a", "a"),
        ("n!=a", "bc"),
        ("n in (a,b)", "ab"),
        ("n notin (a)", "bc"),
        ("n", "abc"),
        ("!n", ""),
        ("n=a,n=b", ""),
    ],
)
async def test_label_selectors(api: Api, selector: str, wanted: str) -> None:
    await _make(api, *"abc")
    for path in (CONFIG_MAPS, "/api/v1/configmaps"):
        assert _names(await api.call("GET", f"{path}?labelSelector={selector}")) == list(wanted)


@pytest.mark.parametrize(
    ("selector", "wanted"),
    [
        ("metadata.name=b", "b"),
        ("metadata.name!=b", "ac"),
        ("metadata.name=b,spec.nodeName=w1", ""),
        ("spec.nodeName=w1", "a"),
        ("spec.nodeName=", "bc"),
        ("metadata.namespace=default,status.phase=Pending", "abc"),
        ("status.phase!=Pending", ""),
    ],
)
async def test_field_selectors(api: Api, selector: str, wanted: str) -> None:
    for name in "abc":
        await api.request("POST", PODS, pod(name, **({"nodeName": "w1"} if name == "a" else {})))
    for path in (PODS, "/api/v1/pods"):
        assert _names(await api.call("GET", f"{path}?fieldSelector={selector}")) == list(wanted)


async def test_large_list_is_streamed_in_full(api: Api) -> None:
    for index in range(12):
        await api.request("POST", CONFIG_MAPS, config_map(f"c{index:02}", a="x" * 200_000))
    answer = await api.call("GET", CONFIG_MAPS)
    assert _names(answer) == [f"c{index:02}" for index in range(12)]
    assert len(answer.body) > 2 * limits.MIB
