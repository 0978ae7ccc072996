"""A node's request log stays within its size, and shares it fairly."""

from __future__ import annotations

from orchestr8.api.network.request_log import RequestSearch
from orchestr8.worker.agent.node import request_store
from orchestr8.worker.agent.node.request_store import BUFFER_BYTES_MAX, KEPT_MILLISECONDS, RequestStore
from tests.support.ingress.traffic import request_line


def _paths(store: RequestStore, namespace: str) -> set[str]:
    search = RequestSearch(namespace=namespace, namespace_uid=f"uid-{namespace}")
    return {each.path for found in store.read(search, store.position) for each in found}


def test_a_flood_displaces_only_its_own_ordinary_requests():
    store = RequestStore({})
    first = [("/old", {}), ("/error", {"status": 500}), ("/refused", {"status": 401}), ("/slow", {"duration": 3000})]
    store.add_lines(b"".join(request_line(path, **more) for path, more in first), 1)
    store.add_lines(request_line("/neighbour", site="default/b.lab/blog"), 2)
    store.add_lines(request_line("/flood") * 10_000, 3)
    assert _paths(store, "default") == {"/error", "/refused", "/slow", "/neighbour", "/flood"}
    assert max(map(len, store.buffers.values())) <= BUFFER_BYTES_MAX


def test_a_namespace_with_many_sites_gives_way_and_keeps_its_errors_longest(monkeypatch):
    monkeypatch.setattr(request_store, "TOTAL_BYTES_MAX", 100_000)
    store = RequestStore({})
    store.add_lines(b"".join(request_line(f"/{number}") for number in range(300)), 1)
    store.add_lines(request_line("/error", status=500, site="big/0.lab/web"), 2)
    for number in range(50):
        store.add_lines(request_line("/flood", site=f"big/{number}.lab/web") * 200, 3)
    assert sum(map(len, store.buffers.values())) <= 100_000
    assert (len(_paths(store, "default")), _paths(store, "big")) == (300, {"/error", "/flood"})


def test_invalid_lines_are_ignored_and_old_ones_expire():
    store = RequestStore({})
    invalid = [request_line(path) for path in ("/\x1b[2J", "/a b", "/" + "a" * 200, "/\x9b")]
    store.add_lines(b"".join([*invalid, request_line("/old"), request_line("/cut")[:-1]]), 1)
    assert _paths(store, "default") == {"/old"}
    store.add_lines(request_line("/new"), KEPT_MILLISECONDS)
    assert store.expire(KEPT_MILLISECONDS + 2) and _paths(store, "default") == {"/new"}
    assert RequestStore(store.buffers).position == store.position
