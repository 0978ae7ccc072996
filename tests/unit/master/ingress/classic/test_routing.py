"""Tests that a change merges only the Ingresses that it can affect."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api import kinds
from orchestr8.master.ingress.classic import nginx, routing
from orchestr8.store.state import State
from tests.support.ingress.classic.objects import ingress, put, service


def site(name: str, *hosts: str) -> dict[str, Any]:
    return ingress(name, *((host, "Prefix", f"/{name}", f"{name}:80") for host in hosts))


@pytest.mark.parametrize(
    ("changed", "merged"),
    [
        (site("new", "new.com"), ["new"]),
        (site("new", "a.com"), ["a", "ab", "b", "new"]),
        (service("c", "10.96.0.3"), ["c"]),
        (service("unused", "10.96.0.4"), []),
    ],
)
def test_only_ingresses_connected_to_a_change_are_merged_again(
    monkeypatch: pytest.MonkeyPatch, changed: dict[str, Any], merged: list[str]
) -> None:
    state, parsed, annotated = State(kinds.LEVEL), [], nginx.annotated
    put(state, site("a", "a.com"), site("b", "b.com"), site("ab", "a.com", "b.com"), site("c", "c.com"))
    routing.ingress_routes(state.view())
    monkeypatch.setattr(
        nginx, "annotated", lambda view, each: parsed.append(each.metadata.name) or annotated(view, each)
    )
    put(state, changed)
    routing.ingress_routes(state.view())
    assert parsed == merged
